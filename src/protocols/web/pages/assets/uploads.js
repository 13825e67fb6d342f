// The upload panel, the file picker, and drag and drop of files and folders.

import { element, nameElement, showDialog, notify, displayName } from './dialogs.js';
import * as missing from './missing.js';
import { Queue, targetOf } from './queue.js';
import { ACCOUNT, decodePath, formatSize } from './server.js';
import * as unfinished from './unfinished.js';

const MAX_ROWS = 200;
const ANNOUNCE_INTERVAL_MS = 10_000;
/** How long the panel stays open after all uploads have succeeded. */
const AUTO_CLOSE_MS = 10_000;

const queue = new Queue();
let panel = null;
let onFinished = () => {};
/** Recent `[time, bytes sent]` samples, for estimating the speed. */
let samples = [];
let lastAnnouncedAt = 0;

export const isBusy = () => queue.isBusy;

/**
 * Sets up uploads. `getDropFolder` returns the destination for dropped files, or null if uploads are not allowed.
 * `onDone` receives the uploaded paths once all jobs have finished.
 */
export function init(getDropFolder, onDone) {
  onFinished = onDone;
  queue.onConflict = promptConflict;
  queue.onContinue = unfinished.remove;
  unfinished.init((folder) => openPicker(folder, false));
  missing.init(queue, openPicker);
  queue.addEventListener('change', scheduleRender);
  queue.addEventListener('idle', finish);
  queue.addEventListener('unauthorized', promptSignIn);
  window.addEventListener('beforeunload', (event) => queue.isBusy && event.preventDefault());
  setInterval(() => queue.isBusy && scheduleRender(), 1000);
  enableDragAndDrop(getDropFolder);
}

/** Opens the browser's picker for files, or for a folder if `pickFolder` is set, and uploads the wanted ones to `folder`. */
export function openPicker(folder, pickFolder, isWanted = () => true) {
  const input = element('input', { type: 'file', multiple: true, hidden: true, webkitdirectory: pickFolder });
  input.addEventListener('change', () => {
    const chosen = [...input.files].map((file) => ({ relativePath: file.webkitRelativePath || file.name, file }));
    const wanted = chosen.filter((entry) => isWanted(targetOf(folder, entry.relativePath)));
    if (chosen.length && !wanted.length) notify('None of the missing files is among these.');
    enqueue(folder, wanted);
    input.remove();
  });
  input.addEventListener('cancel', () => input.remove());
  document.body.append(input);
  input.click();
}

function enqueue(folder, entries) {
  if (!entries.length) return;
  if (!queue.isBusy) samples = [];
  const { compare } = new Intl.Collator(undefined, { numeric: true });
  queue.add(folder, entries.sort((a, b) => compare(a.relativePath, b.relativePath)));
  const fileCount = entries.filter((entry) => entry.file).length;
  notify(fileCount === 1 ? `Uploading ${displayName(entries.find((entry) => entry.file).relativePath)}` : `Uploading ${fileCount} files`, false);
}

function enableDragAndDrop(getDropFolder) {
  let depth = 0;
  const hasFiles = (event) => event.dataTransfer?.types.includes('Files');
  const changeDepth = (delta) => {
    depth = Math.max(0, depth + delta);
    document.body.classList.toggle('drop', depth > 0 && getDropFolder() !== null);
  };
  document.addEventListener('dragenter', (event) => hasFiles(event) && (event.preventDefault(), changeDepth(1)));
  document.addEventListener('dragleave', (event) => hasFiles(event) && changeDepth(-1));
  document.addEventListener('dragover', (event) => {
    if (!hasFiles(event)) return;
    event.preventDefault();
    // A folder that accepts no uploads needs the drop too, to say so.
    event.dataTransfer.dropEffect = 'copy';
  });
  document.addEventListener('drop', async (event) => {
    if (!hasFiles(event)) return;
    event.preventDefault();
    changeDepth(-depth);
    const folder = getDropFolder();
    if (folder === null) return notify('You cannot upload here.');
    // Read the entries synchronously, because the browser clears `dataTransfer` at the first `await`.
    const entries = [...event.dataTransfer.items].map((item) => item.webkitGetAsEntry?.()).filter(Boolean);
    const files = [...event.dataTransfer.files].map((file) => ({ relativePath: file.name, file }));
    try {
      enqueue(folder, entries.length ? (await Promise.all(entries.map(walk))).flat() : files);
    } catch {
      notify('The dropped items couldn’t be read.');
    }
  });
}

/** Returns all files and empty folders under a dropped entry. */
async function walk(entry) {
  const relativePath = entry.fullPath.replace(/^\//, '');
  if (entry.isFile) return [{ relativePath, file: await new Promise((resolve, reject) => entry.file(resolve, reject)) }];
  const reader = entry.createReader();
  const results = [];
  for (;;) {
    const batch = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (!batch.length) break;
    // Push one at a time, because spreading a large folder would exceed the limit on function arguments.
    for (const child of batch) for (const file of await walk(child)) results.push(file);
  }
  return results.length ? results : [{ relativePath, file: null }];
}

async function promptConflict(job) {
  const checkbox = element('input', { type: 'checkbox' });
  const isLast = !queue.jobs.some((other) => other !== job && ['queued', 'running', 'conflict'].includes(other.state));
  const canReplace = Boolean(document.querySelector('[data-replaces]'));
  const choice = await showDialog({
    title: 'An item with this name already exists',
    fields: [element('p', {}, nameElement(job.name)), element('label', { hidden: isLast }, checkbox, ' Apply to all conflicts')],
    submitLabel: canReplace ? 'Replace' : 'Keep both',
    cancelLabel: 'Skip',
    extraButtons: canReplace ? [['Keep both', 'both']] : [],
    onSubmit: () => (canReplace ? 'replace' : 'both'),
  });
  return { choice: choice || 'skip', applyToAll: checkbox.checked };
}

async function promptSignIn() {
  // Name the account, because a different one may be signed in now and must not receive these files.
  const href = `/sign-in?next=/account&name=${ACCOUNT}`;
  const link = element('a', { href, target: '_blank', rel: 'opener' }, `Sign in again as ${decodePath(ACCOUNT)} in a new tab`);
  const confirmed = await showDialog({
    title: 'You’ve been signed out',
    fields: [element('p', {}, link, ', then come back here to resume. Your upload progress is saved.')],
    submitLabel: 'Resume',
  });
  if (confirmed) queue.resume();
}

let renderPending = false;
function scheduleRender() {
  if (renderPending) return;
  renderPending = true;
  setTimeout(() => {
    renderPending = false;
    render();
  }, 100);
}

function finish() {
  render();
  const failed = queue.jobs.filter((job) => job.state === 'failed').length;
  const done = queue.jobs.filter((job) => job.state === 'done' && job.file).length;
  const files = (count) => (count === 1 ? '1 file' : `${count} files`);
  // No toast, because the panel already shows the result.
  notify(failed ? `${files(done)} uploaded, ${files(failed)} failed` : `${files(done)} uploaded`, false);
  onFinished(queue.jobs.filter((job) => job.state === 'done').map((job) => job.target));
  if (!failed) setTimeout(autoClose, AUTO_CLOSE_MS, queue.jobs);
}

/** Closes the panel if it still shows `jobs`. Waits while it is hovered or focused. */
function autoClose(jobs) {
  if (!panel || queue.isBusy || queue.jobs !== jobs) return;
  if (panel.root.matches(':hover, :focus-within')) setTimeout(autoClose, AUTO_CLOSE_MS, jobs);
  else removePanel();
}

function formatDuration(seconds) {
  if (seconds < 60) return `${Math.max(1, Math.round(seconds))} s`;
  if (seconds < 3600) return `${Math.round(seconds / 60)} min`;
  return `${Math.floor(seconds / 3600)} h ${Math.round((seconds % 3600) / 60)} min`;
}

/** Returns the recent upload speed in bytes per second, or 0 if it is not known yet. */
function measureSpeed(sent) {
  const now = performance.now();
  samples = samples.filter(([time, bytes]) => now - time < 8000 && bytes <= sent);
  if (!samples.length || now - samples[samples.length - 1][0] > 200) samples.push([now, sent]);
  const [time, bytes] = samples[0];
  return now - time > 700 ? ((sent - bytes) * 1000) / (now - time) : 0;
}

function createPanel() {
  const parts = {
    title: element('h2', { id: 'uploads-title' }),
    pause: element('button', { type: 'button', onclick: () => (queue.paused ? queue.resume() : queue.pause()) }),
    close: element('button', { type: 'button', class: 'quiet', onclick: closePanel }, 'Close'),
    text: element('span'),
    progress: element('progress', { max: '1', 'aria-labelledby': 'uploads-title' }),
    // Focusable so that it can be scrolled with the keyboard even if no row has a button, as with skipped files.
    list: element('ul', { tabindex: '0', 'aria-labelledby': 'uploads-title' }),
    rows: new Map(),
  };
  parts.root = element('section', { class: 'uploads', 'aria-labelledby': 'uploads-title' }, element('header', {}, parts.title, parts.pause, parts.close), element('div', { class: 'total' }, parts.text, parts.progress), parts.list);
  document.body.append(parts.root);
  return parts;
}

function removePanel() {
  panel.root.remove();
  panel = null;
  queue.clear();
}

function closePanel() {
  removePanel();
  document.querySelector('main')?.focus();
}

function render() {
  if (!queue.jobs.length) return;
  panel ||= createPanel();
  const jobs = queue.jobs.filter((job) => job.state !== 'skipped');
  const total = jobs.reduce((sum, job) => sum + job.bytes, 0);
  const sent = jobs.reduce((sum, job) => sum + Math.min(job.sent, job.bytes), 0);
  const done = jobs.filter((job) => job.state === 'done').length;
  const failed = jobs.filter((job) => job.state === 'failed').length;
  const busy = queue.isBusy;
  const rate = measureSpeed(sent);
  const estimate = busy && !queue.paused && rate > 0 ? `, ${formatSize(rate)}/s, ${formatDuration((total - sent) / rate)} left` : '';
  const state = queue.paused && busy ? 'Paused' : busy ? 'Uploading' : failed ? 'Upload incomplete' : 'Uploaded';
  panel.title.textContent = jobs.length ? `${state}: ${done} of ${jobs.length}` : 'Nothing was uploaded';
  panel.progress.parentElement.hidden = !jobs.length;
  panel.text.textContent = busy || failed ? `${formatSize(sent)} of ${formatSize(total)}${estimate}` : formatSize(total);
  panel.progress.hidden = !busy;
  panel.progress.value = total ? sent / total : jobs.length ? done / jobs.length : 1;
  panel.pause.hidden = !busy;
  panel.pause.textContent = queue.paused ? 'Resume' : 'Pause';
  panel.close.hidden = busy;
  if (busy && performance.now() - lastAnnouncedAt > ANNOUNCE_INTERVAL_MS) {
    lastAnnouncedAt = performance.now();
    notify(`${state}: ${Math.round(panel.progress.value * 100)} percent${estimate}`, false);
  }
  renderRows();
}

const STATE_ORDER = { conflict: 0, running: 1, failed: 2, paused: 3, queued: 4, skipped: 5 };

function renderRows() {
  // Finished jobs have no row. They are counted in the title and highlighted in the folder listing.
  const jobs = queue.jobs.filter((job) => job.state !== 'done').sort((a, b) => STATE_ORDER[a.state] - STATE_ORDER[b.state]).slice(0, MAX_ROWS);
  const rows = new Map();
  for (const job of jobs) {
    const row = panel.rows.get(job) || createRow(job);
    rows.set(job, row);
    const labels = { queued: 'Waiting', paused: 'Paused', conflict: 'Name already exists' };
    row.root.className = job.state === 'running' ? (job.message ? 'queued' : 'running') : job.state;
    row.status.textContent = job.message || labels[job.state] || `${formatSize(job.sent)} of ${formatSize(job.bytes)}`;
    row.bar.hidden = job.state !== 'running' && job.state !== 'paused';
    row.bar.value = job.bytes ? job.sent / job.bytes : 0;
    const action = { failed: 'Retry', running: 'Cancel', queued: 'Cancel', paused: 'Cancel' }[job.state];
    row.button.hidden = !action;
    if (action && row.button.textContent !== action) {
      row.button.textContent = action;
      row.button.setAttribute('aria-label', `${action}: ${displayName(job.name)}`);
    }
  }
  panel.rows = rows;
  panel.list.hidden = !jobs.length;
  const nodes = [...rows.values()].map((row) => row.root);
  // Move only the rows that are out of order, because moving a row removes the focus from its button.
  nodes.forEach((node, index) => panel.list.children[index] !== node && panel.list.insertBefore(node, panel.list.children[index] || null));
  while (panel.list.children.length > nodes.length) panel.list.lastChild.remove();
}

function createRow(job) {
  const row = {
    status: element('span', { class: 'status' }),
    bar: element('progress', { max: '1', 'aria-label': displayName(job.name) }),
    button: element('button', { type: 'button', onclick: () => (job.state === 'failed' ? queue.retry(job) : queue.cancel(job)) }),
  };
  row.root = element('li', {}, nameElement(job.name), row.button, row.status, row.bar);
  return row;
}
