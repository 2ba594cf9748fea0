// Keep `store.previews` current on every page, because the previews determine which namespaces a user can access.

import { get } from "../api.js";
import { poll } from "../ui/poll.js";

/** @typedef {Target & {project: string, expiresAtMs: string}} PreviewRecord */
/** @typedef {{record: PreviewRecord, url: string, state: string, awaitedNodeIds: string[]}} Preview */

/**
 * Resolves after the first read, even if it fails.
 * @param {Context} context
 */
export async function followPreviews({ store, access }) {
  if (!access.may("GET /v1/previews", access.namespaces[0])) return;
  await poll(() => get("/v1/previews", { consistency: "CONSISTENCY_STALE" }, { timeoutMs: 4000 }), {
    onData: (/** @type {{previews?: Preview[]}} */ { previews = [] }) => {
      store.set("previewError", null);
      store.set("previews", previews);
    },
    onError: (/** @type {Error} */ error) => store.set("previewError", error),
  }).loaded;
}
