// The files of the Send dialog: existing ones, and new ones that are uploaded before the link is created.

import { displayName, element, nameElement, notify } from './dialogs.js';
import { Queue } from './queue.js';
import { basename, decodePath, formatSize } from './server.js';

export class Attachments {
  /** The paths of the new files that have been stored. */
  uploaded = [];
  /** Each is `{ name, bytes, path, file }`. A new file has no `path` until it has been uploaded. */
  #entries;
  #folder;
  #queue = new Queue();
  #list = element('ul', { class: 'attachments' });
  #progress = element('progress', { max: 1, hidden: true, 'aria-label': 'Upload progress' });

  /** Starts with the `items` of a listing. New files go to `folder`, or are not accepted if that is null. */
  constructor(items, folder) {
    this.#entries = items.map(({ path, bytes }) => ({ name: decodePath(basename(path)), bytes, path }));
    this.#folder = folder;

    this.#queue.onConflict = async () => ({ choice: 'both', applyToAll: true });
    this.#queue.addEventListener('change', () => this.#showProgress());
    this.#queue.addEventListener('unauthorized', () => this.#cancel('You’ve been signed out.'));

    const input = element('input', { type: 'file', multiple: true, hidden: true });
    input.addEventListener('change', () => {
      this.#add([...input.files]);
      input.value = '';
    });
    const choose = element('button', { type: 'button', id: 'share-add', onclick: () => input.click() }, 'Add files');
    const zone = element('div', { class: 'drop-zone note', hidden: folder === null }, input, choose, 'or drop them here. They are saved in this folder.');
    const note = element('p', { class: 'note' }, 'A file can be downloaded until it is changed or moved.');
    this.root = element('div', { class: 'share-fields', tabindex: -1 }, this.#list, this.#progress, zone, note);
    this.#render();
  }

  /** Takes the files that are dropped on `dialog` or its backdrop, and stops uploading when it is closed. */
  attachTo(dialog) {
    dialog.addEventListener('close', () => this.#cancel('The upload was canceled.'));
    for (const type of ['dragenter', 'dragleave', 'drop']) {
      dialog.addEventListener(type, (event) => {
        if (!event.dataTransfer?.types.includes('Files')) return;
        event.preventDefault();
        event.stopPropagation();
        if (type === 'drop') this.#drop(event.dataTransfer);
      });
    }
  }

  /** Uploads the new files, without replacing any, and returns the paths of all. Throws unless all are stored. */
  async upload() {
    const max = Number(document.querySelector('[data-share-files]').dataset.shareFiles);
    if (!this.#entries.length) throw new Error('Add a file to send.');
    if (this.#entries.length > max) throw new Error(`A link can have at most ${max} files. Send their folder instead.`);

    // From here on, a change to the list would not be part of the link.
    this.root.inert = true;
    const warn = (event) => event.preventDefault();
    window.addEventListener('beforeunload', warn);
    try {
      for (const entry of this.#entries) entry.path ??= await this.#store(entry);
    } finally {
      this.root.inert = false;
      window.removeEventListener('beforeunload', warn);
    }
    return this.#entries.map((entry) => entry.path);
  }

  async #store({ name, file }) {
    const idle = new Promise((resolve) => this.#queue.addEventListener('idle', resolve, { once: true }));
    this.#queue.add(this.#folder, [{ relativePath: name, file }]);
    const [job] = this.#queue.jobs;
    await idle;

    if (job.state !== 'done') throw new Error(`${displayName(name)}: ${job.message} Nothing was sent.`);
    this.uploaded.push(job.target);
    return job.target;
  }

  #cancel(message) {
    if (!this.#queue.isBusy) return;
    const [job] = this.#queue.jobs;
    this.#queue.cancel(job);
    job.message = message;
  }

  #drop({ items, files }) {
    if (this.#folder === null) notify('New files can’t be sent from this folder.');
    else if (this.root.inert) notify('Files can’t be added during the upload.');
    else if ([...items].some((item) => item.webkitGetAsEntry?.()?.isDirectory)) notify('Upload a folder first, and then send it.');
    else this.#add([...files]);
  }

  #add(files) {
    for (const file of files) this.#entries.push({ name: file.name, bytes: file.size, file });
    this.#render();
  }

  #remove(entry) {
    this.#entries = this.#entries.filter((other) => other !== entry);
    this.#render();
    this.root.focus();
  }

  #showProgress() {
    const sum = (entries) => entries.reduce((total, entry) => total + entry.bytes, 0);
    const added = this.#entries.filter((entry) => entry.file);
    const sent = sum(added.filter((entry) => entry.path)) + (this.#queue.jobs[0]?.sent ?? 0);
    this.#progress.hidden = !this.#queue.isBusy;
    this.#progress.value = sent / (sum(added) || 1);
  }

  #render() {
    this.#list.replaceChildren(...this.#entries.map((entry) => element('li', {},
      nameElement(entry.name),
      element('span', { class: 'note' }, formatSize(entry.bytes)),
      element('button', { type: 'button', class: 'quiet', 'aria-label': `Remove ${displayName(entry.name)}`, onclick: () => this.#remove(entry) }, 'Remove'))));
  }
}
