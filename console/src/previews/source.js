// Keep `store.previews` current on every page, because the previews determine which namespaces a user can access.

import { get } from "../api.js";
import { poll } from "../ui/poll.js";

/** @typedef {Target & {project: string, expiresAtMs: string}} PreviewRecord */
/** @typedef {{record: PreviewRecord, url: string, state: string, awaitedNodeIds: string[]}} Preview */

const readPreviews = () => get("/v1/previews", { consistency: "CONSISTENCY_STALE" });

/** Start the first read for `followPreviews`, before the user's permissions are known. */
export function prefetchPreviews() {
  const response = readPreviews();
  response.catch(() => {}); // `followPreviews` reports the error.
  return response;
}

/**
 * Resolves after the first read, even if it fails.
 * @param {Context} context
 * @param {Promise<unknown>} prefetched
 */
export async function followPreviews({ store, access }, prefetched) {
  if (!access.may("GET /v1/previews", access.namespaces[0])) return;
  const unread = [prefetched];
  await poll(() => unread.pop() ?? readPreviews(), {
    onData: (/** @type {{previews?: Preview[]}} */ { previews = [] }) => {
      store.set("previewError", null);
      store.set("previews", previews);
    },
    onError: (/** @type {Error} */ error) => store.set("previewError", error),
  }).loaded;
}
