// The behavior that pages request with data attributes. README.md lists them.

export const $ = (selector, root = document) => root.querySelector(selector);
const TOAST_MILLIS = 8000;

function toast(text, tone = "") {
  const element = Object.assign(document.createElement("p"), { className: `toast ${tone}`, textContent: text });
  $(".toast:not(.saved)")?.remove();
  $("#toasts").append(element);
  setTimeout(() => element.remove(), TOAST_MILLIS);
}
const initialToast = $(".toast");
setTimeout(() => initialToast?.remove(), TOAST_MILLIS);

// The toast of a saved change is carried to the next page. One with warnings stays until it is dismissed.
const SAVED_MILLIS = 30_000;
on("argosy:updated", ".review", (review) => {
  const saved = $("[data-saved]", review);
  if (!saved) return;
  sessionStorage.saved = saved.outerHTML;
  if ($("dialog", review)) return;
  // Without the fragment, the page is loaded even if it is the current one.
  location.assign(saved.dataset.saved.split("#")[0]);
});
if (sessionStorage.saved) {
  $("#toasts").insertAdjacentHTML("beforeend", sessionStorage.saved);
  sessionStorage.removeItem("saved");
  const saved = $("#toasts .saved");
  saved.hidden = false;
  $("[data-get]", saved)?.click();
  setInterval(() => saved.matches(":hover, :focus-within, :has(.notice, dialog)") || saved.remove(), SAVED_MILLIS);
}
on("click", "[data-dismiss]", (button) => button.closest(".toast").remove());

/** Calls `handler` with the closest element that matches `selector`, also in content that is added later. */
export function on(type, selector, handler) {
  document.addEventListener(type, (event) => {
    const element = event.target.closest?.(selector);
    if (element) handler(element, event);
  });
}

on("click", "[data-dialog]", (button) => document.getElementById(button.dataset.dialog).showModal());
on("click", "[data-close]", (button) => button.closest("dialog").close());
on("click", "[data-back]", () => history.back());
on("click", "[data-print]", () => print());
on("click", ".menu-button", (button) => (button.ariaExpanded = button.ariaExpanded !== "true"));
on("change", "[data-submit]", (control) => (control.form ?? control).requestSubmit());

// Moves the secret of a one-time link from the address into its form, and out of the browser's history.
if ($("[data-fragment]")) {
  $("[data-fragment]").value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  addEventListener("hashchange", () => location.reload());
}

on("click", "[data-copy]", async (button) => {
  const source = button.dataset.copy ? $(button.dataset.copy) : button.previousElementSibling;
  try {
    await navigator.clipboard.writeText(source.value ?? source.textContent);
    toast("Copied");
  } catch {
    toast("The browser did not allow copying. Select the text and copy it.", "danger");
  }
});

on("change", "[data-select-all]", (all) => {
  for (const box of all.closest("table").querySelectorAll("tbody [type=checkbox]")) box.checked = all.checked;
});

// Runs in the capture phase, so that requests.js does not see a submission that has not been confirmed.
let isConfirmed = false;
document.addEventListener("submit", (event) => {
  const { target: form, submitter } = event;
  const question = submitter?.dataset.confirm ?? form.dataset.confirm;
  if (!question || isConfirmed) return;
  event.preventDefault();
  event.stopPropagation();
  const dialog = $("#confirm");
  $("#confirm-question").textContent = question;
  $(".primary", dialog).textContent = submitter?.textContent ?? "Confirm";
  $(".primary", dialog).classList.toggle("danger", Boolean(submitter?.matches(".danger")));
  dialog.returnValue = "";
  dialog.onclose = () => {
    if (!dialog.returnValue) return;
    // A page that refreshes itself may have replaced the form, and only a form in the document can be submitted.
    if (!form.isConnected) document.body.append(Object.assign(form, { hidden: true }));
    isConfirmed = true;
    try {
      form.requestSubmit(submitter);
    } finally {
      isConfirmed = false;
    }
  };
  dialog.showModal();
}, true);

document.addEventListener("argosy:error", ({ detail: text }) => toast(text, "danger"));

document.addEventListener("keydown", (event) => {
  const isTyping = event.target.matches("input, textarea, select");
  const isShortcut = event.key === "/" ? !isTyping : event.key === "k" && (event.ctrlKey || event.metaKey);
  if (!isShortcut || !$(".search-button") || $("dialog[open]")) return;
  event.preventDefault();
  $("#search").showModal();
});

// Enter opens the first result for the typed text, so it may have to wait for that.
let [isSearching, opensFirst] = [false, false];
on("input", "#search", () => ([isSearching, opensFirst] = [true, false]));
on("argosy:updated", "#search", (dialog) => {
  isSearching = $("[data-text]", dialog)?.dataset.text !== $("input", dialog).value;
  if (opensFirst && !isSearching) $("a", dialog)?.click();
});

on("keydown", "#search", (dialog, event) => {
  const stops = [...dialog.querySelectorAll("input, a")];
  const index = stops.indexOf(event.target);
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (step) {
    event.preventDefault();
    stops.at((index + step) % stops.length).focus();
  } else if (event.key === "Enter" && index === 0) {
    opensFirst = isSearching;
    if (!isSearching) stops[1]?.click();
  } else if (event.key.length === 1 || event.key === "Backspace") {
    stops[0].focus();
  }
});

// The server never sends a secret back, so a form that it draws again gets them from the previous one.
let kept = [];
let listChange = null;

// Returns the ID that a control has after an entry of a list was removed or moved up, or "" if it was in the removed entry.
function idAfterListChange(id) {
  const [, action, list, position] = listChange ?? [];
  if (!list || !id.startsWith(list)) return id;
  const changed = Number(position);
  const index = parseInt(id.slice(list.length), 10);
  const movedTo = (next) => id.replace(list + index, list + next);
  if (index === changed) return action === "remove" ? "" : movedTo(index - 1);
  if (action === "remove") return index > changed ? movedTo(index - 1) : id;
  return index === changed - 1 ? movedTo(changed) : id;
}

document.addEventListener("argosy:updating", (event) => {
  listChange = event.detail?.match(/\?(remove|up)=(.+\.)(\d+)$/);
  kept = [...document.querySelectorAll(".generated :is([data-keep], details)")];
});
document.addEventListener("argosy:updated", () => {
  for (const old of kept.filter((element) => !element.isConnected)) {
    const current = document.getElementById(idAfterListChange(old.id));
    if (old.open && current) current.open = true;
    else if (current?.matches("[data-keep]")) Object.assign(current, { value: old.value, checked: old.checked });
  }
  $(".review dialog:not([open])")?.showModal();
  const rejection = $("[data-invalid-input]");
  const input = rejection && document.getElementById(rejection.dataset.invalidInput);
  input?.closest("details")?.setAttribute("open", "");
  if (rejection && (!input || input.closest("[hidden]"))) {
    document.dispatchEvent(new CustomEvent("argosy:error", { detail: rejection.textContent }));
    rejection.remove();
  } else if (input) {
    input.setCustomValidity(rejection.textContent);
    input.reportValidity();
    input.form.addEventListener("input", () => input.setCustomValidity(""), { once: true });
    rejection.remove();
  }
  const invalid = $(".generated [data-invalid]");
  invalid?.removeAttribute("data-invalid");
  invalid?.scrollIntoView({ block: "center" });
  invalid?.querySelector("[aria-invalid]")?.focus();
});

// The server's objection may no longer hold, and the browser would not submit the form with it. Enter also causes a click.
on("click", "button", ({ type, form }) => {
  if (type !== "submit" || !form) return;
  for (const control of form.elements) control.setCustomValidity("");
});

// The form's own first button would start the review again.
on("keydown", ".review dialog input", (input, event) => {
  if (event.key !== "Enter") return;
  event.preventDefault();
  $(".review [name=confirm]", input.form).click();
});

// A second click would replace the result, which may contain a token that is shown only once.
on("argosy:busy", "form", (form, { detail: isBusy }) => $(".review [name=confirm]", form)?.toggleAttribute("disabled", isBusy));
on("argosy:busy", "button, output", (control, { detail: isBusy }) => (control.ariaBusy = isBusy));
document.addEventListener("close", ({ target: dialog }) => {
  if (!dialog.matches(".review dialog")) return;
  dialog.remove();
  const done = $("[data-done]", dialog);
  if (done) location.assign(done.href);
}, true);

// The link Delete of a row's menu leads to the review.
if (location.hash === "#delete") $("form#delete")?.requestSubmit();

// The position is kept outside `main`, which some pages refresh.
on("click", ".page-header [popovertarget]", (button) => {
  const { bottom, right } = button.getBoundingClientRect();
  const root = document.documentElement;
  const sides = right < 308 ? "auto auto 8px" : `${root.clientWidth - right}px auto auto`;
  root.style.setProperty("--menu-inset", `${bottom + 4}px ${sides}`);
});
on("click", ".menu :is(a, [data-copy], [data-print]):not(dialog *)", (item) => item.closest(".menu").hidePopover());

// No page waits for the health of the cluster, and the pages of a tab share one answer for a while.
const HEALTH_MILLIS = 15_000;
async function watchHealth(badge) {
  const show = ({ text, tone }) => Object.assign(badge, { textContent: text, className: `badge ${tone}` });
  const known = JSON.parse(sessionStorage.health ?? "{}");
  const age = Date.now() - known.at;
  if (age < 2 * HEALTH_MILLIS && !badge.matches(".danger")) show(known);
  if (!document.hidden && !(age < HEALTH_MILLIS)) {
    const options = { headers: { "argosy-script": "true" }, signal: AbortSignal.timeout(HEALTH_MILLIS) };
    const health = await fetch("/console/cluster/health", options).then((response) => response.json()).catch(() => null);
    show(health ?? { text: "Unknown", tone: "warning" });
    sessionStorage.health = JSON.stringify(health ? { ...health, at: Date.now() } : {});
  }
  setTimeout(watchHealth, HEALTH_MILLIS / 3, badge);
}
if ($("#cluster-health")) watchHealth($("#cluster-health"));

// The button Replace in the list of keys leads to the form for the new key.
if (location.hash === "#replace") addEventListener("load", () => $("#replace-key")?.click());

on("click", ".row-menu > button", (button) => {
  const { top, bottom, right } = button.getBoundingClientRect();
  const side = `${document.documentElement.clientWidth - Math.max(right, 200)}px`;
  button.nextElementSibling.style.inset = bottom < innerHeight - 200 ? `${bottom}px ${side} auto auto` : `auto ${side} ${innerHeight - top}px auto`;
});

function showTimes(event) {
  const timeZone = document.body.dataset.zone;
  // Swedish dates have the order of ISO 8601.
  const date = new Intl.DateTimeFormat("sv", { dateStyle: "short", timeStyle: "medium", timeZone });
  const zone = new Intl.DateTimeFormat("en", { timeZoneName: "short", timeZone });
  const dayOf = (time) => date.format(time).slice(0, 10);
  const today = dayOf(new Date());
  const month = new Intl.DateTimeFormat("en", { month: "short", timeZone });
  for (const element of document.querySelectorAll("time[datetime*=T]")) {
    const time = new Date(element.dateTime);
    if (isNaN(time)) continue;
    const full = date.format(time);
    element.title = `${full} ${zone.formatToParts(time).at(-1).value}`;
    if (element.matches("[data-relative]")) continue;
    const days = (Date.parse(dayOf(time)) - Date.parse(today)) / 86_400_000;
    const year = full.startsWith(today.slice(0, 4)) ? "" : ` ${full.slice(0, 4)}`;
    const day = ["Yesterday", "Today", "Tomorrow"][days + 1] ?? `${Number(full.slice(8, 10))} ${month.format(time)}${year}`;
    // Paper is read on another day.
    element.textContent = event?.type === "beforeprint" ? element.title : `${day} ${full.slice(11, 16)}`;
  }
}
for (const type of ["beforeprint", "afterprint"]) addEventListener(type, showTimes);
document.addEventListener("argosy:updated", showTimes);
showTimes();
