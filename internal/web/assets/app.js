// The server renders every element. This script replaces the ones that changed, and opens explanations in place.
const $ = (id) => document.getElementById(id);
const page = document.documentElement;
const rows = $('rows');
const filter = $('filter');
const dialog = $('dialog');
const close = dialog.firstElementChild;
let version = document.body.dataset.version;
let source;
let heard = Date.now(); // time of the last message
let shown = $('live').textContent; // node's time of that message
let forms = 0; // requested so far

const parse = (html) => {
  const template = document.createElement('template');
  template.innerHTML = html;
  return template.content.firstElementChild;
};

// Changes old into next without replacing equal nodes, which may have the focus or a selection. Children with an id are compared
// with the same one, wherever it was: if a new problem appears above, the focus and a press in progress stay on theirs.
function morph(old, next) {
  if (old.isEqualNode(next)) return;
  if (old.nodeType !== Node.ELEMENT_NODE || old.nodeName !== next.nodeName) {
    old.replaceWith(next);
    return;
  }
  if (old.open) next.open = true; // the reader has unfolded it
  for (const name of old.getAttributeNames()) if (!next.hasAttribute(name)) old.removeAttribute(name);
  for (const name of next.getAttributeNames()) if (old.getAttribute(name) !== next.getAttribute(name)) old.setAttribute(name, next.getAttribute(name));
  const find = (parent, id) => [...parent.children].find((child) => child.id === id);
  for (const child of [...old.children]) if (child.id && !find(next, child.id)) child.remove();
  let at = old.firstChild;
  for (const child of [...next.childNodes]) {
    const same = child.id ? find(old, child.id) : !at?.id && at;
    if (same && same === at) at = at.nextSibling;
    else old.insertBefore(same || child, at);
    if (same) morph(same, child);
  }
  while (at) {
    const gone = at;
    at = at.nextSibling;
    gone.remove();
  }
}

const reasons = (id) => $(id.replace(/^s-/, 'why-'));

// Brings the rows into the given order, each with its explanation, and removes all others.
function arrange(ids) {
  let next = rows.firstElementChild;
  for (const row of ids.flatMap((id) => [$(id), reasons(id)]).filter(Boolean)) {
    if (row === next) next = next.nextElementSibling;
    else rows.insertBefore(row, next);
  }
  while (next) {
    const gone = next;
    next = next.nextElementSibling;
    gone.remove();
  }
}

function apply(changes) {
  const focus = document.activeElement;
  for (const [id, html] of Object.entries(changes.html)) {
    const next = parse(html);
    const old = $(id);
    if (old) morph(old, next);
    else rows.append(next);
  }
  if (changes.rows) arrange(changes.rows);
  if (focus !== document.activeElement && focus.isConnected) focus.focus({ preventScroll: true }); // it was moved
  for (const id of Object.keys(changes.html)) if (id.startsWith('s-') && reasons(id)) load(id.slice(2));
  select();
}

function connect() {
  source?.close();
  if (document.hidden) return;
  source = new EventSource(`/live?since=${version}`);
  source.onmessage = (event) => {
    const message = JSON.parse(event.data);
    if (message.reload || message.process !== document.body.dataset.process) { // the session has ended, or another node answers
      if (!document.querySelector('dialog[open] :is(form, .notice)')) location.reload(); // else once that is closed
      return;
    }
    heard = Date.now();
    version = message.version;
    shown = message.time;
    if (message.changes) apply(message.changes);
    contact();
  };
  source.onerror = () => { // also after each message over HTTP/1.1
    source.close();
    setTimeout(connect, 1000);
  };
}

// Shows whether the page is live. Old data must look old.
function contact() {
  const silent = Math.round((Date.now() - heard) / 1000);
  const stale = silent >= 5 && !document.hidden;
  page.classList.toggle('stale', stale);
  const age = silent < 60 ? `${silent}s` : `${Math.floor(silent / 60)}m`;
  $('live').textContent = stale ? `no contact for ${age}, last known state of ${shown}` : `live · ${shown}`;
  document.title = document.hidden ? 'Pharos' : `${stale ? '? No contact' : $('verdict').dataset.title} · Pharos`; // a hidden tab has no stream
}

// Opens or closes the explanation of a service's answers.
async function explain(service) {
  const hidden = $(`s-${service}`)?.hidden; // selected in a problem
  if (hidden) {
    filter.value = '';
    select();
  }
  const open = $(`why-${service}`);
  if (open && !hidden) open.remove();
  else if (await load(service)) $(`why-${service}`).scrollIntoView({ block: 'nearest' });
}

async function load(service) {
  const { ok, text } = await request(`/explain/${encodeURIComponent(service)}`);
  const row = $(`s-${service}`);
  if (!ok || !row) return false;
  const next = parse(text);
  const old = $(next.id);
  next.hidden = row.hidden;
  if (old) morph(old, next);
  else row.after(next);
  return true;
}

// Returns the node's answer. Its text is empty if there was none in time.
async function request(url, options) {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(options ? 60000 : 15000), ...options });
    return { text: await response.text(), ok: response.ok && !response.redirected, redirected: response.redirected }; // to the sign-in
  } catch {
    return { text: '' };
  }
}

// Shows the form of an order, or its result, which are pages of their own without JavaScript.
async function order(url, options) {
  const number = ++forms;
  if (!dialog.open) {
    notice('The node checks the effect…');
    dialog.showModal();
  }
  dialog.lastElementChild.inert = true; // a second click would be a second order
  const { text, redirected } = await request(url, options);
  if (!options && (number !== forms || !dialog.open)) return; // the operator did not wait
  if (!dialog.open) dialog.showModal(); // it was closed, but the order was sent
  const next = new DOMParser().parseFromString(text, 'text/html').getElementById('order');
  if (next) show(next);
  else if (redirected) location.assign('/login');
  else if (options) notice('The node did not confirm this order. It may be in effect: check the page before you repeat it.');
  else notice('The node does not answer. Nothing has changed.');
}

// Shows an element in the dialog, below the button that closes it.
function show(element) {
  dialog.replaceChildren(close, element);
  (element.querySelector('[autofocus]') ?? element).focus();
}

function notice(text) {
  const p = document.createElement('p');
  p.className = 'notice';
  p.role = 'alert';
  p.tabIndex = -1;
  p.autofocus = true; // not the button: Enter may still be pressed
  p.textContent = text;
  show(p);
}

const fields = (form) => new URLSearchParams(new FormData(form));
dialog.addEventListener('submit', (event) => {
  event.preventDefault();
  order(event.target.getAttribute('action'), { method: 'POST', body: fields(event.target) });
});
dialog.addEventListener('change', async ({ target }) => {
  if (!target.matches('.preview')) return;
  await order(`/order?${fields(target.form)}`);
  dialog.querySelector(`select[name="${target.name}"]`)?.focus();
});

// Hides the services that the filter does not match.
function select() {
  const text = filter.value.trim().toLowerCase();
  $('services').classList.toggle('filtered', text !== '');
  for (const row of rows.children) {
    row.hidden = row.matches('.why') ? row.previousElementSibling.hidden : !row.firstElementChild.textContent.toLowerCase().includes(text);
  }
}

document.addEventListener('click', async (event) => {
  const link = event.target.closest('a[href^="/?open="]');
  if (link && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    explain(new URL(link.href).searchParams.get('open'));
  }
  const form = event.target.closest('a:is([href^="/order?"], [href^="/run?"], [href^="/dry-run?"])');
  if (form && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    order(form.getAttribute('href'));
  }
  const row = event.target.closest('#rows > :not(.why)');
  if (row && !event.target.closest('a, button') && getSelection().isCollapsed) explain(row.id.slice(2));
  if (event.target.closest('.cancel')) {
    event.preventDefault();
    dialog.close();
  }
  if (event.target.matches('.copy')) {
    await navigator.clipboard.writeText(event.target.previousElementSibling.textContent);
    event.target.textContent = 'Copied';
  }
});
document.addEventListener('keydown', (event) => {
  if (event.key !== '/' || event.target.matches('input, select')) return;
  event.preventDefault();
  filter.focus();
});
document.addEventListener('visibilitychange', () => {
  connect();
  contact(); // the page may be hours old, and its node out of reach
});
filter.addEventListener('input', select);
filter.hidden = false;
page.classList.add('live');
setInterval(contact, 1000);
setInterval(() => page.classList.contains('stale') && connect(), 10000); // a node without power does not end its connections
setInterval(() => rows.querySelectorAll('.why').forEach((row) => load(row.id.slice(4))), 10000);
contact();
connect();
