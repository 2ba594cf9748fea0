// JSON client for the HTTP API of the server that served this page. Error responses are thrown as `ApiError`, and a
// missing response as `NoResponseError`. This module also manages the access token and generates idempotency keys.

import { adaptHint, adaptMessage } from "./messages.js";

const TOKEN = "cloudless-token";
export const PAGE = 2000;
// The coordinator's timeout for a request without a Request-Timeout header.
const DEFAULT_TIMEOUT_S = 10;
// How much longer the page waits. The feed detects a failed coordinator earlier, so this only limits a slow one.
const RESPONSE_MARGIN_S = 50;
const GATEWAY_STATUSES = new Set([502, 503, 504]);
const TIMED_OUT = "no coordinator responded in time";
const READ_ONLY_HEADER = "Cloudless-Read-Only";
const UNAUTHENTICATED = 401;
const RECHECK_MIN_MS = 1000;
const RECHECK_MAX_MS = 60_000;
let failover = new AbortController();
// After a response with the status 401, this is {check, recheckAtMs, delayMs}. See `requireIdentity`.
let refusal = null;

export class ApiError extends Error {
  constructor(problem, status) {
    super(adaptMessage(problem.detail || problem.title || `status ${status}`));
    this.status = status;
    this.code = problem.code || "";
    this.reasonCode = problem.reasonCode || "";
    this.hint = adaptHint(problem.hint);
    this.problems = problem.problems || [];
    this.retryable = Boolean(problem.retryable);
  }
}

// A request has received no response. `isRead` is set if the request cannot have changed anything.
export class NoResponseError extends Error {
  isRead = false;
}

// Return the error to throw for a failed transfer, instead of the browser's own error.
export function toTransferError(error, signal) {
  if (error.name === "TimeoutError") return new NoResponseError(TIMED_OUT);
  if (signal?.aborted || !(error instanceof TypeError)) return error;
  return new NoResponseError(proxied()
    ? "cloudless console is not responding; check that it is still running"
    : "the connection was lost");
}

// Restart the pending `withFailover` calls, because they may be waiting for a coordinator that has failed.
export function failOver() {
  failover.abort();
  failover = new AbortController();
}

// Return `run(signal)`. It is restarted at most once, so that it finishes even if all coordinators are slow.
export async function withFailover(signal, run) {
  const restart = failover.signal;
  try {
    return await run(AbortSignal.any([signal, restart]));
  } catch (error) {
    if (signal.aborted || !restart.aborted) throw error;
    return run(signal);
  }
}

// Store the access token and reload the page when the token changes. `cloudless console` passes the token once in the
// URL, and only this origin can read the stored copy. A new token belongs to a different console process, possibly for
// a different cluster, so all open tabs must reload.
export function followToken() {
  takeToken();
  addEventListener("hashchange", () => takeToken() && location.reload());
  addEventListener("storage", (event) => event.key === TOKEN && location.reload());
}

function takeToken() {
  const found = /^#token=([\w-]+)$/.exec(location.hash);
  if (!found) return false;
  localStorage.setItem(TOKEN, found[1]);
  history.replaceState(null, "", "#/");
  return true;
}

export function proxied() {
  return Boolean(localStorage.getItem(TOKEN));
}

function headersOf(extra) {
  const token = localStorage.getItem(TOKEN);
  return token ? { Authorization: `Bearer ${token}`, ...extra } : { ...extra };
}

export function query(values) {
  const pairs = new URLSearchParams();
  for (const [name, value] of Object.entries(values)) {
    for (const item of [value].flat()) if (item !== undefined && item !== "" && item !== null) pairs.append(name, item);
  }
  const text = pairs.toString();
  return text ? `?${text}` : "";
}

// Send a request and return the response. The caller must read the body.
export async function open(verb, path, options = {}) {
  const isRead = verb === "GET" || options.headers?.[READ_ONLY_HEADER];
  try {
    if (refusal && isRead && !path.startsWith("/auth/")) await requireIdentity();
    return await transfer(verb, path, options);
  } catch (error) {
    if (error.status === UNAUTHENTICATED) refusal ??= { recheckAtMs: 0, delayMs: RECHECK_MIN_MS };
    if (error.requiresSignIn) dispatchEvent(new Event("sign-in-required"));
    throw error;
  }
}

// While the cluster rejects the user's identity, all reads fail with the error of one shared check. The check is
// repeated with backoff, because an admin can extend the access and the user can sign in with another tab.
function requireIdentity() {
  if (Date.now() >= refusal.recheckAtMs) {
    refusal.recheckAtMs = Infinity;
    refusal.check = checkIdentity();
  }
  return refusal.check;
}

async function checkIdentity() {
  try {
    await (await transfer("GET", "/v1/whoami", { signal: AbortSignal.timeout(DEFAULT_TIMEOUT_S * 1000) })).text();
  } catch (error) {
    if (error.status === UNAUTHENTICATED) {
      refusal.recheckAtMs = Date.now() + refusal.delayMs;
      refusal.delayMs = Math.min(refusal.delayMs * 2, RECHECK_MAX_MS);
      throw error;
    }
  }
  refusal = null;
}

// Let the next read check a rejected identity without waiting for the backoff.
export function recheckIdentity() {
  if (refusal && refusal.recheckAtMs !== Infinity) refusal.recheckAtMs = 0;
}

async function transfer(verb, path, { headers = {}, body, signal }) {
  const sent = headersOf(headers);
  if (body !== undefined) sent["Content-Type"] = "application/json";
  const response = await fetch(path, {
    method: verb, headers: sent, body: body === undefined ? undefined : JSON.stringify(body), signal,
    cache: "no-store", credentials: "same-origin", redirect: "error",
  }).catch((error) => { throw toTransferError(error, signal); });
  if (response.ok) return response;
  const problem = await response.json().catch(() => null);
  if (!problem && GATEWAY_STATUSES.has(response.status)) throw new NoResponseError("the proxy cannot reach a coordinator");
  const detail = `${path.split("?")[0]} returned HTTP status ${response.status}`;
  const error = new ApiError(problem ?? { detail }, response.status);
  error.requiresSignIn = response.headers.has("Cloudless-Sign-In");
  throw error;
}

// Send a request and return its JSON response. `timeoutS` is the time that the coordinator may spend on it. Set
// `isRead` for a POST request that changes nothing and is not a dry run.
export async function call(verb, path, { headers, body, signal, timeoutS, isRead = false } = {}) {
  isRead ||= verb === "GET" || body?.dryRun === true;
  const sent = { ...headers };
  if (timeoutS) sent["Request-Timeout"] = timeoutS;
  if (isRead && verb !== "GET") sent[READ_ONLY_HEADER] = "true";
  const timeout = AbortSignal.timeout(((timeoutS ?? DEFAULT_TIMEOUT_S) + RESPONSE_MARGIN_S) * 1000);
  const limit = signal ? AbortSignal.any([timeout, signal]) : timeout;
  const send = async (attempt) => {
    const response = await open(verb, path, { headers: sent, body, signal: attempt });
    return response.json().catch((error) => { throw toTransferError(error, attempt); });
  };
  try {
    return await (isRead || sent["Idempotency-Key"] ? withFailover(limit, send) : send(limit));
  } catch (error) {
    // A coordinator reports its own timeout as an uncertain write, even for a read.
    const failure = isRead && error.code === "commit-uncertain" ? new NoResponseError(TIMED_OUT) : error;
    if (failure instanceof NoResponseError) failure.isRead = isRead;
    throw failure;
  }
}

export function get(path, values = {}, options = {}) {
  return call("GET", path + query(values), options);
}

// Yield each page of a list as {items, header}. This is a stale read of the coordinator's local state, so it works
// without a quorum. The header reports the age of the data.
export async function* pages(path, field, values = {}, signal = undefined) {
  let token = "";
  do {
    const asked = { consistency: "CONSISTENCY_STALE", limit: PAGE, pageToken: token, ...values };
    const answer = await get(path, asked, { signal });
    yield { items: answer[field] ?? [], header: answer.header ?? {} };
    token = answer.nextToken ?? "";
  } while (token);
}

// Return a random idempotency key. `crypto.randomUUID` requires a secure context, so it is not available if the
// coordinator serves the page without TLS.
export function newKey() {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

// Open a WebSocket to the API. A handshake cannot have custom headers, so the token is sent as a subprotocol.
export function openSocket(path) {
  const token = localStorage.getItem(TOKEN);
  const protocols = token ? ["cloudless.v1", `cloudless.token.${token}`] : ["cloudless.v1"];
  return new WebSocket(location.origin.replace(/^http/, "ws") + path, protocols);
}

// Decode a `bytes` field of a response.
export function decodeBytes(base64 = "") {
  const text = atob(base64);
  const bytes = new Uint8Array(text.length);
  // `Uint8Array.from` is too slow for large logs.
  for (let index = 0; index < text.length; index += 1) bytes[index] = text.charCodeAt(index);
  return bytes;
}
