// Uploads on their way: several at once, paused, gone on with, tried again. What is shown of them is left to `uploads`.
//
// A large file goes in steps that any node takes: when one dies, the next request finds another, which says how much it
// has. A small file goes whole.

import { API, OURS, Refused, TREE, ask, bytesOf, encodeName, folderOf, look, nameOf, problem, shown } from './server.js';

const AT_ONCE = 3;
const IN_STEPS_BYTES = 8 * 1024 * 1024;
const STEP_BYTES = 16 * 1024 * 1024;
/** Of a file that goes in steps so much is compared at its beginning, in its middle and at its end. */
const COMPARED_BYTES = 1024 * 1024;
const TRIES_MAX = 20;
/** How often the server is asked to forget an upload, once a second: a low rate holds up what came last. */
const ENDING_TRIES = 120;
const PAUSE_SECONDS_MAX = 30;
/** A connection that moves nothing for so long is given up: a node that lost its power says no goodbye. */
const STALLED_MS = 30_000;
/** How long the answer may take when all is sent: the storage may have much to write. */
const ANSWER_MS = 180_000;
const TUS = { 'Tus-Resumable': '1.0.0' };

/** The connection, or the node, broke: the same again may go well. */
const mayGoWell = (error) => [0, 423, 429].includes(error.status) || error.status >= 500 && error.status !== 507;

let steps = null;
/** Whether the server takes uploads in steps. Who does not hear of it now asks again: a large file that goes whole would
 *  begin anew with each break. */
async function inSteps() {
  if (steps !== null) return steps;
  try {
    const answer = await ask('OPTIONS', `${API}/uploads`);
    steps = answer.headers.has('Tus-Resumable');
  } catch (error) {
    if ([0, 502, 503, 504].includes(error.status)) throw error;
    steps = false;
  }
  return steps;
}

export class Queue extends EventTarget {
  jobs = [];
  paused = false;
  #running = 0;
  #folders = new Map();
  /** What was said for all that meets something of its name: `replace`, `both`, `skip`. */
  #always = null;
  #asking = Promise.resolve();
  /** Asks what to do with a job that meets something of its name; gives `{ how, always }`. */
  whatThen = async () => ({ how: 'skip', always: false });

  /** Takes files: `within` is their path below `folder`, with slashes. */
  add(folder, found) {
    if (!this.isBusy) {
      this.jobs = [];
      this.#always = null;
      this.#folders.clear();
    }
    for (const { within, file } of found) {
      const target = folder + within.split('/').map((part) => `/${encodeName(part)}`).join('');
      this.jobs.push({ folder, target, file, bytes: file?.size || 0, name: within, state: 'waits', sent: 0, tries: 0, says: '' });
    }
    this.#changed();
    this.#fill();
  }

  get isBusy() {
    return this.jobs.some((job) => ['waits', 'runs', 'pausing', 'paused', 'asks'].includes(job.state));
  }

  pause() {
    this.paused = true;
    for (const job of this.jobs) {
      if (job.state === 'runs' || job.state === 'pausing') job.stop?.abort();
    }
    this.#changed();
  }

  resume() {
    this.paused = false;
    for (const job of this.jobs) {
      if (job.state === 'paused') job.state = 'waits';
    }
    this.#fill();
  }

  /** Tries a job that failed again. */
  again(job) {
    Object.assign(job, { state: 'waits', tries: 0, says: '' });
    this.#fill();
  }

  /** Gives a job up. */
  drop(job) {
    const { state } = job;
    job.state = 'skipped';
    job.says = 'Cancelled';
    job.stop?.abort();
    if (job.url) end(job.url);
    if (state !== 'runs') this.#changed();
    this.#ended();
  }

  #changed() {
    this.dispatchEvent(new Event('changed'));
  }

  #ended() {
    const over = !this.isBusy;
    // A pause ends with what was paused: what comes next goes at once.
    if (over) this.paused = false;
    this.#changed();
    if (over) this.dispatchEvent(new Event('ended'));
  }

  #fill() {
    while (!this.paused && this.#running < AT_ONCE) {
      const job = this.jobs.find((one) => one.state === 'waits' && !this.#follows(one));
      if (!job) break;
      this.#running += 1;
      job.state = 'runs';
      this.#run(job).finally(() => {
        this.#running -= 1;
        this.#ended();
        this.#fill();
      });
    }
    this.#changed();
  }

  /** Whether another job is on its way to the same name, as files out of several folders can be: who comes second must
   *  meet what the first has made, and not take it for its own. */
  #follows(job) {
    return this.jobs.some((one) => one !== job && one.target === job.target && ['runs', 'asks'].includes(one.state));
  }

  async #run(job) {
    job.begun ??= performance.now();
    for (;;) {
      job.stop = new AbortController();
      try {
        await this.#once(job);
        if (job.state === 'runs') Object.assign(job, { state: 'done', sent: job.bytes, says: '' });
        return;
      } catch (error) {
        if (job.state === 'skipped') return;
        if (this.paused || error.name === 'AbortError') {
          // Who goes on at once may have done so before this came to its end.
          job.state = this.paused ? 'paused' : 'waits';
          return;
        }
        if (error.status === 401) {
          job.state = 'paused';
          this.paused = true;
          this.dispatchEvent(new Event('over'));
          return;
        }
        job.tries += 1;
        job.broke = true;
        if (!mayGoWell(error) || job.tries >= TRIES_MAX) {
          const tooLarge = error.status === 413 && 'The file is larger than this server takes.';
          Object.assign(job, { state: 'failed', says: tooLarge || error.message });
          return;
        }
        await this.#wait(job, error);
        if (job.state !== 'runs') return;
        if (this.paused) {
          job.state = 'paused';
          return;
        }
      }
    }
  }

  /** A growing pause, unlike those of others, so that not all come back at once. */
  async #wait(job, error) {
    const seconds = Math.min(PAUSE_SECONDS_MAX, 2 ** (job.tries - 1)) * (0.7 + Math.random() * 0.6);
    job.says = error.status === 0 ? 'The connection broke; trying again' : 'The server is busy; trying again';
    this.#changed();
    await new Promise((resolve) => {
      const timer = setTimeout(resolve, seconds * 1000);
      job.stop.signal.addEventListener('abort', () => (clearTimeout(timer), resolve()));
      window.addEventListener('online', resolve, { once: true });
    });
    job.says = '';
  }

  async #once(job) {
    const made = await this.#makeFolders(job);
    if (!job.file) return;
    const isDecided = made || job.replaces || job.beside || job.url;
    if (!isDecided && await this.#stands(job, await look(job.target))) return;
    if (job.beside) Object.assign(job, { target: await another(job.target), beside: false });
    try {
      if (job.bytes > IN_STEPS_BYTES && await inSteps()) await this.#inSteps(job);
      else await this.#whole(job);
    } catch (error) {
      if (error.status !== 412 && (error.word !== 'exists' || job.url)) throw error;
      // Somebody else was faster than our look, or what is there is not ours to see; or it is our own, whole, and only
      // the last answer was lost.
      job.replaces = false;
      if (await this.#stands(job, await look(job.target) || {})) return;
      await this.#once(job);
    }
  }

  /** Whether the job need not go on: for what is there, or for what the person says to it. */
  async #stands(job, there) {
    if (!there) return false;
    // After a break what came while we sent it may be our own: all of it, where only the answer was lost; or the empty
    // file by which the node that was lost holds the name. Browsers send again by themselves too, and say nothing of it.
    const ours = (job.broke || job.sent > 0) && there.seconds <= (performance.now() - job.begun) / 1000 + 2;
    if (ours && there.bytes === job.bytes && await isSame(job)) return true;
    if (ours && there.bytes === 0) {
      job.replaces = true;
      return false;
    }
    await this.#met(job);
    return job.state !== 'runs';
  }

  /** Makes the folders that a job's path goes through; whether its own is new, and so holds nothing. */
  async #makeFolders(job) {
    const last = job.file ? folderOf(job.target) : job.target;
    let path = job.folder;
    let made = false;
    for (const part of last.slice(job.folder.length).split('/').filter(Boolean)) {
      path = `${path}/${part}`;
      if (!this.#folders.has(path)) this.#folders.set(path, this.#makeFolder(path));
      made = await this.#folders.get(path);
    }
    return made;
  }

  async #makeFolder(path) {
    try {
      await ask('POST', `${TREE}${path}?mkdir`);
      return true;
    } catch (error) {
      if (error.word === 'exists') return false;
      this.#folders.delete(path);
      throw error;
    }
  }

  /** Something has the name: one question after another, or what was said for all. */
  async #met(job) {
    job.state = 'asks';
    this.#changed();
    const asked = this.#asking.then(async () => {
      if (this.#always) return this.#always;
      const { how, always } = await this.whatThen(job);
      if (always) this.#always = how;
      return how;
    });
    this.#asking = asked.catch(() => {});
    const how = await asked;
    if (job.state !== 'asks') return;
    if (how === 'skip') {
      Object.assign(job, { state: 'skipped', says: 'Left as it was' });
      return;
    }
    // A free name is looked for later: the connection may break then, and nobody is asked twice.
    if (how === 'both') job.beside = true;
    else job.replaces = true;
    job.state = 'runs';
    this.#changed();
  }

  async #whole(job) {
    const headers = job.replaces ? {} : { 'If-None-Match': '*' };
    job.sent = 0;
    await send('PUT', TREE + job.target, headers, job.file, job.stop.signal, (sent) => this.#moved(job, sent));
  }

  async #inSteps(job) {
    const { signal } = job.stop;
    if (job.url) await this.#where(job, signal);
    if (!job.url) await this.#begin(job, signal);
    while (job.sent < job.bytes) {
      const from = job.sent;
      const headers = { ...TUS, 'Upload-Offset': from, 'Content-Type': 'application/offset+octet-stream' };
      const piece = job.file.slice(from, from + STEP_BYTES);
      try {
        const answer = await send('PATCH', job.url, headers, piece, signal, (sent) => this.#moved(job, from + sent));
        job.sent = Number(answer('Upload-Offset') ?? from + piece.size);
      } catch (error) {
        // What is shown stays until the server says how much it has.
        if (error.status === 409) await this.#where(job, signal);
        else if (error.status === 404 || error.status === 410) Object.assign(job, { url: null, sent: 0 });
        if (error.status !== 409 || !job.url) throw error.status === 404 || error.status === 410 ? new Refused(0, '', error.message) : error;
      }
    }
    job.url = null;
  }

  async #begin(job, signal) {
    const metadata = [`path ${bytesOf(job.target)}`, `filename ${bytesOf(nameOf(job.target))}`];
    if (job.replaces) metadata.push('overwrite');
    const headers = { ...TUS, 'Upload-Length': job.bytes, 'Upload-Metadata': metadata.join(',') };
    const answer = await ask('POST', `${API}/uploads`, { headers, signal });
    // The place is asked at whatever node the name of this page leads to.
    const place = new URL(answer.headers.get('Location'), location.href);
    job.url = place.pathname + place.search;
    job.sent = 0;
  }

  /** Asks how much the server has. */
  async #where(job, signal) {
    try {
      const answer = await ask('HEAD', job.url, { headers: TUS, signal });
      job.sent = Number(answer.headers.get('Upload-Offset'));
    } catch (error) {
      if (![404, 409, 410].includes(error.status)) throw error;
      // All of it is there, and somebody else has its name by now: it was begun for a free one and cannot end.
      const taken = error.status === 409;
      if (taken) end(job.url);
      Object.assign(job, { url: null, sent: 0 });
      if (taken) throw new Refused(409, 'exists', 'Something else has this name by now.');
    }
  }

  #moved(job, sent) {
    if (sent > job.sent) job.tries = 0;
    job.sent = sent;
    this.#changed();
  }
}

/** Whether what has a job's name holds what it sends, as far as it is compared. Who may not read it cannot know. */
async function isSame({ file, target, stop }) {
  const bytes = file.size > IN_STEPS_BYTES ? COMPARED_BYTES : file.size;
  const places = file.size ? new Set([0, Math.floor((file.size - bytes) / 2), file.size - bytes]) : [];
  try {
    for (const from of places) {
      const headers = { Range: `bytes=${from}-${from + bytes - 1}` };
      const answer = await ask('GET', TREE + target, { headers, signal: stop.signal });
      const there = new Uint8Array(await answer.arrayBuffer());
      const own = new Uint8Array(await file.slice(from, from + bytes).arrayBuffer());
      if (there.length !== own.length || own.some((byte, at) => byte !== there[at])) return false;
    }
    return true;
  } catch (error) {
    if (error.status === 403 || error.status === 404) return false;
    throw error;
  }
}

/** Has the server forget an upload: it may still be writing what came last, or the connection may have to come back. */
async function end(url) {
  for (let tries = 0; tries < ENDING_TRIES; tries += 1) {
    const answer = await fetch(url, { method: 'DELETE', headers: { ...OURS, ...TUS } }).catch(() => null);
    if (answer && !mayGoWell(answer)) return;
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

/** A name beside it that nothing has. */
async function another(target) {
  const name = nameOf(target);
  const dot = name.lastIndexOf('.');
  const [stem, ending] = dot > 0 ? [name.slice(0, dot), name.slice(dot)] : [name, ''];
  for (let number = 2; number < 1000; number += 1) {
    const path = `${folderOf(target)}/${stem}%20%28${number}%29${ending}`;
    if (!await look(path)) return path;
  }
  throw new Refused(409, 'exists', `Too many files are called like “${shown(name)}”.`);
}

/** Sends a body and tells how much of it went; `fetch` does not. Gives a way to read the answer's headers. */
function send(method, url, headers, body, signal, moved) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open(method, url);
    for (const [name, value] of Object.entries({ ...OURS, ...headers })) request.setRequestHeader(name, value);
    let stalled;
    const watch = (patience) => {
      clearTimeout(stalled);
      stalled = setTimeout(() => {
        reject(new Refused(0, 'unreachable', 'The connection stands still.'));
        request.abort();
      }, patience);
    };
    watch(STALLED_MS);
    request.upload.onprogress = (event) => {
      watch(STALLED_MS);
      moved(event.loaded);
    };
    request.upload.onload = () => watch(ANSWER_MS);
    request.onloadend = () => clearTimeout(stalled);
    request.onload = () => {
      if (request.status >= 200 && request.status < 300) resolve((name) => request.getResponseHeader(name));
      else reject(problem(request.status, request.responseText));
    };
    request.onerror = () => reject(new Refused(0, 'unreachable', 'The connection broke.'));
    request.onabort = () => reject(new DOMException('Stopped', 'AbortError'));
    if (signal.aborted) return reject(new DOMException('Stopped', 'AbortError'));
    signal.addEventListener('abort', () => request.abort(), { once: true });
    request.send(body);
  });
}
