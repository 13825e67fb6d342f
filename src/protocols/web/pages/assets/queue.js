// The upload queue: concurrency, pausing, retries and name conflicts. `uploads.js` displays it.
//
// Large files use resumable uploads (tus), which continue on another node if one fails. Small files use a single PUT.

import { Checkpoint } from './checkpoints.js';
import { API, ACCOUNT_HEADER, ApiError, TREE, request, pathToBase64, encodeName, dirname, stat, basename, parseProblem, decodePath } from './server.js';

const MAX_CONCURRENT_UPLOADS = 3;
const RESUMABLE_THRESHOLD_BYTES = 8 * 1024 * 1024;
const CHUNK_BYTES = 16 * 1024 * 1024;
/** A large file is compared by samples of this size from its start, middle and end. */
const SAMPLE_BYTES = 1024 * 1024;
const MAX_ATTEMPTS = 20;
/** Attempts to delete a canceled upload, one per second. A rate limit can keep its last write busy for a long time. */
const MAX_TERMINATE_ATTEMPTS = 120;
const MAX_BACKOFF_SECONDS = 30;
/** Aborts a request that makes no progress, because a node that loses power does not close its connections. */
const STALL_TIMEOUT_MS = 30_000;
/** How long to wait for the response after the body is sent. The storage may still have a lot to write. */
const RESPONSE_TIMEOUT_MS = 180_000;
export const TUS_HEADER = { 'Tus-Resumable': '1.0.0' };

/** Returns whether a failure is temporary, such as a lost connection or an unavailable node. */
export const isRetryable = (error) => [0, 423, 429].includes(error.status) || error.status >= 500 && error.status !== 507;

/** Returns the encoded path at which a chosen file is stored. */
export const targetOf = (folder, relativePath) => folder + relativePath.split('/').map((part) => `/${encodeName(part)}`).join('');

/** What the user can do after a failure, by its code. Such uploads are not repeated automatically. */
const ADVICE = new Map([
  ['infected', 'It was not saved.'],
  ['not-scanned', 'It was not saved. Try again later.'],
]);

function failureMessage(error) {
  if (error.status === 413 && error.code !== 'limit') return 'This file exceeds the upload size limit.';
  return ADVICE.has(error.code) ? `${error.message} ${ADVICE.get(error.code)}` : error.message;
}

let tusSupported = null;
/**
 * Returns whether the server supports resumable uploads. A temporary failure is thrown and not cached, because falling
 * back to PUT would restart a large file after every interruption.
 */
async function supportsTus() {
  if (tusSupported !== null) return tusSupported;
  try {
    const response = await request('OPTIONS', `${API}/uploads`);
    tusSupported = response.headers.has('Tus-Resumable');
  } catch (error) {
    if ([0, 502, 503, 504].includes(error.status)) throw error;
    tusSupported = false;
  }
  return tusSupported;
}

/** Emits `change` on any update, `idle` when all jobs have finished, and `unauthorized` when the session has ended. */
export class Queue extends EventTarget {
  jobs = [];
  paused = false;
  #running = 0;
  #folders = new Map();
  /** The user's choice for all remaining conflicts: `replace`, `both` or `skip`. */
  #defaultChoice = null;
  #lastPrompt = Promise.resolve();
  /** Called when a job's target already exists. Resolves to `{ choice, applyToAll }`. */
  onConflict = async () => ({ choice: 'skip', applyToAll: false });
  /** Called with the URL of an earlier upload when a job continues it. */
  onContinue = () => {};

  /** Queues uploads. `relativePath` is relative to `folder`, and `file` is null for an empty folder. */
  add(folder, entries) {
    if (!this.isBusy) {
      this.clear();
      this.#defaultChoice = null;
      this.#folders.clear();
    }
    for (const { relativePath, file } of entries) {
      const target = targetOf(folder, relativePath);
      this.jobs.push({ folder, target, file, bytes: file?.size || 0, name: relativePath, state: 'queued', sent: 0, attempts: 0, message: '' });
    }
    this.#emitChange();
    this.#startJobs();
  }

  /** Drops the jobs of an idle queue. A failed upload continues if its file is chosen again. */
  clear() {
    for (const job of this.jobs) job.checkpoint?.release();
    this.jobs = [];
  }

  get isBusy() {
    return this.jobs.some((job) => ['queued', 'running', 'pausing', 'paused', 'conflict'].includes(job.state));
  }

  pause() {
    this.paused = true;
    for (const job of this.jobs) {
      if (job.state === 'running' || job.state === 'pausing') job.controller?.abort();
    }
    this.#emitChange();
  }

  resume() {
    this.paused = false;
    for (const job of this.jobs) {
      if (job.state === 'paused') job.state = 'queued';
    }
    this.#startJobs();
  }

  /** Queues a failed job again. */
  retry(job) {
    if (!this.jobs.includes(job)) return;
    Object.assign(job, { state: 'queued', attempts: 0, message: '' });
    this.#startJobs();
  }

  /** Cancels a job and deletes its resumable upload from the server. */
  cancel(job) {
    const { state } = job;
    job.state = 'skipped';
    job.message = 'Canceled';
    job.controller?.abort();
    if (job.url) terminate(job.url);
    job.checkpoint?.remove();
    if (state !== 'running') this.#emitChange();
    this.#onJobEnd();
  }

  #emitChange() {
    this.dispatchEvent(new Event('change'));
  }

  #onJobEnd() {
    const idle = !this.isBusy;
    // Clear the pause once no jobs remain, so that the next upload starts immediately.
    if (idle) this.paused = false;
    this.#emitChange();
    if (idle) this.dispatchEvent(new Event('idle'));
  }

  #startJobs() {
    while (!this.paused && this.#running < MAX_CONCURRENT_UPLOADS) {
      const job = this.jobs.find((candidate) => candidate.state === 'queued' && !this.#isTargetBusy(candidate));
      if (!job) break;
      this.#running += 1;
      job.state = 'running';
      this.#run(job).finally(() => {
        if (!job.url || job.state === 'skipped') job.checkpoint?.remove();
        this.#running -= 1;
        this.#onJobEnd();
        this.#startJobs();
      });
    }
    this.#emitChange();
  }

  /**
   * Returns whether another active job has the same target, as can happen with files from different local folders. The
   * second job has to wait, so that it sees the first job's file as a conflict and not as its own upload.
   */
  #isTargetBusy(job) {
    return this.jobs.some((other) => other !== job && other.target === job.target && ['running', 'conflict'].includes(other.state));
  }

  async #run(job) {
    job.startedAt ??= performance.now();
    for (;;) {
      job.controller = new AbortController();
      try {
        await this.#attempt(job);
        if (job.state === 'running') Object.assign(job, { state: 'done', sent: job.bytes, message: '' });
        return;
      } catch (error) {
        if (job.state === 'skipped') return;
        if (this.paused || error.name === 'AbortError') {
          // The user may have resumed before the aborted request finished.
          job.state = this.paused ? 'paused' : 'queued';
          return;
        }
        if (error.status === 401) {
          job.state = 'paused';
          this.paused = true;
          this.dispatchEvent(new Event('unauthorized'));
          return;
        }
        job.attempts += 1;
        job.interrupted = true;
        if (!isRetryable(error) || ADVICE.has(error.code) || job.attempts >= MAX_ATTEMPTS) {
          Object.assign(job, { state: 'failed', message: failureMessage(error) });
          return;
        }
        await this.#backOff(job, error);
        if (job.state !== 'running') return;
        if (this.paused) {
          job.state = 'paused';
          return;
        }
      }
    }
  }

  /** Waits with exponential backoff, plus jitter so that clients do not all retry together. */
  async #backOff(job, error) {
    const seconds = Math.min(MAX_BACKOFF_SECONDS, 2 ** (job.attempts - 1)) * (0.7 + Math.random() * 0.6);
    job.message = error.status === 0 ? 'Connection lost. Retrying…' : 'Server busy. Retrying…';
    this.#emitChange();
    await new Promise((resolve) => {
      const timer = setTimeout(resolve, seconds * 1000);
      job.controller.signal.addEventListener('abort', () => (clearTimeout(timer), resolve()));
      window.addEventListener('online', resolve, { once: true });
    });
    job.message = '';
  }

  async #attempt(job) {
    const isNewFolder = await this.#createFolders(job);
    if (!job.file) return;
    const skipCheck = isNewFolder || job.overwrite || job.keepBoth || job.url;
    if (!skipCheck && await this.#handleExisting(job, await stat(job.target))) return;
    if (job.keepBoth) Object.assign(job, { target: await findFreeName(job.target), keepBoth: false });
    try {
      if (job.bytes > RESUMABLE_THRESHOLD_BYTES && await supportsTus()) await this.#uploadResumable(job);
      else await this.#uploadSingle(job);
    } catch (error) {
      if (error.status !== 412 && (error.code !== 'exists' || job.url)) throw error;
      // The target exists after all. Another client created it after the check, the account cannot see it, or this
      // upload succeeded and only its last response was lost.
      job.overwrite = false;
      if (await this.#handleExisting(job, await stat(job.target) || {})) return;
      await this.#attempt(job);
    }
  }

  /** Handles an `existing` file at the job's target, if any. Returns true if there is nothing left to upload. */
  async #handleExisting(job, existing) {
    if (!existing) return false;
    // After an interruption, a file modified since the job started may be this job's own. It is either complete, if
    // only the response was lost, or the empty placeholder with which a failed node reserved the name. Browsers also
    // resend requests silently, so `job.sent` is checked as well.
    const maybeOurs = (job.interrupted || job.sent > 0) && existing.ageSeconds <= (performance.now() - job.startedAt) / 1000 + 2;
    if (maybeOurs && existing.bytes === job.bytes && await contentMatches(job)) return true;
    if (maybeOurs && existing.bytes === 0) {
      job.overwrite = true;
      return false;
    }
    await this.#resolveConflict(job);
    return job.state !== 'running';
  }

  /** Creates the folders in a job's path. Returns whether the innermost one is new and so cannot contain a conflict. */
  async #createFolders(job) {
    const innermost = job.file ? dirname(job.target) : job.target;
    let path = job.folder;
    let created = false;
    for (const part of innermost.slice(job.folder.length).split('/').filter(Boolean)) {
      path = `${path}/${part}`;
      if (!this.#folders.has(path)) this.#folders.set(path, this.#createFolder(path));
      created = await this.#folders.get(path);
    }
    return created;
  }

  async #createFolder(path) {
    try {
      await request('POST', `${TREE}${path}?mkdir`);
      return true;
    } catch (error) {
      if (error.code === 'exists') return false;
      this.#folders.delete(path);
      throw error;
    }
  }

  /** Resolves a name conflict with the default choice, or else prompts the user. Prompts are shown one at a time. */
  async #resolveConflict(job) {
    job.state = 'conflict';
    this.#emitChange();
    const prompt = this.#lastPrompt.then(async () => {
      if (this.#defaultChoice) return this.#defaultChoice;
      const { choice, applyToAll } = await this.onConflict(job);
      if (applyToAll) this.#defaultChoice = choice;
      return choice;
    });
    this.#lastPrompt = prompt.catch(() => {});
    const choice = await prompt;
    if (job.state !== 'conflict') return;
    if (choice === 'skip') {
      Object.assign(job, { state: 'skipped', message: 'Skipped' });
      return;
    }
    // Only record the choice here. If the search for a free name fails, the retry then does not prompt again.
    if (choice === 'both') job.keepBoth = true;
    else job.overwrite = true;
    job.state = 'running';
    this.#emitChange();
  }

  async #uploadSingle(job) {
    const headers = job.overwrite ? {} : { 'If-None-Match': '*' };
    job.sent = 0;
    await send('PUT', TREE + job.target, headers, job.file, job.controller.signal, (sent) => this.#onProgress(job, sent));
  }

  async #uploadResumable(job) {
    const { signal } = job.controller;
    if (!job.url && !job.checkpoint) await this.#findEarlierUpload(job, signal);
    if (job.url) await this.#fetchOffset(job, signal);
    if (!job.url) await this.#createUpload(job, signal);
    while (job.sent < job.bytes) {
      const offset = job.sent;
      const headers = { ...TUS_HEADER, 'Upload-Offset': offset, 'Content-Type': 'application/offset+octet-stream' };
      const chunk = job.file.slice(offset, offset + CHUNK_BYTES);
      await job.checkpoint?.extend(offset + chunk.size, signal);
      try {
        const getHeader = await send('PATCH', job.url, headers, chunk, signal, (sent) => this.#onProgress(job, offset + sent));
        job.sent = Number(getHeader('Upload-Offset') ?? offset + chunk.size);
      } catch (error) {
        // Keep the displayed progress until the server reports its offset.
        if (error.status === 409) await this.#fetchOffset(job, signal);
        else if (error.status === 404 || error.status === 410) Object.assign(job, { url: null, sent: 0 });
        if (error.status !== 409 || !job.url) throw error.status === 404 || error.status === 410 ? new ApiError(0, '', error.message) : error;
      }
    }
    job.url = null;
  }

  async #findEarlierUpload(job, signal) {
    job.checkpoint = await Checkpoint.find(job, signal, () => {
      job.message = 'Comparing with the unfinished upload…';
      this.#emitChange();
    }).finally(() => {
      if (job.state === 'running') job.message = '';
    });
    if (!job.checkpoint) return;
    job.url = job.checkpoint.url;
    this.onContinue(job.url);
  }

  async #createUpload(job, signal) {
    job.checkpoint?.remove();
    const metadata = [`path ${pathToBase64(job.target)}`, `filename ${pathToBase64(basename(job.target))}`];
    if (job.overwrite) metadata.push('overwrite');
    const headers = { ...TUS_HEADER, 'Upload-Length': job.bytes, 'Upload-Metadata': metadata.join(',') };
    const response = await request('POST', `${API}/uploads`, { headers, signal });
    // Drop the host, so that requests go to whichever node currently serves this page's origin.
    const url = new URL(response.headers.get('Location'), location.href);
    job.url = url.pathname + url.search;
    job.sent = 0;
    job.checkpoint = await Checkpoint.open(job.url, job);
  }

  /** Updates `job.sent` with the server's offset. */
  async #fetchOffset(job, signal) {
    try {
      const response = await request('HEAD', job.url, { headers: TUS_HEADER, signal });
      job.sent = Number(response.headers.get('Upload-Offset'));
      // A browser that crashes can lose its last checkpoint. The server then has bytes that were not compared.
      if (job.checkpoint && job.sent > job.checkpoint.bytes) {
        terminate(job.url);
        Object.assign(job, { url: null, sent: 0 });
      }
    } catch (error) {
      if (![404, 409, 410].includes(error.status)) throw error;
      // 409: the upload is complete, but another file now has its name. Without `overwrite`, it cannot be published.
      const nameTaken = error.status === 409;
      if (nameTaken) terminate(job.url);
      Object.assign(job, { url: null, sent: 0 });
      if (nameTaken) throw new ApiError(409, 'exists', 'Another item with this name was created during the upload.');
    }
  }

  #onProgress(job, sent) {
    if (sent > job.sent) job.attempts = 0;
    job.sent = sent;
    this.#emitChange();
  }
}

/** Returns whether the job's target matches the local file, sampling large files. Returns false if it is unreadable. */
async function contentMatches({ file, target, controller }) {
  const bytes = file.size > RESUMABLE_THRESHOLD_BYTES ? SAMPLE_BYTES : file.size;
  const offsets = file.size ? new Set([0, Math.floor((file.size - bytes) / 2), file.size - bytes]) : [];
  try {
    for (const offset of offsets) {
      const headers = { Range: `bytes=${offset}-${offset + bytes - 1}` };
      const response = await request('GET', TREE + target, { headers, signal: controller.signal });
      const remote = new Uint8Array(await response.arrayBuffer());
      const local = new Uint8Array(await file.slice(offset, offset + bytes).arrayBuffer());
      if (remote.length !== local.length || local.some((byte, index) => byte !== remote[index])) return false;
    }
    return true;
  } catch (error) {
    if (error.status === 403 || error.status === 404) return false;
    throw error;
  }
}

/** Deletes a resumable upload, and returns whether it is gone. Retries while the server is still writing the last chunk or cannot be reached. */
export async function terminate(url) {
  for (let attempt = 0; attempt < MAX_TERMINATE_ATTEMPTS; attempt += 1) {
    const response = await fetch(url, { method: 'DELETE', headers: { ...ACCOUNT_HEADER, ...TUS_HEADER } }).catch(() => null);
    if (response && !isRetryable(response)) return response.ok || response.status === 404;
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
  return false;
}

/** Returns an unused path in the same folder as `target`, such as `a (2).txt`. */
async function findFreeName(target) {
  const name = basename(target);
  const dot = name.lastIndexOf('.');
  const [stem, extension] = dot > 0 ? [name.slice(0, dot), name.slice(dot)] : [name, ''];
  for (let number = 2; number < 1000; number += 1) {
    const path = `${dirname(target)}/${stem}%20%28${number}%29${extension}`;
    if (!await stat(path)) return path;
  }
  throw new ApiError(409, 'exists', `There are too many copies of “${decodePath(name)}”.`);
}

/** Sends a body and reports upload progress, which `fetch` cannot do. Resolves to a getter for response headers. */
function send(method, url, headers, body, signal, onProgress) {
  return new Promise((resolve, reject) => {
    const xhr = new XMLHttpRequest();
    xhr.open(method, url);
    for (const [name, value] of Object.entries({ ...ACCOUNT_HEADER, ...headers })) xhr.setRequestHeader(name, value);
    let timer;
    const resetTimer = (timeout) => {
      clearTimeout(timer);
      timer = setTimeout(() => {
        reject(new ApiError(0, 'unreachable', 'The connection timed out.'));
        xhr.abort();
      }, timeout);
    };
    resetTimer(STALL_TIMEOUT_MS);
    xhr.upload.onprogress = (event) => {
      resetTimer(STALL_TIMEOUT_MS);
      onProgress(event.loaded);
    };
    xhr.upload.onload = () => resetTimer(RESPONSE_TIMEOUT_MS);
    xhr.onloadend = () => clearTimeout(timer);
    xhr.onload = () => {
      if (xhr.status >= 200 && xhr.status < 300) resolve((name) => xhr.getResponseHeader(name));
      else reject(parseProblem(xhr.status, xhr.responseText));
    };
    xhr.onerror = () => reject(new ApiError(0, 'unreachable', 'The connection was lost.'));
    xhr.onabort = () => reject(new DOMException('Stopped', 'AbortError'));
    if (signal.aborted) return reject(new DOMException('Stopped', 'AbortError'));
    signal.addEventListener('abort', () => xhr.abort(), { once: true });
    xhr.send(body);
  });
}
