// Read and show the last output of the task that made a change fail.

import { get, query } from "../api.js";
import { h } from "../dom.js";
import { readLogs } from "../logs/reader.js";
import { to } from "../router.js";

/** @typedef {Target & {task: string, lines: string[]}} LastOutput */

const LINES_MAX = 10;
const TIMEOUT_MS = 5000;

/**
 * Return null if no task has failed after its start. A nonzero `generation` selects the tasks of that template, even if
 * a rollback has stopped them.
 * @param {Target} target
 * @param {number} generation
 * @param {AbortSignal} signal
 * @returns {Promise<LastOutput | null>}
 */
export async function readLastOutput({ namespace, name }, generation, signal) {
  /** @type {{tasks?: any[]}} */
  const { tasks = [] } = await get("/v1/tasks", { namespace, workload: name, all: true }, { signal });
  const started = tasks.filter(({ observed }) => Number(observed?.startedAtMs) > 0);
  const suspects = generation
    ? started.filter(({ desired }) => Number(desired.taskGeneration) === generation)
    : started.filter(hasCrashed);
  suspects.sort((a, b) => Number(hasCrashed(a)) - Number(hasCrashed(b)) || a.desired.createdAtMs - b.desired.createdAtMs);
  const task = suspects.at(-1)?.desired.id;
  if (!task) return null;
  /** @type {Set<{text: string}>} */
  const lines = new Set();
  await readLogs({ namespace, task, search: "" }, {
    tailLines: LINES_MAX,
    signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]),
    onLine: (/** @type {{text: string}} */ line) => lines.add(line),
    onWarning: (/** @type {string} */ text) => lines.add({ text }),
  });
  return { namespace, name, task, lines: [...lines].map(({ text }) => text).slice(-LINES_MAX) };
}

/** @param {LastOutput} output */
export function outputCard({ namespace, name, task, lines }) {
  const logs = to("projects", namespace, "logs") + query({ workload: name, task });
  return h("div", { class: "change-card", "data-output": name },
    h("div", { class: "change-heading" },
      h("h3", {}, `Last output of ${name}`), h("a", { href: logs }, "View the container's log")),
    lines.length ? h("pre", {}, lines.join("\n")) : h("p", {}, "The container has printed nothing."));
}

/** @param {{state: string, observed: {restarts: number}}} task */
function hasCrashed({ state, observed }) {
  return ["FAILED", "BACKOFF"].includes(state) || observed.restarts > 0;
}
