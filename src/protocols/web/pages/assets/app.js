// Entry point of the web client: maps mouse and keyboard events to actions. Browsing, sorting, searching and
// downloading also work without JavaScript.

import { notify } from './dialogs.js';
import * as files from './files.js';
import * as menu from './menu.js';
import * as preview from './preview.js';
import * as rows from './rows.js';
import { dirname, stat } from './server.js';
import * as shares from './shares.js';
import * as uploads from './uploads.js';

/** The user's navigation that is in progress, if any. */
let pendingNavigation = null;

/**
 * Reloads the current folder and returns whether the result was displayed, which it is not if the user navigated away.
 * If the folder no longer exists, shows the root folder without a page load, so that upload errors stay visible.
 */
async function refresh(focus, highlight = []) {
  // Reloading now would cancel the user's navigation.
  while (pendingNavigation) await pendingNavigation.catch(() => {});
  const url = location.pathname + location.search;
  const loaded = await rows.load(url, { preserveState: true, focus, push: false, highlight });
  if (loaded === null) await navigate('/files/', null);
  return loaded;
}

/** The handler for each value of `data-action`. */
const actions = {
  upload: () => uploads.openPicker(rows.currentFolder(), false),
  'upload-folder': () => uploads.openPicker(rows.currentFolder(), true),
  'create-folder': async () => {
    const path = await files.createFolder(rows.currentFolder());
    if (path) await refresh(path, [path]);
  },
  download: async () => {
    await files.download(rows.targetItems());
    rows.selectAll(false);
  },
  rename: async () => {
    const [item] = rows.targetItems();
    const path = await files.rename(item);
    if (!path) return;
    rows.selectAll(false);
    if (!await refresh(path, [path])) return;
    const isSearch = new URLSearchParams(location.search).has('q');
    // If the new name no longer matches the search, show the item in its folder.
    if (isSearch && !rows.items().some((other) => other.path === path)) await rows.load(`/files${dirname(path)}/`, { focus: path, highlight: [path] });
  },
  send: () => send(rows.targetItems()),
  'send-files': () => send(rows.selectedItems()),
  'request-files': () => shares.requestFiles(rows.currentFolder()),
  move: () => moveOrCopy('move-to'),
  copy: () => moveOrCopy('copy-to'),
  delete: async () => {
    const items = rows.targetItems();
    const focus = rows.adjacentPath(items.map((item) => item.path));
    if (await files.remove(items)) await refresh(focus);
  },
  clear: () => rows.selectAll(false),
};

async function send(items) {
  const folder = document.querySelector('[data-action=send-files]') ? rows.currentFolder() : null;
  if (await shares.send(items, folder, (uploaded) => refresh(null, uploaded))) rows.selectAll(false);
}

async function moveOrCopy(operation) {
  const items = rows.targetItems();
  const focus = operation === 'move-to' ? rows.adjacentPath(items.map((item) => item.path)) : items[0].path;
  if (!await files.moveOrCopy(operation, items, rows.currentFolder())) return;
  rows.selectAll(false);
  await refresh(focus);
}

async function runAction(name) {
  try {
    await actions[name]();
  } catch (error) {
    notify(error.message);
  }
}

/** Returns whether every target item has the permission `letter`. With `single`, there must be exactly one item. */
function isAllowed(letter, single = false) {
  const items = rows.targetItems();
  return items.length > 0 && (!single || items.length === 1) && items.every((item) => item.permissions.includes(letter));
}

document.addEventListener('click', (event) => {
  const button = event.target.closest('button[data-action]');
  if (button) return runAction(button.dataset.action);
  const menuCell = event.target.closest('td.menu-cell');
  if (menuCell) return menuCell.firstElementChild && menu.toggle(menuCell.firstElementChild, runAction);
  if (event.target.id === 'all') return rows.selectAll(event.target.checked);
  const row = rows.closestRow(event.target);
  if (row && event.target.type === 'checkbox') return rows.select(row, event.target.checked, event.shiftKey);
  // Ignore the second click of a double-click. The first one opened the item, so another row may be there now.
  if (row && event.detail > 1 && !event.target.closest('.select-cell')) return event.preventDefault();
  const link = event.target.closest('main[data-folder] a[href]:not([href^="/account"])');
  const isPlainClick = event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;
  if (!link || !isPlainClick) {
    if (!row || link || !isPlainClick || String(getSelection())) return undefined;
    // A click in the checkbox cell toggles the checkbox. A click anywhere else in the row opens the item.
    if (event.target.closest('.select-cell')) rows.select(row, !row.querySelector('input').checked);
    else row.querySelector('.name a')?.click();
    return undefined;
  }
  event.preventDefault();
  if (link.dataset.file) return open({ kind: 'file', path: link.dataset.file }, link.href);
  if (!row || row.dataset.kind === 'folder') return navigate(link.href, null);
  const item = rows.item(row);
  if (!preview.canShow(item)) return open(item, link.href);
  const previewable = rows.items().filter((other) => preview.canShow(other) && other.permissions.includes('r'));
  return preview.show(previewable, previewable.findIndex((other) => other.path === item.path), files.download);
});

/** Downloads a file that has no preview, or follows a symbolic link. Avoids a page load, which would abort uploads. */
async function open(item, href) {
  try {
    const isFile = item.kind === 'file' || (await stat(item.path))?.isFolder === false;
    await (isFile ? files.download([item]) : navigate(href, null));
  } catch (error) {
    notify(error.message);
  }
}

/** The path that was last selected by a right-click. */
let contextMenuPath = null;

// A right-click opens the browser's menu as usual and also selects the row, which shows the toolbar. It replaces a
// selection made by an earlier right-click, but not one made with the checkboxes.
document.addEventListener('contextmenu', (event) => {
  const row = rows.closestRow(event.target);
  if (!row || rows.selectedItems().some((item) => item.path !== contextMenuPath)) return;
  rows.selectAll(false);
  rows.select(row, true);
  contextMenuPath = row.dataset.path;
});

async function navigate(href, focus, push = true) {
  const navigation = rows.load(href, { focus, push });
  pendingNavigation = navigation;
  const loaded = await navigation.finally(() => pendingNavigation === navigation && (pendingNavigation = null));
  if (loaded === null) location.assign(href);
  return loaded;
}

document.addEventListener('submit', (event) => {
  if (!event.target.matches('main[data-folder] .filter')) return;
  event.preventDefault();
  const query = new URLSearchParams(new FormData(event.target));
  if (!query.get('q')) query.delete('q');
  // An empty field is submitted twice, by Enter and by the `search` event. The superseded response may arrive last.
  navigate(`${location.pathname}?${query}`, null).then((loaded) => loaded && document.querySelector('#q')?.focus());
});

document.addEventListener('search', (event) => event.target.id === 'q' && !event.target.value && event.target.form.requestSubmit());

document.addEventListener('keydown', (event) => {
  // In the upload panel, the arrow keys scroll its list.
  if (rows.currentFolder() === null || document.querySelector('dialog[open]') || event.target.closest?.('.uploads')) return;
  const typing = event.target.matches('input:not([type=checkbox]), select');
  const hasModifier = event.ctrlKey || event.metaKey;
  if (event.altKey || (typing && event.key !== 'Escape')) return;
  const row = rows.closestRow(event.target);
  const shortcuts = {
    ArrowDown: () => rows.moveFocus(1),
    ArrowUp: () => rows.moveFocus(-1),
    Home: () => (row ? rows.moveFocus(-Infinity) : false),
    End: () => (row ? rows.moveFocus(Infinity) : false),
    ' ': () => row && event.target.matches('a') ? rows.select(row, !row.querySelector('input').checked, event.shiftKey) : false,
    F2: () => isAllowed('n', true) && runAction('rename'),
    Delete: () => isAllowed('d') && runAction('delete'),
    Escape: () => (typing ? rows.moveFocus(0) : rows.selectAll(false)),
    '/': () => {
      const field = document.querySelector('#q');
      field.focus();
      // Typing replaces the previous search term.
      field.select();
    },
    Backspace: () => rows.currentFolder() && navigate('..', rows.currentFolder()),
  };
  const handler = hasModifier ? { a: () => rows.selectAll(true) }[event.key] : shortcuts[event.key];
  if (handler && handler() !== false) event.preventDefault();
});

window.addEventListener('popstate', () => rows.urlChanged() && navigate(location.href, null, false));

if (rows.currentFolder() !== null) {
  rows.enhance();
  uploads.init(() => (rows.folderAllows('w') ? rows.currentFolder() : null), (uploaded) => refresh(null, uploaded));
} else {
  rows.enhance();
}

// The server may be waiting for the user to approve a push.
document.querySelector('form[data-may-wait]')?.addEventListener('submit', ({ target }) => {
  const hint = 'Still signing in. If you get a request on your phone, approve it.';
  setTimeout(() => { target.querySelector('[role=status]').textContent = hint; }, 3000);
});
