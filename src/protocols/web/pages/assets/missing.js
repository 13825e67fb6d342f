// The files of an upload that a reload or a closed tab has interrupted. A browser keeps no access to them, so the user chooses them again.
//
// Their names are in the local storage, which all tabs share, so a tab changes only the entries that it knows about.

import { element, nameElement } from './dialogs.js';
import { ACCOUNT, decodePath } from './server.js';
import * as unfinished from './unfinished.js';

const KEY = `missing:${ACCOUNT}`;
const MAX_LISTED = 200;

/** @typedef {{ folder: string, target: string, state: string, file: File | null }} Job */

/** The destination of each missing file, by its target. @type {Map<string, string>} */
const missing = new Map();
/** @type {(folder: string, pickFolder: boolean, isWanted: (target: string) => boolean) => void} */
let choose = () => {};

/**
 * Shows what the previous page did not upload, and remembers the same for the next one.
 *
 * @param {EventTarget & { jobs: Job[] }} queue
 * @param {typeof choose} openPicker
 */
export function init(queue, openPicker) {
  choose = openPicker;
  for (const [target, folder] of load()) missing.set(target, folder);
  render();

  const finished = () => queue.jobs.filter((job) => ['done', 'skipped'].includes(job.state)).map((job) => job.target);
  queue.addEventListener('idle', () => {
    forget(finished());
    render();
  });
  window.addEventListener('pagehide', () => {
    const all = load();
    // A single file has its own row if it can be continued.
    for (const job of queue.jobs.length > 1 ? queue.jobs : []) if (job.file) all.set(job.target, job.folder);
    store(all);
    forget(finished());
  });
}

/** @returns {Map<string, string>} */
function load() {
  return new Map(JSON.parse(localStorage.getItem(KEY) ?? '[]'));
}

/** @param {Map<string, string>} all */
function store(all) {
  if (all.size) localStorage.setItem(KEY, JSON.stringify([...all]));
  else localStorage.removeItem(KEY);
}

/** @param {string[]} targets */
function forget(targets) {
  const all = load();
  for (const target of targets) {
    missing.delete(target);
    all.delete(target);
  }
  store(all);
}

function render() {
  unfinished.remove(KEY);
  const [first] = missing;
  if (!first) return;

  const [target, folder] = first;
  const isInFolder = target.slice(folder.length + 1).includes('/');
  const names = [...missing.keys()].slice(0, MAX_LISTED).map((path) => element('li', {}, nameElement(decodePath(path).slice(1))));
  const summary = missing.size === 1 ? '1 file was not uploaded' : `${missing.size} files were not uploaded`;
  const uploadRest = () => choose(folder, isInFolder, (path) => missing.has(path));
  const dismiss = () => {
    forget([...missing.keys()]);
    render();
  };
  unfinished.add(KEY, element('li', { id: 'missing-files' },
    element('details', {}, element('summary', {}, summary), element('ul', {}, ...names)),
    element('button', { type: 'button', onclick: uploadRest }, 'Upload the rest'),
    element('button', { type: 'button', onclick: dismiss }, 'Dismiss')));
}
