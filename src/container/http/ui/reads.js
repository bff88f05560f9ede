// Reads of messages, and the viewer's credentials, which are kept only in memory.

/** @typedef {{encoding: 'text' | 'hex' | 'corrupt', content: string, truncated: boolean}} Body */
/** @typedef {{broker: string, queue: number, offset: number, stored_at: number}} Place */
/** @typedef {Place & {id: string, tag: string, keys: string, body: Body}} Excerpt */
/** @typedef {Place & {kind: string, topic: string}} Copy */
/** @typedef {{state: string, detail: string, until: ?number, copies: Copy[]}} Verdict */
/** @typedef {{id: string, detail: string, until: ?number}} Waiting */
/** @typedef {{is_success?: boolean, millis?: number, state?: string}} Outcome */
/** @typedef {Outcome & {time: ?number, group: string, type: string}} Report */

/**
 * @typedef {{
 *   access: {},
 *   list: {items: Excerpt[], has_older: boolean, waiting?: Waiting[], warnings: string[]},
 *   message: Excerpt & {
 *     offset_id: string, born_at: number, retries: number, original_topic: ?string, properties: Record<string, string>,
 *   },
 *   trace: {message: Verdict & {groups: Record<string, Verdict>}, records: Report[], warnings: string[]},
 * }} Results
 */

/** @typedef {{error: string, sign_in: boolean}} Failure */

const TIMEOUT_MS = 30_000;

let viewer = /** @type {?{name: string, header: string}} */ (null);

/**
 * The reads of the current view, by URL. Each read is audited, so the page's periodic updates must not repeat it.
 *
 * @type {Map<string, Promise<unknown>>}
 */
const reads = new Map();

export const forgetReads = () => reads.clear();
export const viewerName = () => viewer?.name;

/** @type {(name: string, secret: string) => void} */
export function signIn(name, secret) {
  viewer = { name, header: `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${name}:${secret}`)))}` };
}

export function signOut() {
  viewer = null;
}

/** @type {(url: URL) => Promise<unknown>} */
async function request(url) {
  try {
    const headers = new Headers(viewer ? { 'Broker-Authorization': viewer.header } : {});
    const response = await fetch(url, { headers, redirect: 'error', signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (response.headers.get('content-type') !== 'application/json') throw new Error(`HTTP status ${response.status}`);
    return await response.json();
  } catch (error) {
    return { error: `the read failed: ${error instanceof Error ? error.message : error}`, sign_in: false };
  }
}

/**
 * @template {keyof Results} Path
 * @param {Path} path
 * @param {Record<string, string>} [parameters]
 */
export function read(path, parameters = {}) {
  const url = new URL(`api/messages/${path}?${new URLSearchParams(parameters)}`, location.origin + location.pathname);
  if (!reads.has(url.href)) reads.set(url.href, request(url));
  return /** @type {Promise<Results[Path] | Failure>} */ (reads.get(url.href));
}
