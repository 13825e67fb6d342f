// Share links: the dialog that creates one, and the upload form of a link's public page.

import { displayName, element, nameElement, notify, showDialog } from './dialogs.js';
import { Attachments } from './attachments.js';
import { API, basename, decodePath, encodeName, formatSize, parseProblem, request } from './server.js';

const LIFETIMES = [[3600, '1 hour'], [86400, '1 day'], [604800, '7 days'], [2592000, '30 days'], [7776000, '90 days']];

const labeled = (label, control) => [element('label', { for: control.id }, label), control];
const count = (id, value) => element('input', { type: 'number', id, min: 1, max: 1e9, value, required: value !== '' });

const folderName = (path) => displayName(decodePath(basename(path))) || 'Files';

/**
 * Sends one folder or any files of a listing, and returns whether it did. Unless `folder` is null, the user can add new
 * files, which are uploaded there and then passed to `onUploaded`.
 */
export async function send(items, folder, onUploaded) {
  if (items.some((item) => item.kind === 'folder')) {
    if (items.length > 1) throw new Error('Select either files or one folder to send.');
    const subject = element('div', {}, element('p', {}, 'The link lets people download what is in this folder now.'),
      element('label', {}, element('input', { type: 'checkbox', id: 'share-later' }), ' Include files that are added or changed later'));
    return create({ kind: 'download', title: `Send “${folderName(items[0].path)}”`, subject, getPaths: () => [items[0].path] });
  }
  const attachments = new Attachments(items, folder);
  const isSent = await create({
    kind: 'download',
    title: 'Send files',
    subject: attachments.root,
    onOpen: (dialog) => attachments.attachTo(dialog),
    getPaths: () => attachments.upload(),
  });
  if (attachments.uploaded.length) await onUploaded(attachments.uploaded);
  return isSent;
}

/** Creates a link with which people upload into `folder`. */
export function requestFiles(folder) {
  const subject = element('p', {}, 'The link lets people add files to this folder, but not see or replace any.');
  return create({ kind: 'upload', title: `Request files for “${folderName(folder)}”`, subject, getPaths: () => [folder] });
}

/** Prompts for the settings of a link, creates it and shows its URL. Returns false if the user cancels. */
async function create({ kind, title, subject, getPaths, onOpen }) {
  const isUpload = kind === 'upload';
  const canMail = Boolean(document.querySelector('[data-share-mail]'));
  const max = Number(document.querySelector('[data-share-lifetime]').dataset.shareLifetime);
  const lifetimes = LIFETIMES.filter(([seconds]) => seconds <= max);
  if (!lifetimes.some(([seconds]) => seconds === max)) lifetimes.push([max, 'The longest time allowed']);
  const lifetime = element('select', { id: 'share-lifetime' }, ...lifetimes.map(([value, text]) => element('option', { value }, text)));
  lifetime.value = Math.min(604800, max);
  const password = element('input', { type: 'password', id: 'share-password', autocomplete: 'new-password' });
  const [uses, size] = [count('share-uses', isUpload ? 20 : ''), count('share-size', 1000)];
  const message = element('textarea', { id: 'share-message', rows: 2, maxlength: 500 });
  const to = element('input', { type: 'text', id: 'share-to', inputmode: 'email', placeholder: 'E-mail addresses, separated by commas' });
  const restricted = element('input', { type: 'checkbox', id: 'share-restricted' });
  const options = element('div', { class: 'share-fields' },
    ...(canMail ? [element('label', {}, restricted, ' Only these people, who confirm a mailed code')] : []),
    ...labeled('Expires after', lifetime),
    ...labeled('Password (optional)', password),
    ...labeled(isUpload ? 'Maximum number of files' : 'Downloads of each file (optional)', uses),
    ...(isUpload ? labeled('Maximum size of each file, in MiB', size) : []));
  const details = element('details', { open: isUpload }, element('summary', {}, 'Expiry, password and limits'), options);
  details.addEventListener('invalid', () => (details.open = true), true);
  const closed = showDialog({
    title,
    submitLabel: canMail ? 'Send' : 'Create link',
    fields: [element('div', { class: 'share-fields' },
      subject,
      ...(canMail ? labeled('To (leave empty to copy the link yourself)', to) : []),
      ...labeled('Message (optional)', message),
      ...(canMail ? [] : [element('p', { class: 'note' }, 'This server doesn’t send links by e-mail. You get one to pass on.')]),
      details)],
    onSubmit: async (isOpen) => {
      const paths = (await getPaths()).map((path) => decodePath(path) || '/');
      if (!isOpen()) return null;
      const body = { kind, paths, lifetime: `${lifetime.value}s`, password: password.value || null, max_uses: Number(uses.value) || null };
      Object.assign(body, { message: message.value, recipients: [to.value], restricted: restricted.checked });
      if (subject.querySelector('#share-later:checked')) body.include_later_files = true;
      if (isUpload) body.max_file_size = `${size.value}MiB`;
      return (await request('POST', `${API}/shares`, { headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) })).json();
    },
  });
  onOpen?.(subject.closest('dialog'));
  const share = await closed;
  if (!share) return false;
  const url = element('input', { type: 'text', id: 'share-url', readonly: true, value: share.url });
  const failure = share.not_sent_to.length ? [element('p', { class: 'alert' }, `It could not be sent to ${share.not_sent_to.join(', ')}.`)] : [];
  const mailed = share.recipients.filter((address) => !share.not_sent_to.includes(address));
  const success = mailed.length ? [element('p', {}, `The link was mailed to ${mailed.join(', ')}.`)] : [];
  const advice = `The link won’t be shown again. ${isUpload ? 'You can revoke it' : 'See when it was downloaded, or revoke it,'} under `;
  await showDialog({
    title: mailed.length && !failure.length ? 'Link sent' : 'Link created',
    submitLabel: 'Copy link',
    cancelLabel: 'Close',
    fields: [...success, ...failure, ...labeled('Link', url), element('p', {}, advice, element('a', { href: '/account/sent' }, 'Sent files'), '.')],
    onSubmit: async () => {
      url.select();
      // The clipboard API is not available over plain HTTP.
      if (navigator.clipboard) await navigator.clipboard.writeText(share.url);
      else if (!document.execCommand('copy')) throw new Error('Copy the selected link with your keyboard.');
      notify('Link copied.');
    },
  });
  return true;
}

function upload(file, password, onProgress) {
  return new Promise((resolve, reject) => {
    const xhr = new XMLHttpRequest();
    xhr.open('PUT', `${location.pathname.replace(/\/$/, '')}/${encodeName(file.name)}`);
    if (password) xhr.setRequestHeader('Authorization', `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`:${password}`)))}`);
    xhr.upload.onprogress = (event) => onProgress(event.loaded);
    xhr.onload = () => (xhr.status === 201 ? resolve() : reject(parseProblem(xhr.status, xhr.responseText)));
    xhr.onerror = () => reject(new Error('The connection was lost. Try again.'));
    xhr.send(file);
  });
}

document.querySelector('#share-upload')?.addEventListener('submit', async (event) => {
  event.preventDefault();
  const { files, password } = event.target.elements;
  const [button, remaining] = [event.target.querySelector('button'), document.querySelector('#remaining')];
  button.disabled = true;
  let mustRetry = false;
  for (const file of [...files.files]) {
    const state = element('span', {}, 'Sending…');
    const progress = element('progress', { max: file.size || 1, value: 0, 'aria-label': 'Progress' });
    document.querySelector('.share-results').append(element('li', {}, nameElement(file.name), ` (${formatSize(file.size)}): `, state, progress));
    try {
      await upload(file, password?.value, (bytes) => (progress.value = bytes));
      state.textContent = 'Sent.';
      remaining.textContent -= 1;
    } catch (error) {
      state.textContent = error.message;
      state.className = 'error';
      mustRetry = ['wrong-password', 'throttled'].includes(error.code);
    }
    progress.remove();
    if (mustRetry) break;
  }
  if (!mustRetry) files.value = '';
  button.disabled = false;
});
