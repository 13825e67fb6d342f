// The list of uploads that an earlier page left unfinished.

import * as checkpoints from './checkpoints.js';
import { displayName, element, nameElement, notify } from './dialogs.js';
import { TUS_HEADER, isRetryable, terminate } from './queue.js';
import { base64ToPath, decodePath, dirname, formatSize, request } from './server.js';

/** The server keeps an upload locked until it notices that the earlier page's request has ended. */
const MAX_ATTEMPTS = 90;
const RETRY_MS = 2000;

const list = element('ul');
const section = element('section', { class: 'unfinished', 'aria-labelledby': 'unfinished-title' },
  element('h2', { id: 'unfinished-title' }, 'Unfinished uploads'),
  element('p', { class: 'note' }, 'Choose the same file or folder again to continue where it stopped.'),
  list);
const rows = new Map();

/** Lists the uploads. `chooseFile` opens the file picker for a folder. */
export function init(chooseFile) {
  // Opening a folder replaces `main`.
  new MutationObserver(place).observe(document.body, { childList: true });
  for (const url of checkpoints.savedUrls()) load(url, chooseFile);
}

/** Adds a row, which `remove` finds by `key`. */
export function add(key, row) {
  rows.set(key, row);
  list.append(row);
  place();
}

/** Removes the row of an upload. */
export function remove(url) {
  if (rows.get(url)?.contains(document.activeElement)) document.querySelector('main').focus();
  rows.get(url)?.remove();
  rows.delete(url);
  place();
}

function place() {
  if (!rows.size) section.remove();
  else if (!section.isConnected) document.querySelector('main .tools')?.after(section);
}

async function load(url, chooseFile) {
  for (let attempt = 0; attempt < MAX_ATTEMPTS && checkpoints.read(url); attempt += 1) {
    const unlock = await checkpoints.lock(url);
    if (!unlock) return;
    try {
      const { headers } = await request('HEAD', url, { headers: TUS_HEADER });
      // The request has published an upload that was complete.
      if (headers.get('Upload-Offset') === headers.get('Upload-Length')) checkpoints.write(url, null);
      else addRow(url, headers, chooseFile);
      return;
    } catch (error) {
      if ([404, 410].includes(error.status)) checkpoints.write(url, null);
      if (!isRetryable(error)) return;
    } finally {
      unlock();
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

function addRow(url, headers, chooseFile) {
  const sent = Number(headers.get('Upload-Offset'));
  const bytes = Number(headers.get('Upload-Length'));
  const metadata = new Map(headers.get('Upload-Metadata').split(',').map((pair) => pair.split(' ')));
  const target = base64ToPath(metadata.get('path'));
  const name = decodePath(target).slice(1);
  const button = (label, onclick) => element('button', { type: 'button', 'aria-label': `${label}: ${displayName(name)}`, onclick }, label);
  const progress = element('progress', { max: bytes, value: sent, 'aria-label': displayName(name) });
  const row = element('li', {},
    element('div', {}, nameElement(name), ' ', element('span', { class: 'note' }, `${formatSize(sent)} of ${formatSize(bytes)}`), progress),
    button('Resume', () => chooseFile(dirname(target))),
    button('Discard', () => discard(url)));
  add(url, row);
}

async function discard(url) {
  const unlock = await checkpoints.lock(url);
  if (!unlock) return notify('This upload is in use, possibly in another tab.');
  const isRemoved = await terminate(url);
  unlock();
  if (!isRemoved) return notify('The upload couldn’t be discarded. Reload the page and try again.');
  checkpoints.write(url, null);
  remove(url);
  return notify('Upload discarded', false);
}
