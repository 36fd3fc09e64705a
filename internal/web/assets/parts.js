// Replaces the elements that wait for a store, a drill or a restore, until none is left. Forms keep their input.
const pending = () => document.querySelectorAll('[data-pending]');
for (let pause = 500; pending().length > 0; pause = Math.min(2 * pause, 4000)) {
  await new Promise((resolve) => setTimeout(resolve, pause));
  if (document.hidden) continue;
  const response = await fetch(location.href, { signal: AbortSignal.timeout(15000) }).catch(() => null);
  if (response?.redirected) location.reload(); // the session has ended
  const text = response?.ok && (await response.text().catch(() => ''));
  document.documentElement.classList.toggle('stale', !text); // old data must look old
  if (!text) continue;
  const next = new DOMParser().parseFromString(text, 'text/html');
  for (const old of pending()) {
    const fresh = next.getElementById(old.id);
    if (!fresh) location.reload(); // it is on another page now
    else if (!fresh.isEqualNode(old)) old.replaceWith(fresh);
  }
}
