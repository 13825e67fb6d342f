// Uploads, downloads and uses both kinds of link in Firefox, through WebDriver BiDi.
//
// Its argument is JSON with `origin`, `name`, `password`, and the empty `folder` in which it works.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

const { origin, name, password, folder } = JSON.parse(process.argv[2]);
const downloads = `${folder}/downloads`;
const preferences = { 'browser.download.folderList': 2, 'browser.download.dir': downloads, 'network.proxy.type': 0 };
for (const part of ['profile', 'downloads']) fs.mkdirSync(`${folder}/${part}`);
fs.writeFileSync(`${folder}/profile/user.js`, Object.entries(preferences).map(([key, value]) => `user_pref("${key}", ${JSON.stringify(value)});\n`).join(''));

const firefox = spawn('firefox-esr', ['--headless', '--profile', `${folder}/profile`, '--remote-debugging-port', '0'], {
  env: { ...process.env, HOME: folder, MOZ_DISABLE_NONLOCAL_CONNECTIONS: '1' },
  stdio: ['ignore', 'ignore', 'pipe'],
});
process.on('exit', () => firefox.kill());

const address = await new Promise((resolve) => {
  createInterface(firefox.stderr).on('line', (line) => line.includes('BiDi listening') && resolve(line.split(' ').at(-1)));
});
const socket = new WebSocket(`${address}/session`);
await once(socket, 'open');

const replies = new Map();
socket.addEventListener('message', ({ data }) => {
  const reply = JSON.parse(data);
  replies.get(reply.id)?.(reply);
});

async function send(method, params) {
  const id = replies.size + 1;
  socket.send(JSON.stringify({ id, method, params }));
  const reply = await new Promise((resolve) => replies.set(id, resolve));
  assert.equal(reply.type, 'success', JSON.stringify(reply));
  return reply.result;
}

await send('session.new', { capabilities: { alwaysMatch: { acceptInsecureCerts: true } } });
const { context } = await send('browsingContext.create', { type: 'tab' });
const open = (path) => send('browsingContext.navigate', { context, url: origin + path, wait: 'complete' });

async function eventually(what, attempt) {
  for (const deadline = Date.now() + 45_000; Date.now() < deadline; await sleep(100)) {
    const result = await attempt().catch(() => null);
    if (result) return result;
  }
  throw new Error(`timed out: ${what}`);
}

/** Waits until `expression` is an element or another true value, and returns that. */
const until = (expression) => eventually(expression, async () => {
  const { result } = await send('script.evaluate', { expression, target: { context }, awaitPromise: true, userActivation: true });
  return result.type === 'node' ? result : result.value;
});
const click = (selector) => until(`document.querySelector(${JSON.stringify(selector)}).click() ?? true`);
const hasText = (text) => until(`document.body.innerText.includes(${JSON.stringify(text)})`);

async function choose(selector, files) {
  const { sharedId } = await until(`document.querySelector(${JSON.stringify(selector)})`);
  await send('input.setFiles', { context, element: { sharedId }, files });
}

async function assertDownloaded(file, content) {
  await eventually(`the download of ${file}`, async () => fs.readFileSync(`${downloads}/${file}`).equals(content));
  fs.rmSync(`${downloads}/${file}`);
}

async function createLink() {
  await click('dialog[open] button.main');
  return until("new URL(document.querySelector('#share-url').value).pathname");
}

await open('/sign-in');
await until(`document.querySelector('#name').value = ${JSON.stringify(name)}`);
await until(`document.querySelector('#password').value = ${JSON.stringify(password)}`);
await click('form button');
await until("document.querySelector('main[data-folder] .actions:not([hidden])')");

// The large file needs a resumable upload.
const files = { 'small.bin': randomBytes(1000), 'large.bin': randomBytes(9 << 20) };
for (const [file, content] of Object.entries(files)) fs.writeFileSync(`${folder}/${file}`, content);
await until('HTMLInputElement.prototype.click = () => {}, true');
await click('[data-action=upload]');
await choose('body > input[type=file]', Object.keys(files).map((file) => `${folder}/${file}`));
await hasText('Uploaded: 2 of 2');

await open('/files/');
await click('tr[data-path="/large.bin"] a');
await assertDownloaded('large.bin', files['large.bin']);

await click('tr[data-path="/small.bin"] .select-cell input');
await click('.selection-bar [data-action=send]');
const link = await createLink();
await open('/files/');
await click('[data-action=request-files]');
const request = await createLink();

await open(link);
await click('form button.main');
await assertDownloaded('small.bin', files['small.bin']);

await open(request);
fs.writeFileSync(`${folder}/reply.txt`, 'reply');
await choose('#files', [`${folder}/reply.txt`]);
await click('#share-upload button');
await hasText('Sent.');
process.exit(0);
