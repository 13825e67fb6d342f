// The folder listing: selection, keyboard focus, and navigation without a page load, so that uploads continue.

import { element, notify } from './dialogs.js';
import { ACCOUNT, ACCOUNT_HEADER, basename, decodePath } from './server.js';

/** The letter that each action requires in a row's `data-permissions`. */
const PERMISSION_LETTERS = { download: 'r', send: 's', rename: 'n', move: 'n', copy: 'r', delete: 'd' };

/** The path of the row that was toggled last, where a Shift-click range starts. */
let lastToggled = null;

const main = () => document.querySelector('main[data-folder]');
const rows = () => [...document.querySelectorAll('main[data-folder] .list tbody tr')];
const checkbox = (row) => row.querySelector('input[type=checkbox]');
/** Returns the element of a row that receives the focus. */
const focusTarget = (row) => row && (row.querySelector('.name a') || checkbox(row));

const toItem = (row) => ({ path: row.dataset.path, kind: row.dataset.kind, permissions: row.dataset.permissions, bytes: Number(row.dataset.bytes) });

export const currentFolder = () => main()?.dataset.folder ?? null;
export const folderAllows = (letter) => Boolean(main()?.dataset.permissions.includes(letter));
export const items = () => rows().map(toItem);
export const selectedItems = () => rows().filter((row) => checkbox(row).checked).map(toItem);
export const closestRow = (node) => node.closest?.('main[data-folder] .list tbody tr');
export const item = (row) => toItem(row);

/** Returns the items that an action applies to: the selection, or the focused row if nothing is selected. */
export function targetItems() {
  const selected = selectedItems();
  const row = closestRow(document.activeElement);
  return selected.length || !row ? selected : [toItem(row)];
}

export function select(row, checked, range = false) {
  const allRows = rows();
  const from = range && lastToggled ? allRows.findIndex((other) => other.dataset.path === lastToggled) : -1;
  const to = allRows.indexOf(row);
  const affected = from < 0 ? [row] : allRows.slice(Math.min(from, to), Math.max(from, to) + 1);
  for (const other of affected) checkbox(other).checked = checked;
  lastToggled = row.dataset.path;
  updateSelection();
  // On a phone, the toolbar may now cover the row.
  if (checked) row.scrollIntoView({ block: 'nearest' });
}

export function selectAll(checked) {
  for (const row of rows()) checkbox(row).checked = checked;
  updateSelection();
}

/** Updates the row highlighting and the toolbar to match the selection. */
export function updateSelection() {
  const selected = selectedItems();
  const allRows = rows();
  for (const row of allRows) row.classList.toggle('selected', checkbox(row).checked);
  const headerCheckbox = document.querySelector('#all');
  if (headerCheckbox) {
    headerCheckbox.checked = selected.length > 0 && selected.length === allRows.length;
    headerCheckbox.indeterminate = selected.length > 0 && selected.length < allRows.length;
  }
  const toolbar = document.querySelector('.selection-bar');
  if (!toolbar) return;
  const losesFocus = selected.length === 0 && toolbar.contains(document.activeElement);
  toolbar.hidden = selected.length === 0;
  if (losesFocus) (focusTarget(allRows.find((row) => row.dataset.path === lastToggled)) || main()).focus({ preventScroll: true });
  toolbar.querySelector('.count').textContent = selected.length ? `${selected.length} selected` : '';
  for (const button of toolbar.querySelectorAll('button')) {
    const action = button.dataset.action;
    const allows = (letters) => action === 'clear' || letters.includes(PERMISSION_LETTERS[action]);
    // Hide an action that no row allows. If only this selection does not allow it, disable it instead, so that the
    // other buttons do not move under the pointer.
    button.hidden = !allRows.some((row) => allows(row.dataset.permissions)) || (action === 'copy' && !folderAllows('c'));
    button.disabled = !selected.every((entry) => allows(entry.permissions)) || (action === 'rename' && selected.length > 1);
  }
}

/** Clears the selection, and returns the toolbar's buttons that would be available if only `row` were selected. */
export function actionsFor(row) {
  for (const other of rows()) checkbox(other).checked = other === row;
  updateSelection();
  const buttons = [...document.querySelectorAll('.selection-bar button:not([hidden], :disabled, [data-action=clear])')];
  selectAll(false);
  return buttons;
}

/** Adds a hint next to the item count that names the actions available for a selection. */
function showHint() {
  const isAvailable = (action) => main()?.querySelector(`[data-action=${action}]`) && rows().some((row) => row.dataset.permissions.includes(PERMISSION_LETTERS[action]));
  const editActions = document.querySelector('#read-only') ? [] : ['rename', 'move', 'delete'].filter(isAvailable);
  const available = editActions.length ? editActions : ['download'].filter(isAvailable);
  const list = new Intl.ListFormat('en-GB', { type: 'disjunction' }).format(available);
  if (list) document.querySelector('.summary')?.append(element('p', { class: 'hint' }, `Select items to ${list}`));
}

/** Briefly highlights the rows of `paths`. For a path inside a subfolder, highlights that subfolder. */
function highlightRows(paths) {
  const byPath = new Map(rows().map((row) => [row.dataset.path, row]));
  const prefix = `${currentFolder()}/`;
  const directChild = (path) => path.startsWith(prefix) && prefix + path.slice(prefix.length).split('/')[0];
  for (const path of paths) (byPath.get(path) || byPath.get(directChild(path)))?.classList.add('highlighted');
}

/** Reveals the controls that need JavaScript and converts timestamps to the local time zone. */
export function enhance() {
  for (const control of document.querySelectorAll('[data-for=folder], .list input[type=checkbox], .menu-cell button')) control.hidden = false;
  for (const time of document.querySelectorAll('time[datetime]')) {
    const date = new Date(time.dateTime);
    const pad = (number) => String(number).padStart(2, '0');
    time.textContent = `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())} ${pad(date.getHours())}:${pad(date.getMinutes())}`;
    // A listing has no room for the zone.
    const zone = new Intl.DateTimeFormat(undefined, { timeZoneName: 'short' }).formatToParts(date).at(-1).value;
    if (!time.closest('td')) time.textContent += ` ${zone}`;
    time.title = date.toLocaleString(undefined, { timeZoneName: 'short' });
  }
  showHint();
  updateSelection();
}

const currentUrl = () => location.pathname + location.search;
let lastUrl = currentUrl();

/** Returns whether the URL has changed since the last call. Ignores the fragment, which the skip link changes. */
export function urlChanged() {
  const previous = lastUrl;
  lastUrl = currentUrl();
  return lastUrl !== previous;
}

let latestLoadId = 0;

/**
 * Fetches a folder page and replaces the current listing with it.
 *
 * `preserveState` keeps the selection, scroll position and focus. `focus` is the path of the row to focus instead of
 * the top of the page, and `highlight` lists paths to highlight. Returns true on success, false if the load failed
 * temporarily or was superseded, and null if the response is not a folder page.
 */
export async function load(href, { preserveState = false, focus = null, push = true, highlight = [] } = {}) {
  const loadId = (latestLoadId += 1);
  let response;
  let text;
  try {
    response = await fetch(href, { credentials: 'same-origin', headers: { ...ACCOUNT_HEADER, Accept: 'text/html' } });
    text = await response.text();
  } catch {
    notify('The server cannot be reached.');
    return false;
  }
  if (loadId !== latestLoadId) return false;
  const page = new DOMParser().parseFromString(text, 'text/html');
  const newMain = page.querySelector('main[data-folder]');
  const account = page.body.dataset.account;
  if (!newMain && (response.status >= 500 || (account && account !== ACCOUNT))) {
    // Stay on this page so that its uploads can continue. A server error is temporary, and if another account has
    // signed in, the uploads can resume once this page's account signs in again.
    notify(page.querySelector('main.standalone h1 + p')?.textContent || 'This folder couldn’t be loaded. Try again in a moment.');
    return false;
  }
  if (!newMain) return null;
  const selected = preserveState ? new Set(selectedItems().map((entry) => entry.path)) : new Set();
  const scrollTop = preserveState ? window.scrollY : 0;
  const restoreFocus = preserveState ? saveFocus() : null;
  document.title = page.title;
  main().replaceWith(document.adoptNode(newMain));
  // When an open dialog closes, it would return the focus to an element that has just been replaced.
  document.querySelector('dialog[open]')?.addEventListener('close', () => {
    if (document.activeElement === document.body) main().focus({ preventScroll: true });
  });
  if (push) {
    history.pushState(null, '', response.url);
    lastUrl = currentUrl();
  }
  for (const row of rows()) checkbox(row).checked = selected.has(row.dataset.path);
  enhance();
  highlightRows(highlight);
  if (preserveState) {
    // Suppress the hover style until the pointer moves, because a different row may now be under it.
    const container = main();
    container.classList.add('no-hover');
    window.addEventListener('pointermove', () => container.classList.remove('no-hover'), { once: true });
  }
  window.scrollTo(0, scrollTop);
  if (focus !== null || !preserveState) focusRow(focus);
  else restoreFocus?.();
  if (!preserveState) notify(`${decodePath(basename(currentFolder())) || 'Files'}: ${document.querySelector('.summary-text')?.textContent || ''}`, false);
  return true;
}

/** Returns a function that restores the focus after a reload, or null if the focus is outside the listing. */
function saveFocus() {
  const active = document.activeElement;
  const path = closestRow(active)?.dataset.path;
  if (!main().contains(active)) return null;
  if (path) return () => focusRow(path);
  const selector = active.id ? `#${active.id}` : active.dataset.action ? `main [data-action=${active.dataset.action}]` : null;
  const searchText = active.id === 'q' ? active.value : null;
  return () => {
    const replacement = selector && document.querySelector(selector);
    (replacement || main()).focus({ preventScroll: true });
    if (replacement && searchText !== null) replacement.value = searchText;
  };
}

/** Focuses the row of `path`, or the top of the page if there is no such row. */
function focusRow(path) {
  const row = path ? rows().find((other) => other.dataset.path === path) : null;
  (focusTarget(row) || main())?.focus({ preventScroll: !row });
  row?.scrollIntoView({ block: 'nearest' });
}

/** Moves the focus by `delta` rows. */
export function moveFocus(delta) {
  const allRows = rows();
  const index = allRows.indexOf(closestRow(document.activeElement));
  const row = allRows[Math.min(allRows.length - 1, Math.max(0, index + delta))];
  focusTarget(row)?.focus();
}

/** Returns the path of the row to focus once `paths` have been removed, or an empty string if no row remains. */
export function adjacentPath(paths) {
  const allRows = rows();
  const removed = new Set(paths);
  const first = allRows.findIndex((row) => removed.has(row.dataset.path));
  const next = allRows.slice(first + 1).find((row) => !removed.has(row.dataset.path));
  const previous = allRows.slice(0, Math.max(0, first)).reverse().find((row) => !removed.has(row.dataset.path));
  return (next || previous)?.dataset.path ?? '';
}
