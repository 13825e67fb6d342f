// File operations: rename, move, copy, delete, create folder and download.

import { promptFolder, promptName, element, nameElement, showDialog, notify, displayName } from './dialogs.js';
import { API, TREE, request, encodeName, encodePath, dirname, stat, basename, parseProblem, decodePath } from './server.js';

const label = (path) => displayName(decodePath(basename(path)));
const describe = (items) => (items.length === 1 ? `“${label(items[0].path)}”` : `${items.length} items`);

function isSafePath(encoded) {
  return encoded.split('/').every((part) => part !== '.' && part !== '..');
}

/** Replaces the most frequent API errors with friendlier messages. */
function friendlyError(error, name) {
  if (error.code === 'exists') return new Error(`An item named “${displayName(name)}” already exists.`);
  return error;
}

async function moveOrCopyItem(operation, from, to, overwrite = false) {
  try {
    await request('POST', `${TREE}${from}?${operation}=${to}${overwrite ? '&overwrite' : ''}`);
  } catch (error) {
    throw friendlyError(error, decodePath(basename(to)));
  }
}

export async function rename(item) {
  const oldName = decodePath(basename(item.path));
  return promptName({
    title: 'Rename',
    label: 'New name',
    value: oldName,
    isFile: item.kind !== 'folder',
    submitLabel: 'Rename',
    onSubmit: async (name) => {
      const to = `${dirname(item.path)}/${encodeName(name)}`;
      if (name === oldName) return null;
      await moveOrCopyItem('move-to', item.path, to);
      notify(`Renamed to “${displayName(name)}”.`);
      return to;
    },
  });
}

export async function createFolder(parent) {
  return promptName({
    title: 'New folder',
    label: 'Name',
    submitLabel: 'Create',
    onSubmit: async (name) => {
      const path = `${parent}/${encodeName(name)}`;
      try {
        await request('POST', `${TREE}${path}?mkdir`);
      } catch (error) {
        throw friendlyError(error, name);
      }
      notify(`Created folder “${displayName(name)}”.`);
      return path;
    },
  });
}

/** Prompts for a destination and applies `operation` (`move-to` or `copy-to`). Returns whether anything changed. */
export async function moveOrCopy(operation, items, folder) {
  const [verb, pastTense] = operation === 'move-to' ? ['Move', 'Moved'] : ['Copy', 'Copied'];
  let remaining = [...items];
  await promptFolder({
    title: `${verb} ${describe(items)}`,
    submitLabel: verb,
    start: folder,
    encode: encodePath,
    onSubmit: async (to, isOpen) => {
      if (!isSafePath(to)) throw new Error('Paths can’t contain “.” or “..”.');
      const isInDestination = (item) => dirname(item.path) === to;
      if (operation === 'move-to' && items.every(isInDestination)) throw new Error('Your selection is already in this folder. Choose a different one.');
      for (const item of items) {
        if (to === item.path || to.startsWith(`${item.path}/`)) throw new Error('You can’t move or copy a folder into itself.');
      }
      while (remaining.length && isOpen()) {
        const [item] = remaining;
        try {
          if (operation === 'copy-to' || !isInDestination(item)) await moveOrCopyItem(operation, item.path, `${to}/${isInDestination(item) ? copyName(item) : basename(item.path)}`);
        } catch (error) {
          const completed = items.length - remaining.length;
          throw new Error(completed ? `${error.message} Completed ${completed} of ${items.length} items.` : error.message);
        }
        remaining = remaining.slice(1);
      }
      const summary = remaining.length ? `${items.length - remaining.length} of ${items.length} items` : describe(items);
      notify(`${pastTense} ${summary} to ${displayName(decodePath(to)) || 'Files'}.`);
      return true;
    },
  });
  return remaining.length < items.length;
}

/** Returns the name for a copy in the same folder as the original, such as `a (copy).txt`. */
function copyName(item) {
  const name = basename(item.path);
  const dot = item.kind === 'folder' ? -1 : name.lastIndexOf('.');
  return dot > 0 ? `${name.slice(0, dot)}%20%28copy%29${name.slice(dot)}` : `${name}%20%28copy%29`;
}

/** Deletes `items` after confirmation. Returns whether anything changed. */
export async function remove(items) {
  const maxListed = 12;
  const single = items.length === 1;
  const toRow = (item) => element(single ? 'p' : 'li', { class: single && 'names' }, nameElement(decodePath(basename(item.path))), item.kind === 'folder' ? ' and its contents' : '');
  const rows = items.slice(0, maxListed).map(toRow);
  if (items.length > maxListed) rows.push(element('li', {}, `and ${items.length - maxListed} more`));
  let remaining = [...items];
  await showDialog({
    title: single ? `Delete ${items[0].kind === 'folder' ? 'this folder' : 'this file'}?` : `Delete ${items.length} items?`,
    fields: [single ? rows[0] : element('ul', { class: 'names' }, ...rows), element('p', {}, 'This can’t be undone.')],
    submitLabel: single ? 'Delete' : `Delete ${items.length} items`,
    destructive: true,
    onSubmit: async (isOpen) => {
      const total = items.length;
      while (remaining.length && isOpen()) {
        const item = remaining[0];
        try {
          await request('DELETE', `${TREE}${item.path}${item.kind === 'folder' ? '?recursive' : ''}`);
        } catch (error) {
          if (error.status !== 404) {
            const progress = remaining.length < total ? ` Deleted ${total - remaining.length} of ${total} items.` : '';
            throw new Error(`“${label(item.path)}”: ${friendlyError(error, '').message}${progress}`);
          }
        }
        remaining = remaining.slice(1);
      }
      notify(`Deleted ${remaining.length ? `${total - remaining.length} of ${total} items` : describe(items)}.`);
      return true;
    },
  });
  return remaining.length < items.length;
}

/** Returns whether an item is a folder. A symbolic link has to be resolved by the server. */
async function isFolder({ path, kind }) {
  return kind === 'link' ? Boolean((await stat(path))?.isFolder) : kind === 'folder';
}

/** Downloads a single file directly, and anything else as a ZIP archive. Returns the message that was shown. */
export async function download(items) {
  // The link and the form below cannot send the account header. This request fails if another account has signed in,
  // whose files could have the same names.
  await stat(items[0].path);
  const singleFile = items.length === 1 && !await isFolder(items[0]);
  // This matches the name that the server gives to the archive.
  const name = decodePath(basename(items.length === 1 ? items[0].path : dirname(items[0].path))) || 'files';
  const message = `Downloading “${displayName(name)}${singleFile ? '' : '.zip'}”.`;
  notify(message);
  if (singleFile) {
    const link = element('a', { href: TREE + items[0].path, download: '' });
    document.body.append(link);
    link.click();
    link.remove();
    return message;
  }
  const fields = items.map((item) => element('input', { type: 'hidden', name: 'href', value: TREE + item.path }));
  // Submit to a hidden frame, so that an error response can be read from it and does not replace this page.
  const frame = element('iframe', { name: 'archive', title: 'Archive', hidden: true });
  const form = element('form', { method: 'post', action: `${API}/archive`, target: 'archive', hidden: true }, ...fields);
  document.querySelector('iframe[name=archive]')?.remove();
  document.body.append(frame, form);
  frame.addEventListener('load', () => {
    // After a network error, the frame contains the browser's error page, which is cross-origin.
    if (!frame.contentDocument) return notify('The server cannot be reached. Check your connection and try again.');
    const text = frame.contentDocument.body?.textContent;
    return text && notify(parseProblem(0, text).message);
  });
  form.submit();
  form.remove();
  return message;
}
