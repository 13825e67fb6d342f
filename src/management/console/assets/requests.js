// Sends the requests that pages declare with `data-post` and `data-get`, and puts the responses into the page.
// README.md lists the attributes, headers and events.

const TIMEOUT_MILLIS = 130_000;
const TYPING_MILLIS = 120;

/** The `AbortController` of each element's running request. */
const running = new WeakMap();

const notify = (element, type, detail) => element.dispatchEvent(new CustomEvent(type, { bubbles: true, detail }));

/** Sends the request of `source`. A control cancels its previous request, and any other element lets it finish instead. */
export async function send(source, fields, get = source.dataset.get) {
  if (running.has(source) && !source.matches("input, select, textarea, output")) return;
  running.get(source)?.abort();
  const controller = new AbortController();
  running.set(source, controller);
  const timeout = setTimeout(() => controller.abort(), TIMEOUT_MILLIS);

  const { post } = source.dataset;
  const url = new URL(post ?? get, location.href);
  const body = new URLSearchParams(fields);
  if (!post) body.forEach((value, name) => url.searchParams.set(name, value));
  notify(source, "argosy:busy", true);
  let response, text;
  try {
    const options = { headers: { "argosy-script": "true" }, signal: controller.signal };
    response = await fetch(url, post ? { ...options, method: "POST", body } : options);
    text = await response.text();
  } catch {
    response = null;
  }
  clearTimeout(timeout);
  if (running.get(source) !== controller) return;
  running.delete(source);
  notify(source, "argosy:busy", false);
  if (response) receive(source, response, text);
  else notify(document, "argosy:error", "Cannot reach the server. This page may be out of date.");
}

function receive(source, { headers, ok, status }, text) {
  if (headers.has("argosy-redirect")) return location.assign(headers.get("argosy-redirect"));
  if (headers.has("argosy-error")) return notify(document, "argosy:error", text);
  const { content } = Object.assign(document.createElement("template"), { innerHTML: text });
  const selector = headers.get("argosy-replace") ?? source.dataset.replace;
  const fresh = selector && content.querySelector(selector);
  // An error page of a proxy must not replace anything.
  if (!ok && !fresh) return notify(document, "argosy:error", `The request failed with status ${status}. Try again.`);
  const { into } = source.dataset;
  const target = selector ? document.querySelector(selector)
    : into ? document.getElementById(into) : source.closest("form")?.querySelector(".review");
  if (!target) return;

  const focused = document.activeElement;
  const { selectionStart, selectionEnd } = focused;
  document.title = [...content.children].find((child) => child.matches("title"))?.textContent ?? document.title;
  notify(target, "argosy:updating", source.dataset.post);
  let updated = target;
  if (!selector) target.replaceChildren(content);
  else if (!fresh) target.remove();
  else if (source.dataset.every) morph(target, fresh);
  else target.replaceWith((updated = fresh));

  const autofocus = !source.dataset.every && updated.querySelector("[autofocus]");
  if (autofocus) autofocus.focus();
  else if (!focused.isConnected) {
    const successor = document.getElementById(focused.id);
    successor?.focus({ preventScroll: true });
    if (selectionStart != null && successor?.selectionStart != null) successor.setSelectionRange(selectionStart, selectionEnd);
  }
  if (headers.has("argosy-location")) {
    history.pushState(null, "", headers.get("argosy-location"));
    addEventListener("popstate", () => location.reload());
    scrollTo(0, 0);
  }
  notify(updated, "argosy:updated");
}

// Not `element.id`, which in a form is the control named "id".
const idOf = (element) => element.getAttribute("id");
const idsIn = (element) => [...element.querySelectorAll("[id]")].map(idOf);

/** Returns the node at or after `old` that `fresh` is the new version of. Only a node with IDs is searched for. */
function counterpart(old, fresh) {
  if (!(fresh instanceof Element)) return old?.nodeName === fresh.nodeName ? old : null;
  const ids = new Set(idsIn(fresh));
  const isNamed = idOf(fresh) || ids.size > 0;
  for (; old; old = old.nextSibling) {
    if (old.nodeName === fresh.nodeName && idOf(old) === idOf(fresh)) {
      if (idOf(old) || (isNamed ? idsIn(old).some((id) => ids.has(id)) : idsIn(old).length === 0)) return old;
    }
    if (!isNamed && old instanceof Element) break;
  }
  return null;
}

/** Makes `old` equal to `fresh` in place, so that focus, selection, scroll positions and typed text remain. */
function morph(old, fresh) {
  if (old.isEqualNode(fresh) || old.dataset?.static !== undefined) return;
  if (!(old instanceof Element)) return void (old.nodeValue = fresh.nodeValue);
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === old.getAttribute(name)) continue;
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }
  let cursor = old.firstChild;
  const removeUntil = (end) => {
    while (cursor !== end) {
      const skipped = cursor;
      cursor = cursor.nextSibling;
      skipped.remove();
    }
  };
  for (const child of [...fresh.childNodes]) {
    const match = counterpart(cursor, child);
    if (match) {
      removeUntil(match);
      cursor = match.nextSibling;
      morph(match, child);
    } else {
      old.insertBefore(child, cursor);
    }
  }
  removeUntil(null);
}

document.addEventListener("submit", (event) => {
  if (!event.target.matches("[data-post]")) return;
  event.preventDefault();
  send(event.target, new FormData(event.target, event.submitter));
});

for (const [type, selector] of [["click", "button[data-post]"], ["change", "[data-post]:not(form)"]]) {
  document.addEventListener(type, (event) => {
    const control = event.target.closest(selector);
    if (!control) return;
    event.preventDefault();
    send(control, new FormData(control.form ?? undefined));
  });
}

document.addEventListener("click", ({ target }) => {
  const button = target.closest("button[data-get]");
  if (button) send(button);
});

let typing;
// Only the first focus asks for suggestions. A later response would replace the one that has the focus by then.
const asked = new WeakSet();
for (const [type, delay] of [["focusin", 0], ["input", TYPING_MILLIS]]) {
  document.addEventListener(type, ({ target: input }) => {
    if (!input.matches("input[data-get]") || (type === "focusin" && (asked.has(input) || input.matches("[data-lazy]")))) return;
    asked.add(input);
    clearTimeout(typing);
    typing = setTimeout(() => send(input, [[input.name, input.value]]), delay);
  });
}

let seconds = 0;
setInterval(() => {
  seconds += 1;
  for (const element of document.querySelectorAll("[data-every]")) {
    if (seconds % element.dataset.every === 0) send(element);
  }
}, 1000);
