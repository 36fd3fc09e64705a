// Returns the time under the pointer if it can be restored, or else the time of the nearest
// recovery point. It is undefined if the timeline has neither.
function timeAt(timeline, x) {
  const box = timeline.getBoundingClientRect();
  const from = Number(timeline.dataset.from);
  const second = Math.round((from + ((x - box.left) / box.width) * (timeline.dataset.to - from)) / 1000) * 1000;
  const distance = (point) => Math.abs(box.left + point.x.baseVal.value - x);
  const [nearest] = [...timeline.querySelectorAll('.point')].sort((a, b) => distance(a) - distance(b));
  const restorable = [...timeline.querySelectorAll('.range')].some((range) => range.dataset.from <= second && second <= range.dataset.to);
  const onPoint = nearest && distance(nearest) <= 3;
  return restorable && !onPoint ? new Date(second).toISOString().slice(0, 19).replace('T', ' ') : nearest?.dataset.at;
}

document.addEventListener('click', (event) => {
  const timeline = event.target.closest('.timeline');
  const at = timeline && timeAt(timeline, event.clientX);
  const field = document.querySelector('#restore [name=at]');
  if (at && field) {
    field.value = at;
    field.focus();
  } else if (at && !document.getElementById('restore')) {
    location.assign(`${timeline.dataset.url}&at=${encodeURIComponent(at)}`);
  }
});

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
