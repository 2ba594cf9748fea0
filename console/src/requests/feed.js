// Load and follow the newest requests that match a filter. The feed keeps a bounded number of them.

import { ApiError, get } from "../api.js";
import { poll } from "../ui/poll.js";

const PAGE_SIZE = 200;
const REQUESTS_MAX = 1000;
const GAPS_MAX = 10;

/**
 * @typedef {object} RequestLine
 * @property {string} timeMs
 * @property {string} id
 * @property {string} namespace
 * @property {string} workload
 * @property {string} route
 * @property {string} method
 * @property {string} path
 * @property {number} status
 * @property {number} durationMs
 * @property {number} heldMs
 * @property {string} taskId
 * @property {string} cause
 * @property {string} client
 * @property {string} nodeId
 *
 * @typedef {Record<"kind" | "message" | "nodeId" | "route" | "firstMs" | "lastMs" | "reason", string>} Omission
 * @typedef {{requests: RequestLine[], omissions: Omission[], nextCursor: string, olderCursor: string, hasMore: boolean}} Page
 * @typedef {Record<string, string | number | boolean | string[] | undefined>} Parameters
 */

export class RequestFeed {
  /** The newest comes first. @type {RequestLine[]} */
  requests = [];
  /** @type {Map<string, Omission>} */
  omissions = new Map();
  hasMoreGaps = false;
  /** @type {Error | null} */
  error = null;
  isLoaded = false;
  isFollowing = false;
  /** The parameters that select the requests before the oldest in the feed. @type {Parameters | null} */
  #older = null;
  #nextCursor = "";
  #lifetime = new AbortController();
  #filter;
  #onChange;
  #poller;

  /** @param {Parameters} filter @param {boolean} follow @param {() => void} onChange */
  constructor(filter, follow, onChange) {
    this.#filter = filter;
    this.#onChange = onChange;
    this.isFollowing = follow;
    this.#poller = poll((/** @type {AbortSignal} */ signal) => this.#readNewest(signal), {
      onData: (/** @type {{page: Page, isTail: boolean}} */ { page, isTail }) => this.#addNewest(page, isTail),
      onError: (/** @type {Error} */ error) => this.#fail(error),
    });
  }

  get hasOlder() { return Boolean(this.#older); }

  get isFull() { return this.requests.length >= REQUESTS_MAX; }

  stopFollowing() {
    this.isFollowing = false;
    if (this.isLoaded) this.#poller.end();
  }

  end() {
    this.#poller.end();
    this.#lifetime.abort();
  }

  /** Add a page of older requests. This stops following, which would remove them again. */
  async loadOlder() {
    this.stopFollowing();
    const older = this.#older;
    if (!older) return;
    try {
      const page = await this.#read(older, this.#lifetime.signal);
      if (older !== this.#older) return;
      this.#older = page.olderCursor ? { ...older, cursor: page.olderCursor } : null;
      this.#merge(page, REQUESTS_MAX);
    } catch (error) {
      if (!this.#lifetime.signal.aborted) this.#fail(/** @type {Error} */ (error));
    }
  }

  /** @param {Parameters} position @param {AbortSignal} signal @returns {Promise<Page>} */
  #read(position, signal) {
    // The log is on the agents, so it is available without a quorum.
    const parameters = { ...this.#filter, limit: PAGE_SIZE, consistency: "CONSISTENCY_STALE", ...position };
    return get("/v1/requests", parameters, { signal });
  }

  /** If more than a page has arrived, start again at the end instead of falling behind. @param {AbortSignal} signal */
  async #readNewest(signal) {
    const page = this.#nextCursor && await this.#read({ cursor: this.#nextCursor }, signal);
    if (page && !page.hasMore) return { page, isTail: false };
    return { page: await this.#read({ tail: true }, signal), isTail: true };
  }

  /** @param {Page} page @param {boolean} isTail */
  #addNewest(page, isTail) {
    if (isTail) {
      this.requests = [];
      this.#older = page.olderCursor ? { cursor: page.olderCursor } : null;
    }
    // A gap is permanent. The other omissions are repeated for as long as they apply.
    for (const [key, { kind }] of this.omissions) if (kind !== "gap") this.omissions.delete(key);
    this.#nextCursor = page.nextCursor;
    this.isLoaded = true;
    if (!this.isFollowing) this.#poller.end();
    this.#merge(page, PAGE_SIZE);
  }

  /** @param {Page} page @param {number} limit */
  #merge(page, limit) {
    const known = new Set(this.requests.map(({ id }) => id));
    const added = page.requests.filter(({ id }) => !id || !known.has(id)).reverse();
    const merged = [...added, ...this.requests].sort((a, b) => Number(b.timeMs) - Number(a.timeMs));
    this.requests = merged.slice(0, limit);
    if (merged.length > limit) this.#older = { tail: true, untilMs: Number(merged[limit].timeMs) + 1 };
    page.omissions.forEach((omission) => this.#addOmission(omission));
    this.error = null;
    this.#onChange();
  }

  /** @param {Omission} omission */
  #addOmission(omission) {
    const { kind, nodeId, route, reason, firstMs } = omission;
    this.omissions.set([kind, nodeId, route, reason, firstMs].join(" "), omission);
    const gaps = [...this.omissions].filter(([, other]) => other.kind === "gap");
    if (gaps.length <= GAPS_MAX) return;
    this.omissions.delete(gaps[0][0]);
    this.hasMoreGaps = true;
  }

  /** @param {Error} error */
  #fail(error) {
    this.error = error;
    const { retryable, status } = /** @type {ApiError} */ (error);
    if (error instanceof ApiError && !retryable && status < 500) {
      this.isFollowing = false;
      this.#poller.end();
    }
    this.#onChange();
  }
}
