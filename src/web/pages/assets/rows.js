// The rows of a folder: which are selected, the keyboard, and coming to another folder without leaving the page, so that
// uploads go on.

import { element, say } from './ask.js';
import { ACCOUNT, OURS, nameOf, shown } from './server.js';

/** What must stand in `data-may` for each act. */
const LETTERS = { download: 'r', rename: 'n', move: 'n', copy: 'r', delete: 'd' };

let last = null;

const main = () => document.querySelector('main[data-folder]');
const rows = () => [...document.querySelectorAll('main[data-folder] .list tbody tr')];
const box = (row) => row.querySelector('input[type=checkbox]');
/** What takes the focus in a row. */
const anchor = (row) => row && (row.querySelector('.name a') || box(row));

const itemOf = (row) => ({ path: row.dataset.path, kind: row.dataset.kind, may: row.dataset.may, bytes: Number(row.dataset.bytes) });

export const folder = () => main()?.dataset.folder ?? null;
export const mayHere = (letter) => Boolean(main()?.dataset.may.includes(letter));
export const items = () => rows().map(itemOf);
export const picked = () => rows().filter((row) => box(row).checked).map(itemOf);
export const rowOf = (from) => from.closest?.('main[data-folder] .list tbody tr');
export const item = (row) => itemOf(row);

/** The item of the row that has the focus, where nothing is selected. */
export function meant() {
  const some = picked();
  const row = rowOf(document.activeElement);
  return some.length || !row ? some : [itemOf(row)];
}

export function pick(row, on, range = false) {
  const all = rows();
  const from = range && last ? all.findIndex((one) => one.dataset.path === last) : -1;
  const to = all.indexOf(row);
  const some = from < 0 ? [row] : all.slice(Math.min(from, to), Math.max(from, to) + 1);
  for (const one of some) box(one).checked = on;
  last = row.dataset.path;
  update();
  // On a phone the buttons may have come over it.
  if (on) row.scrollIntoView({ block: 'nearest' });
}

export function pickAll(on) {
  for (const row of rows()) box(row).checked = on;
  update();
}

/** Shows what can be done with what is selected. */
export function update() {
  const some = picked();
  const all = rows();
  for (const row of all) row.classList.toggle('on', box(row).checked);
  const every = document.querySelector('#all');
  if (every) {
    every.checked = some.length > 0 && some.length === all.length;
    every.indeterminate = some.length > 0 && some.length < all.length;
  }
  const bar = document.querySelector('.picked');
  if (!bar) return;
  const leaves = some.length === 0 && bar.contains(document.activeElement);
  bar.hidden = some.length === 0;
  if (leaves) (anchor(all.find((row) => row.dataset.path === last)) || main()).focus({ preventScroll: true });
  bar.querySelector('.count').textContent = some.length ? `${some.length} selected` : '';
  for (const button of bar.querySelectorAll('button')) {
    const act = button.dataset.do;
    const may = (letters) => act === 'clear' || letters.includes(LETTERS[act]);
    // What the account may do with nothing here is absent. What this selection does not allow keeps its place, so that no
    // other button comes under the finger.
    button.hidden = !all.some((row) => may(row.dataset.may)) || (act === 'copy' && !mayHere('c'));
    button.disabled = !some.every((one) => may(one.may)) || (act === 'rename' && some.length > 1);
  }
}

/** Says beside the number of entries how more is done with them than to open them. */
function hint() {
  const may = (act) => rows().some((row) => row.dataset.may.includes(LETTERS[act]));
  const changes = ['rename', 'move', 'delete'].filter(may);
  const words = changes.length ? changes : ['download'].filter(may);
  const list = new Intl.ListFormat('en-GB', { type: 'disjunction' }).format(words);
  if (list) document.querySelector('.told')?.append(element('p', { class: 'hint' }, `Tick a box to ${list}`));
}

/** Marks for a moment what was made or changed; of what lies deeper, the folder that it is in. */
function mark(paths) {
  const at = new Map(rows().map((row) => [row.dataset.path, row]));
  const here = `${folder()}/`;
  const top = (path) => path.startsWith(here) && here + path.slice(here.length).split('/')[0];
  for (const path of paths) (at.get(path) || at.get(top(path)))?.classList.add('fresh');
}

/** What the server cannot know: the person's own time, and that a script is here. */
export function ready() {
  for (const hidden of document.querySelectorAll('[data-for=folder], .list input[type=checkbox]')) hidden.hidden = false;
  for (const time of document.querySelectorAll('time[datetime]')) {
    const at = new Date(time.dateTime);
    const two = (number) => String(number).padStart(2, '0');
    time.textContent = `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())} ${two(at.getHours())}:${two(at.getMinutes())}`;
    time.title = at.toLocaleString();
  }
  hint();
  update();
}

const address = () => location.pathname + location.search;
let at = address();

/** Whether the browser has gone to another address since it was asked last. A place in the same page, where one skips
 *  to, is none. */
export function hasMoved() {
  const before = at;
  at = address();
  return at !== before;
}

let loading = 0;

/** Shows another page in the place of this one; `focus` is the path of a row, or nothing for the top; `fresh` are paths
 *  to mark. */
export async function load(href, { keep = false, focus = null, push = true, fresh = [] } = {}) {
  const number = (loading += 1);
  let answer;
  let text;
  try {
    answer = await fetch(href, { credentials: 'same-origin', headers: { ...OURS, Accept: 'text/html' } });
    text = await answer.text();
  } catch {
    say('The server cannot be reached.');
    return false;
  }
  if (number !== loading) return false;
  const page = new DOMParser().parseFromString(text, 'text/html');
  const next = page.querySelector('main[data-folder]');
  const now = page.body.dataset.account;
  if (!next && (answer.status >= 500 || (now && now !== ACCOUNT))) {
    // It passes, as a lost connection does; what is on its way in this page goes on. So it does when another account has
    // signed in, once the page's own has done so again.
    say(page.querySelector('main.gate h1 + p')?.textContent || 'The folder cannot be shown now. Try again in a moment.');
    return false;
  }
  if (!next) return null;
  const selected = keep ? new Set(picked().map((one) => one.path)) : new Set();
  const scrolled = keep ? window.scrollY : 0;
  const stood = keep ? whereStood() : null;
  document.title = page.title;
  main().replaceWith(document.adoptNode(next));
  // Who closes a dialog that is open now would come back to what is gone.
  document.querySelector('dialog[open]')?.addEventListener('close', () => {
    if (document.activeElement === document.body) main().focus({ preventScroll: true });
  });
  if (push) {
    history.pushState(null, '', answer.url);
    at = address();
  }
  for (const row of rows()) box(row).checked = selected.has(row.dataset.path);
  ready();
  mark(fresh);
  if (keep) {
    // A row that comes to lie under the mouse is not what anybody points at.
    const now = main();
    now.classList.add('still');
    window.addEventListener('pointermove', () => now.classList.remove('still'), { once: true });
  }
  window.scrollTo(0, scrolled);
  if (focus !== null || !keep) stand(focus);
  else stood?.();
  if (!keep) say(`${shown(nameOf(folder())) || 'Files'}: ${document.querySelector('.sum')?.textContent || ''}`, false);
  return true;
}

/** A way back to what has the focus in this page; null: nothing of the page has it. */
function whereStood() {
  const active = document.activeElement;
  const path = rowOf(active)?.dataset.path;
  if (!main().contains(active)) return null;
  if (path) return () => stand(path);
  const same = active.id ? `#${active.id}` : active.dataset.do ? `main [data-do=${active.dataset.do}]` : null;
  const typed = active.id === 'q' ? active.value : null;
  return () => {
    const found = same && document.querySelector(same);
    (found || main()).focus({ preventScroll: true });
    if (found && typed !== null) found.value = typed;
  };
}

/** Puts the focus on a row, or at the top where that is not there. */
function stand(path) {
  const row = path ? rows().find((one) => one.dataset.path === path) : null;
  (anchor(row) || main())?.focus({ preventScroll: !row });
  row?.scrollIntoView({ block: 'nearest' });
}

/** The row after or before the one with the focus. */
export function step(by) {
  const all = rows();
  const at = all.indexOf(rowOf(document.activeElement));
  const row = all[Math.min(all.length - 1, Math.max(0, at + by))];
  anchor(row)?.focus();
}

/** Where the focus goes when these rows are gone; to the top where none is left. */
export function beside(paths) {
  const all = rows();
  const gone = new Set(paths);
  const from = all.findIndex((row) => gone.has(row.dataset.path));
  const next = all.slice(from + 1).find((row) => !gone.has(row.dataset.path));
  const before = all.slice(0, Math.max(0, from)).reverse().find((row) => !gone.has(row.dataset.path));
  return (next || before)?.dataset.path ?? '';
}
