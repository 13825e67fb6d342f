// What the browser remembers of a resumable upload, so that a later page can continue it.
//
// A checkpoint has a digest of every byte that may have been sent, and only a file with the same bytes continues it.
// A Web Lock keeps two tabs from writing to one upload. File names are not stored: the server returns them, and only to
// the upload's account. Browsers offer digests and locks only over HTTPS.

import { ACCOUNT } from './server.js';

const PREFIX = 'upload:';
const BLOCK_BYTES = 4 * 1024 * 1024;
const MAX_CHECKPOINTS = 100;
/** The server keeps an idle upload for a day. */
const MAX_AGE_MS = 25 * 3600 * 1000;
const LOCK_TIMEOUT_MS = 5000;
const isSupported = Boolean(crypto.subtle && navigator.locks);

/** Returns the stored checkpoint of the upload at `url`, or null. */
export function read(url) {
  try {
    return JSON.parse(localStorage.getItem(PREFIX + url));
  } catch {
    return null;
  }
}

/** Stores a checkpoint, or removes it if `record` is null. */
export function write(url, record) {
  try {
    localStorage.removeItem(PREFIX + url);
    if (record) localStorage.setItem(PREFIX + url, JSON.stringify(record));
  } catch {
    // The storage is full or disabled. The upload then lasts only as long as the page.
  }
}

/** Returns the URLs of this account's uploads, newest first, and removes old checkpoints of any account. */
export function savedUrls() {
  let keys;
  try {
    keys = isSupported ? Object.keys(localStorage) : [];
  } catch {
    return [];
  }
  const urls = keys.filter((key) => key.startsWith(PREFIX)).map((key) => key.slice(PREFIX.length));
  const age = (url) => Date.now() - (read(url)?.savedAt ?? 0);
  urls.sort((a, b) => age(a) - age(b));
  for (const [index, url] of urls.entries()) {
    if (index >= MAX_CHECKPOINTS || age(url) > MAX_AGE_MS) write(url, null);
  }
  return urls.filter((url) => read(url)?.account === ACCOUNT);
}

/** Locks an upload. Resolves to the function that unlocks it, or to null if it is still in use after the timeout. */
export function lock(url) {
  return new Promise((resolve) => {
    const hold = () => new Promise((unlock) => resolve(unlock));
    navigator.locks.request(PREFIX + url, { signal: AbortSignal.timeout(LOCK_TIMEOUT_MS) }, hold).catch(() => resolve(null));
  });
}

async function sha256(...parts) {
  const digest = await crypto.subtle.digest('SHA-256', await new Blob(parts).arrayBuffer());
  return btoa(String.fromCharCode(...new Uint8Array(digest)));
}

/** Returns a digest of what the server fixes when it creates an upload. */
const identify = (url, job) => sha256(JSON.stringify([url, job.target, job.bytes, Boolean(job.overwrite)]));

/** The checkpoint of an upload that this page has locked. */
export class Checkpoint {
  /** How many bytes from the start of the file the digest covers. */
  bytes = 0;
  #digest = '';
  #id;
  #file;
  #unlock;

  /** Returns an empty checkpoint for the upload at `url`, or null if it cannot be locked. */
  static async open(url, job) {
    if (!isSupported) return null;
    const checkpoint = new Checkpoint();
    checkpoint.url = url;
    checkpoint.#file = job.file;
    checkpoint.#id = await identify(url, job);
    checkpoint.#unlock = await lock(url);
    return checkpoint.#unlock && checkpoint;
  }

  /** Returns the checkpoint of an earlier upload that the job's file continues, or null. `onCompare` precedes a long read. */
  static async find(job, signal, onCompare) {
    for (const url of savedUrls()) {
      if (read(url)?.id !== await identify(url, job)) continue;
      const checkpoint = await Checkpoint.open(url, job);
      if (!checkpoint) continue;
      let matches = false;
      try {
        onCompare();
        const saved = read(url);
        await checkpoint.#hashUpTo(saved?.bytes ?? 0, signal);
        matches = checkpoint.#digest === saved?.digest;
      } finally {
        if (!matches) checkpoint.release();
      }
      if (matches) return checkpoint;
    }
    return null;
  }

  async #hashUpTo(end, signal) {
    while (this.bytes < Math.min(end, this.#file.size)) {
      const block = this.#file.slice(this.bytes, this.bytes + BLOCK_BYTES);
      this.#digest = await sha256(this.#digest, block);
      this.bytes += block.size;
      signal.throwIfAborted();
    }
  }

  /** Records the file's bytes up to `end`. Must complete before any of them is sent. */
  async extend(end, signal) {
    await this.#hashUpTo(end, signal);
    write(this.url, { account: ACCOUNT, id: this.#id, bytes: this.bytes, digest: this.#digest, savedAt: Date.now() });
  }

  /** Lets another job continue the upload. */
  release() {
    this.#unlock();
  }

  /** Removes the checkpoint of an upload that has ended. */
  remove() {
    write(this.url, null);
    this.release();
  }
}
