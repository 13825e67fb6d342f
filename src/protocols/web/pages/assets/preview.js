// Previews of images, text and PDF files.
//
// File content never runs as a script. Images are shown in <img>, and text is inserted as text. A PDF is given an
// explicit media type, so it can only open in the browser's isolated PDF viewer. Its frame has no `sandbox` attribute,
// because browsers would disable the viewer, but it inherits this page's Content Security Policy.

import { element, nameElement } from './dialogs.js';
import { TREE, request, basename, decodePath } from './server.js';

const MAX_TEXT_BYTES = 256 * 1024;
const MAX_BLOB_BYTES = 64 * 1024 * 1024;

const IMAGE_TYPES = { png: 'image/png', jpg: 'image/jpeg', jpeg: 'image/jpeg', gif: 'image/gif', webp: 'image/webp', avif: 'image/avif', bmp: 'image/bmp', ico: 'image/x-icon', svg: 'image/svg+xml' };
const TEXT_EXTENSIONS = 'txt md log csv tsv json xml html htm css js mjs ts yml yaml toml ini conf cfg sh bash py rs c h cpp hpp java go rb pl php sql tex diff patch eml srt vtt asc sha256 md5'.split(' ');

/** Returns the media type to preview an item with, `text` for plain text, or null if it has no preview. */
function previewType(item) {
  const name = decodePath(basename(item.path)).toLowerCase();
  const extension = name.slice(name.lastIndexOf('.') + 1);
  if (IMAGE_TYPES[extension] && item.bytes <= MAX_BLOB_BYTES) return IMAGE_TYPES[extension];
  if (extension === 'pdf' && navigator.pdfViewerEnabled && item.bytes <= MAX_BLOB_BYTES) return 'application/pdf';
  return TEXT_EXTENSIONS.includes(extension) || name === 'readme' || name === 'license' ? 'text' : null;
}

export const canShow = (item) => item.kind === 'file' && previewType(item) !== null;

/** Opens a preview of `items[index]`, with buttons to move to the other items. */
export function show(items, index, download) {
  const title = element('h2', { id: 'preview-title', tabindex: '-1' });
  const body = element('div', { 'aria-live': 'polite' });
  const dialog = element('dialog', { class: 'preview', 'aria-labelledby': 'preview-title' });
  const button = (text, onClick) => element('button', { type: 'button', onclick: onClick }, text);
  const navButtons = items.length > 1 ? [button('Previous', () => advance(-1)), button('Next', () => advance(1))] : [];
  // Screen readers ignore live regions outside an open modal dialog.
  const status = element('p', { class: 'visually-hidden', role: 'status' });
  const downloadCurrent = async () => {
    try {
      status.textContent = await download([items[index]]);
    } catch (error) {
      body.replaceChildren(element('p', { class: 'alert' }, error.message));
    }
  };
  const actions = element('div', { class: 'actions' }, ...navButtons, button('Download', downloadCurrent), button('Close', () => dialog.close()));
  dialog.append(element('header', {}, title, actions), status, body);
  let objectUrl = null;
  let controller = null;
  const cleanUp = () => {
    controller?.abort();
    if (objectUrl) URL.revokeObjectURL(objectUrl);
    objectUrl = null;
  };
  const advance = async (delta) => {
    if (!items[index + delta]) return;
    index += delta;
    const item = items[index];
    cleanUp();
    navButtons.forEach((navButton, isNext) => (navButton.disabled = !items[index + (isNext ? 1 : -1)]));
    // If the focused element is disabled or removed, the dialog loses the focus and the arrow keys stop working.
    if (document.activeElement.disabled || body.contains(document.activeElement)) title.focus();
    title.replaceChildren(nameElement(decodePath(basename(item.path))));
    body.replaceChildren(element('p', { class: 'note' }, 'Loading…'));
    controller = new AbortController();
    const { signal } = controller;
    try {
      const content = await loadContent(item, signal, (url) => (objectUrl = url));
      if (!signal.aborted) body.replaceChildren(...content);
    } catch (error) {
      if (!signal.aborted) body.replaceChildren(element('p', { class: 'alert' }, error.message));
    }
  };
  dialog.addEventListener('keydown', (event) => {
    if (items.length < 2 || !['ArrowLeft', 'ArrowRight'].includes(event.key)) return;
    event.preventDefault();
    advance(event.key === 'ArrowLeft' ? -1 : 1);
  });
  dialog.addEventListener('close', () => {
    cleanUp();
    dialog.remove();
  });
  document.body.append(dialog);
  dialog.showModal();
  title.focus();
  advance(0);
}

/** Fetches an item and returns the elements that display it. `onObjectUrl` receives a URL for the caller to revoke. */
async function loadContent(item, signal, onObjectUrl) {
  const type = previewType(item);
  if (type === 'text') {
    if (item.bytes === 0) return [element('p', { class: 'note' }, 'This file is empty.')];
    const response = await request('GET', TREE + item.path, { signal, headers: { Range: `bytes=0-${MAX_TEXT_BYTES - 1}` } });
    const text = new TextDecoder().decode(await response.arrayBuffer());
    const notice = item.bytes > MAX_TEXT_BYTES ? [element('p', { class: 'note' }, 'Only the beginning is shown. Download the file to see the rest.')] : [];
    return [element('pre', { tabindex: '0', role: 'region', 'aria-labelledby': 'preview-title' }, text), ...notice];
  }
  const response = await request('GET', TREE + item.path, { signal });
  const url = URL.createObjectURL(new Blob([await response.arrayBuffer()], { type }));
  onObjectUrl(url);
  const name = decodePath(basename(item.path));
  if (type === 'application/pdf') return [element('iframe', { src: url, title: name })];
  const image = element('img', { alt: name });
  const loaded = new Promise((resolve, reject) => {
    image.onload = resolve;
    image.onerror = () => reject(new Error('This file can’t be previewed because it isn’t a valid image.'));
  });
  image.src = url;
  await loaded;
  // A click toggles between fitting the dialog and the actual size.
  const zoom = element('button', { type: 'button', class: 'zoom', 'aria-pressed': 'false' }, image);
  zoom.addEventListener('click', () => zoom.setAttribute('aria-pressed', zoom.getAttribute('aria-pressed') === 'false'));
  return [zoom];
}
