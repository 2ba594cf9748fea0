// Links between the request log and the other views of a project.

import { query } from "../api.js";
import { to } from "../router.js";

const CONTEXT_MS = 5000;
// The output that explains a proxy error, such as a crash, can be older than the request.
const ERROR_CONTEXT_MS = 60_000;

/**
 * Return the address of the Requests view. `from` and `to` are the first and the last second of a time range, in ms.
 * @param {string} namespace
 * @param {{workload?: string, route?: string, status?: string, from?: number, to?: number}} filters
 */
export function requestsHref(namespace, filters) {
  return to("projects", namespace, "logs") + query({ view: "requests", range: filters.from && "custom", ...filters });
}

/**
 * Return the address of the output around a request: its task's, or its service's if the log names no task.
 * @param {import("./feed.js").RequestLine} request
 */
export function outputHref({ namespace, workload, taskId, timeMs, durationMs, cause }) {
  const contextMs = cause ? ERROR_CONTEXT_MS : CONTEXT_MS;
  const range = { from: Math.floor(Number(timeMs) - durationMs - contextMs), to: Number(timeMs) + contextMs };
  return to("projects", namespace, "logs") + query({ workload, task: taskId, range: "custom", ...range });
}

/** @param {string} namespace @param {string} workload */
export function graphsHref(namespace, workload) {
  return to("projects", namespace, "graphs") + query({ workload });
}
