// Read the logs of a project, workload or task, including earlier attempts and removed tasks.
//
// A selection is {namespace, workload, task, attempt, search, sinceS, fromMs, toMs}. The search is applied here, while
// the logs are streamed.

import { ApiError, decodeBytes, open, query } from "../api.js";
import { events } from "../events.js";
import { LineSplitter } from "./lines.js";

// The browser's clock and the clocks of the nodes may differ by this much.
const CLOCK_SKEW_MS = 300_000;
const SINCE_MAX_S = 10 * 365 * 86_400;
// The server sends a keep-alive comment every ten seconds.
const IDLE_TIMEOUT_MS = 60_000;

export function searchPattern(search) {
  return new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i");
}

// Call `onLine(line)` for each new or extended line that matches, `onWarning(text, taskId)` for missing output, and
// `onHistory()` after the existing output. Throws an error if the stream ends before that point.
// Until then, `onProgress(atMs)` receives the time of the output that is being read.
export async function readLogs(selection, { tailLines = -1, follow = false, signal, ...callbacks }) {
  const { onLine, onWarning, onHistory, onProgress } = callbacks;
  const { search, fromMs = 0, toMs = Infinity } = selection;
  const pattern = searchPattern(search);
  const splitter = new LineSplitter();
  let hasHistory = false;
  for await (const message of readMessages(buildUrl(selection, tailLines, follow), signal)) {
    for (const chunk of message.batch?.responses ?? [message]) {
      if (!hasHistory && Number(chunk.atMs)) onProgress?.(Number(chunk.atMs));
      // The stream is read to its end, because the nodes report missing output last.
      if (Number(chunk.atMs) > toMs + CLOCK_SKEW_MS) continue;
      const warning = describeWarning(chunk);
      if (warning) {
        onWarning(warning, chunk.taskId);
      } else if (chunk.historyComplete) {
        hasHistory = true;
        onHistory?.();
      } else {
        for (const line of splitter.feed(chunk)) {
          const isInRange = !line.atMs || (fromMs <= line.atMs && line.atMs <= toMs);
          if (isInRange && pattern.test(line.text)) onLine(line);
        }
      }
    }
  }
  if (!hasHistory) throw new Error("the connection was lost");
}

function describeWarning({ notice, tasksLeftOut, stream, taskId, data }) {
  if (Number(tasksLeftOut)) return `${tasksLeftOut} containers are not followed; select a container to follow it`;
  return stream === "error" ? `container ${taskId}: ${new TextDecoder().decode(decodeBytes(data))}` : notice;
}

function buildUrl({ namespace, workload, task, attempt, sinceS, fromMs, toMs }, tailLines, follow) {
  const values = { history: true, batched: true, tailLines, follow, sinceS };
  if (fromMs) values.sinceS = Math.min(SINCE_MAX_S, Math.max(1, (Date.now() - fromMs + CLOCK_SKEW_MS) / 1000));
  if (toMs > 0) values.untilMs = toMs + 1;
  if (task) return `/v1/tasks/${encodeURIComponent(task)}/logs${query({ ...values, namespace, attempt })}`;
  if (!workload) return `/v1/logs${query({ ...values, namespace, allWorkloads: true })}`;
  return `/v1/workloads/${encodeURIComponent(namespace)}/${encodeURIComponent(workload)}/logs${query(values)}`;
}

async function* readMessages(url, signal) {
  const idle = new AbortController();
  let timer = 0;
  const resetTimer = () => {
    clearTimeout(timer);
    timer = setTimeout(() => idle.abort(new Error("the coordinator has stopped responding")), IDLE_TIMEOUT_MS);
  };
  try {
    resetTimer();
    const response = await open("GET", url, { signal: AbortSignal.any([signal, idle.signal]) });
    for await (const { type, data } of events(response, resetTimer)) {
      signal.throwIfAborted();
      if (type === "problem") throw new ApiError(data, data.status);
      yield data;
    }
  } finally {
    clearTimeout(timer);
  }
}
