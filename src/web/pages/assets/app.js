// The file manager in the browser: what is clicked and typed, and who does it. Without this the pages still show
// folders, sort, filter and give out files.

import { say } from './ask.js';
import * as files from './files.js';
import * as preview from './preview.js';
import * as rows from './rows.js';
import { folderOf, look } from './server.js';
import * as uploads from './uploads.js';

/** The way to another page that the person has asked for, while it lasts. */
let going = null;

/** Whether the page is shown anew; not where the person has gone on meanwhile. When its folder is gone, the topmost one
 *  takes its place in the same page: what failed to be uploaded into it is still to be read. */
async function refresh(focus, fresh = []) {
  // Who is on the way to another page would be kept in this one by it.
  while (going) await going.catch(() => {});
  const here = location.pathname + location.search;
  const shown = await rows.load(here, { keep: true, focus, push: false, fresh });
  if (shown === null) await go('/files/', null);
  return shown;
}

const doing = {
  upload: () => uploads.pick(rows.folder(), false),
  'upload-folder': () => uploads.pick(rows.folder(), true),
  'make-folder': async () => {
    const path = await files.makeFolder(rows.folder());
    if (path) await refresh(path, [path]);
  },
  download: async () => {
    await files.download(rows.meant());
    rows.pickAll(false);
  },
  rename: async () => {
    const [item] = rows.meant();
    const path = await files.rename(item);
    if (!path) return;
    rows.pickAll(false);
    if (!await refresh(path, [path])) return;
    const isSearch = new URLSearchParams(location.search).has('q');
    // By its new name it may not be what was searched for: then it is shown where it lies.
    if (isSearch && !rows.items().some((one) => one.path === path)) await rows.load(`/files${folderOf(path)}/`, { focus: path, fresh: [path] });
  },
  move: () => carry('move-to'),
  copy: () => carry('copy-to'),
  delete: async () => {
    const items = rows.meant();
    const focus = rows.beside(items.map((item) => item.path));
    if (await files.remove(items)) await refresh(focus);
  },
  clear: () => rows.pickAll(false),
};

async function carry(way) {
  const items = rows.meant();
  const focus = way === 'move-to' ? rows.beside(items.map((item) => item.path)) : items[0].path;
  if (!await files.carry(way, items, rows.folder())) return;
  rows.pickAll(false);
  await refresh(focus);
}

async function act(name) {
  try {
    await doing[name]();
  } catch (error) {
    say(error.message);
  }
}

/** Whether a key may do something with what is meant. */
function may(letter, one = false) {
  const items = rows.meant();
  return items.length > 0 && (!one || items.length === 1) && items.every((item) => item.may.includes(letter));
}

document.addEventListener('click', (event) => {
  const button = event.target.closest('button[data-do]');
  if (button) return act(button.dataset.do);
  if (event.target.id === 'all') return rows.pickAll(event.target.checked);
  const row = rows.rowOf(event.target);
  if (row && event.target.type === 'checkbox') return rows.pick(row, event.target.checked, event.shiftKey);
  // Who clicks twice has opened it with the first; by the second something else may lie there.
  if (row && event.detail > 1 && !event.target.closest('.pick')) return event.preventDefault();
  const link = event.target.closest('main[data-folder] a[href]');
  const plain = event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;
  if (!link || !plain) {
    if (!row || link || !plain || String(getSelection())) return undefined;
    // Beside a name is as good as on it, and beside a tick box too.
    if (event.target.closest('.pick')) rows.pick(row, !row.querySelector('input').checked);
    else row.querySelector('.name a')?.click();
    return undefined;
  }
  event.preventDefault();
  if (!row || row.dataset.kind === 'folder') return go(link.href, null);
  const item = rows.item(row);
  if (!preview.canShow(item)) return open(item, link.href);
  const all = rows.items().filter((one) => preview.canShow(one) && one.may.includes('r'));
  return preview.show(all, all.findIndex((one) => one.path === item.path), files.download);
});

/** Opens a file that is not shown here, or what a link leads to. The page stays: uploads may be on their way in it. */
async function open(item, href) {
  try {
    const isFile = item.kind === 'file' || (await look(item.path))?.folder === false;
    await (isFile ? files.download([item]) : go(href, null));
  } catch (error) {
    say(error.message);
  }
}

/** The path that a menu has selected. */
let byMenu = null;

// The browser's own menu comes as ever; what can be done with the entry stands above the list. The next menu is about
// its own entry; what was ticked by hand stays.
document.addEventListener('contextmenu', (event) => {
  const row = rows.rowOf(event.target);
  if (!row || rows.picked().some((one) => one.path !== byMenu)) return;
  rows.pickAll(false);
  rows.pick(row, true);
  byMenu = row.dataset.path;
});

async function go(href, focus, push = true) {
  const way = rows.load(href, { focus, push });
  going = way;
  const shown = await way.finally(() => going === way && (going = null));
  if (shown === null) location.assign(href);
  return shown;
}

document.addEventListener('submit', (event) => {
  if (!event.target.matches('main[data-folder] .filter')) return;
  event.preventDefault();
  const query = new URLSearchParams(new FormData(event.target));
  if (!query.get('q')) query.delete('q');
  // An empty field is sent twice: by Enter, and as a search that was cleared. The answer that was overtaken may come last.
  go(`${location.pathname}?${query}`, null).then((shown) => shown && document.querySelector('#q')?.focus());
});

document.addEventListener('search', (event) => event.target.id === 'q' && !event.target.value && event.target.form.requestSubmit());

document.addEventListener('keydown', (event) => {
  // In the panel of uploads the arrows scroll.
  if (rows.folder() === null || document.querySelector('dialog[open]') || event.target.closest?.('.loads')) return;
  const typing = event.target.matches('input:not([type=checkbox]), select');
  const command = event.ctrlKey || event.metaKey;
  if (event.altKey || (typing && event.key !== 'Escape')) return;
  const inRow = rows.rowOf(event.target);
  const keys = {
    ArrowDown: () => rows.step(1),
    ArrowUp: () => rows.step(-1),
    Home: () => (inRow ? rows.step(-Infinity) : false),
    End: () => (inRow ? rows.step(Infinity) : false),
    ' ': () => inRow && event.target.matches('a') ? rows.pick(inRow, !inRow.querySelector('input').checked, event.shiftKey) : false,
    F2: () => may('n', true) && act('rename'),
    Delete: () => may('d') && act('delete'),
    Escape: () => (typing ? rows.step(0) : rows.pickAll(false)),
    '/': () => {
      const field = document.querySelector('#q');
      field.focus();
      // What is typed now takes the place of what was searched for before.
      field.select();
    },
    Backspace: () => rows.folder() && go('..', rows.folder()),
  };
  const key = command ? { a: () => rows.pickAll(true) }[event.key] : keys[event.key];
  if (key && key() !== false) event.preventDefault();
});

window.addEventListener('popstate', () => rows.hasMoved() && go(location.href, null, false));

if (rows.folder() !== null) {
  rows.ready();
  uploads.begin(() => (rows.mayHere('w') ? rows.folder() : null), (made) => refresh(null, made));
} else {
  rows.ready();
}
