// Dialogs, toasts and screen reader announcements.

import { listFolders, basename, dirname, decodePath } from './server.js';

/** Creates an element. String children are inserted as text and never parsed as markup. */
export function element(tag, attributes = {}, ...children) {
  const node = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) node.addEventListener(name.slice(2), value);
    else if (value === true) node.setAttribute(name, '');
    else if (value !== false && value !== null) node.setAttribute(name, value);
  }
  node.append(...children);
  return node;
}

/** Replaces invisible and bidirectional control characters in a name with their code points. */
export function displayName(name) {
  const hidden = /[\p{Cc}\u00ad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb\u{e0000}-\u{e007f}]/gu;
  return name.replace(hidden, (char) => `⟨U+${char.codePointAt(0).toString(16).toUpperCase().padStart(4, '0')}⟩`);
}

export const nameElement = (name) => element('bdi', {}, displayName(name));

const liveRegion = element('div', { role: 'status', 'aria-live': 'polite', class: 'visually-hidden' });
document.body.append(liveRegion);
let currentToast;

/** Announces `text` to screen readers and, unless `showToast` is false, shows it in a toast. */
export function notify(text, showToast = true) {
  liveRegion.textContent = '';
  setTimeout(() => (liveRegion.textContent = text), 50);
  if (!showToast) return;
  currentToast?.remove();
  // A popover appears above an open dialog.
  const toast = element('div', { class: 'toast', 'aria-hidden': 'true', popover: 'manual' }, text);
  currentToast = toast;
  document.body.append(toast);
  toast.showPopover?.();
  setTimeout(() => toast.remove(), 5000);
}

let lastId = 0;

/**
 * Shows a modal dialog containing the elements in `fields`. Resolves to the result of `onSubmit`, to the value of one
 * of the `extraButtons` (`[label, value]` pairs), or to null if the user cancels.
 *
 * An error thrown by `onSubmit` is shown in the dialog. `onSubmit` receives a function that returns whether the dialog
 * is still open, so that a long operation can stop when the user closes it.
 */
export function showDialog({ title, fields = [], submitLabel, cancelLabel = 'Cancel', destructive = false, extraButtons = [], onSubmit = () => true }) {
  const id = `dialog-${(lastId += 1)}`;
  const errorMessage = element('p', { class: 'error', role: 'alert' });
  const buttons = element('div', { class: 'dialog-buttons' });
  const form = element('form', { method: 'dialog' }, element('h2', { id }, title), ...fields, errorMessage, buttons);
  const dialog = element('dialog', { 'aria-labelledby': id }, form);
  return new Promise((resolve) => {
    let result = null;
    let pending = null;
    const cancel = element('button', { type: 'button', onclick: () => dialog.close() }, cancelLabel);
    const submit = element('button', { class: destructive ? 'main danger' : 'main' }, submitLabel);
    const extras = extraButtons.map(([text, value]) => element('button', { type: 'button', onclick: () => closeWith(value) }, text));
    buttons.append(cancel, ...extras, submit);
    const closeWith = (value) => {
      result = value;
      dialog.close();
    };
    form.addEventListener('submit', async (event) => {
      event.preventDefault();
      errorMessage.textContent = '';
      submit.disabled = true;
      try {
        pending = onSubmit(() => dialog.open);
        closeWith(await pending);
      } catch (error) {
        if (dialog.open) errorMessage.textContent = error.message;
        else notify(error.message);
      } finally {
        submit.disabled = false;
      }
    });
    dialog.addEventListener('close', async () => {
      dialog.remove();
      await Promise.resolve(pending).catch(() => {});
      resolve(result);
    });
    document.body.append(dialog);
    dialog.showModal();
    const input = form.querySelector('[data-select], input[type=text]');
    (input || (destructive ? cancel : submit)).focus();
    if (input?.select) {
      // Select a file name without its extension, which users rarely want to change.
      const dot = input.value.lastIndexOf('.');
      input.setSelectionRange(0, input.dataset.select === 'stem' && dot > 0 ? dot : input.value.length);
    }
  });
}

/** Prompts for a file or folder name. */
export function promptName({ title, label, value = '', submitLabel, isFile = false, onSubmit }) {
  const id = `name-${(lastId += 1)}`;
  const input = element('input', { type: 'text', id, value, autocomplete: 'off', spellcheck: 'false', autocapitalize: 'none', required: true, 'data-select': isFile ? 'stem' : 'all' });
  return showDialog({
    title,
    submitLabel,
    fields: [element('label', { for: id }, label), input],
    onSubmit: () => {
      const name = input.value;
      if (!name.trim()) throw new Error('Enter a name.');
      if (name.includes('/')) throw new Error('Names can’t contain a slash (/).');
      if (name === '.' || name === '..') throw new Error('“.” and “..” can’t be used as names.');
      return onSubmit(name);
    },
  });
}

/** Prompts for a folder, which the user can browse to or type. Paths are percent-encoded. */
export function promptFolder({ title, submitLabel, start, encode, onSubmit }) {
  const id = `folder-${(lastId += 1)}`;
  const input = element('input', { type: 'text', id, autocomplete: 'off', spellcheck: 'false', autocapitalize: 'none' });
  const folderList = element('div', { class: 'folder-list', role: 'group', 'aria-label': 'Folders' });
  let current = start;
  let edited = false;
  input.addEventListener('input', () => (edited = true));
  const browse = async (path) => {
    current = path;
    edited = false;
    input.value = decodePath(path) || '/';
    const rows = [];
    if (path) rows.push(element('button', { type: 'button', onclick: () => browse(dirname(path)) }, '↑ Parent folder'));
    try {
      for (const folder of await listFolders(path)) {
        rows.push(element('button', { type: 'button', onclick: () => browse(folder) }, nameElement(decodePath(basename(folder)))));
      }
      if (rows.length === (path ? 1 : 0)) rows.push(element('p', {}, 'No subfolders.'));
    } catch (error) {
      rows.push(element('p', {}, error.message));
    }
    if (current !== path) return;
    const hadFocus = folderList.contains(document.activeElement);
    folderList.replaceChildren(...rows);
    if (hadFocus) (folderList.querySelector('button') || input).focus();
  };
  browse(start);
  return showDialog({
    title,
    submitLabel,
    fields: [element('label', { for: id }, 'Destination folder'), input, folderList],
    onSubmit: (isOpen) => onSubmit(edited ? encode(input.value) : current, isOpen),
  });
}
