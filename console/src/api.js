// JSON client for the HTTP API of the server that served this page. Error responses are thrown as `ApiError`. This
// module also manages the access token and generates idempotency keys.

const TOKEN = "cloudless-token";
export const PAGE = 2000;

export class ApiError extends Error {
  constructor(problem, status) {
    super(problem.detail || problem.title || `status ${status}`);
    this.status = status;
    this.code = problem.code || "";
    this.reasonCode = problem.reasonCode || "";
    this.hint = problem.hint || "";
    this.problems = problem.problems || [];
    this.retryable = Boolean(problem.retryable);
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

// Send a request and return the response. The caller must read the body. Throws `ApiError` for an error status and
// `TypeError` if the server is unreachable.
export async function open(verb, path, { headers = {}, body, signal } = {}) {
  const sent = headersOf(headers);
  if (body !== undefined) sent["Content-Type"] = "application/json";
  const response = await fetch(path, {
    method: verb, headers: sent, body: body === undefined ? undefined : JSON.stringify(body), signal,
    cache: "no-store", credentials: "same-origin", redirect: "error",
  });
  if (response.ok) return response;
  if (response.headers.has("Cloudless-Sign-In")) dispatchEvent(new Event("sign-in-required"));
  let problem = {};
  try {
    problem = await response.json();
  } catch {
    problem = { detail: `${path.split("?")[0]} returned HTTP status ${response.status}` };
  }
  throw new ApiError(problem, response.status);
}

export async function call(verb, path, options = {}) {
  const limit = AbortSignal.timeout(options.timeoutMs ?? 12000);
  const signal = options.signal ? AbortSignal.any([limit, options.signal]) : limit;
  const response = await open(verb, path, { ...options, signal });
  return response.json();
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
