// A client for the file API, and path functions.
//
// Paths are always stored percent-encoded, as in URLs, which preserves names that are not valid UTF-8.

export const API = '/api/files/v1';
export const TREE = `${API}/tree`;

/** The account that this page was rendered for, percent-encoded. */
export const ACCOUNT = document.body.dataset.account;
/** Sent with every request, so that the server rejects it if another account has since signed in with this browser. */
export const ACCOUNT_HEADER = ACCOUNT ? { 'Argosy-Account': ACCOUNT } : {};

/** A failed request. `status` is 0 for a network error. `code` is the code of the problem. */
export class ApiError extends Error {
  constructor(status, code, detail) {
    super(detail);
    this.status = status;
    this.code = code;
  }
}

/** Converts a problem details response (RFC 9457) into an `ApiError`. */
export function parseProblem(status, text) {
  let problem = {};
  try {
    problem = JSON.parse(text);
  } catch {
    // The response probably came from a proxy. Report just the status.
  }
  if (status === 401 && problem.code !== 'other-account') {
    return new ApiError(status, problem.code || '', 'Your session has ended. Reload the page to sign in again.');
  }
  const message = [problem.detail, problem.hint].filter(Boolean).join('; ').replace(/`([^`]*)`/g, '“$1”');
  return new ApiError(status, problem.code || '', toSentence(message || `The server returned an error (${status || 'unexpected response'}).`));
}

function toSentence(text) {
  const capitalized = text.charAt(0).toUpperCase() + text.slice(1);
  return /[.!?]$/.test(capitalized) ? capitalized : `${capitalized}.`;
}

/** Sends a request and returns the response. Throws an `ApiError` on a network error or an error status. */
export async function request(method, url, options = {}) {
  let response;
  try {
    const headers = { ...ACCOUNT_HEADER, ...options.headers };
    response = await fetch(url, { method, credentials: 'same-origin', cache: 'no-store', ...options, headers });
  } catch (error) {
    if (error.name === 'AbortError') throw error;
    throw new ApiError(0, 'unreachable', 'The server cannot be reached. Check your connection and try again.');
  }
  if (response.ok) return response;
  throw parseProblem(response.status, await response.text());
}

export function encodeName(name) {
  const wellFormed = name.toWellFormed ? name.toWellFormed() : name;
  return encodeURIComponent(wellFormed).replace(/[!'()*]/g, (char) => `%${char.charCodeAt(0).toString(16).toUpperCase()}`);
}

/** Percent-encodes a path that the user typed. The result has no trailing slash. */
export function encodePath(path) {
  return path.split('/').filter(Boolean).map((part) => `/${encodeName(part)}`).join('');
}

/** Decodes a path for display. A path that is not valid UTF-8 stays percent-encoded. */
export function decodePath(path) {
  try {
    return decodeURIComponent(path);
  } catch {
    return path;
  }
}

export const basename = (path) => path.slice(path.lastIndexOf('/') + 1);
export const dirname = (path) => path.slice(0, path.lastIndexOf('/'));

/** Returns the raw bytes of a path in Base64, for the `Upload-Metadata` header. */
export function pathToBase64(path) {
  const bytes = path.replace(/%([0-9A-F]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));
  return btoa(bytes);
}

/** The inverse of `pathToBase64`. */
export function base64ToPath(text) {
  return atob(text).replace(/[^\w/.~-]/g, (char) => `%${char.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`);
}

/** Returns the subfolders of `path` in name order. Only the first 30,000 entries are examined. */
export async function listFolders(path) {
  const folders = [];
  let next = `${TREE}${path}/?limit=10000`;
  for (let pages = 0; next && pages < 3; pages += 1) {
    const page = await (await request('GET', next)).json();
    for (const entry of page.entries) {
      if (entry.type === 'folder') folders.push(entry.href.slice(TREE.length).replace(/\/$/, ''));
    }
    next = page.next;
  }
  return folders;
}

/**
 * Returns `{ bytes, ageSeconds, isFolder }` for a path, where `ageSeconds` is the time since its last modification.
 * Returns null if the path does not exist or is a partial upload.
 */
export async function stat(path) {
  try {
    const response = await request('GET', `${TREE}${path}?stat`);
    const { size: bytes, modified, partial, type } = await response.json();
    const ageSeconds = (Date.parse(response.headers.get('Date')) - Date.parse(modified)) / 1000;
    return partial ? null : { bytes, ageSeconds, isFolder: type === 'folder' };
  } catch (error) {
    // An account may be allowed to write but not to stat. In that case the upload itself reports any conflict.
    if (error.status === 404 || error.status === 403) return null;
    throw error;
  }
}

export function formatSize(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];
  let power = 0;
  while (bytes >= 1024 ** (power + 1) && power + 1 < units.length) power += 1;
  const value = Math.floor(bytes * 10 / 1024 ** power) / 10;
  return `${power > 0 && value < 100 ? value.toFixed(1) : Math.floor(value)} ${units[power]}`;
}
