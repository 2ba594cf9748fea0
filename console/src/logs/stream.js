// Load and follow the logs for one selection. After a lost connection, the logs are loaded again and replace the
// previous lines, so that no line is missing or repeated.

import { ApiError, get } from "../api.js";
import { ended } from "../fold.js";
import { LineBuffer } from "./output.js";
import { readLogs } from "./reader.js";

const TAIL_LINES = 500;
const RETRY_MIN_MS = 1000;
const RETRY_MAX_MS = 15_000;

// Return whether a selection can produce no more output. A stream also ends without an error if its coordinator stops.
async function isFinished({ namespace, workload, task }, signal) {
  const read = (...parts) => get(`/v1/${parts.map(encodeURIComponent).join("/")}`, {}, { signal });
  try {
    if (task) return ended((await read("tasks", task)).task);
    if (!workload) return false;
    return ["COMPLETED", "FAILED"].includes((await read("workloads", namespace, workload)).workload.summary.state);
  } catch (error) {
    if (error.status === 404) return true;
    throw error;
  }
}

export class LogStream {
  constructor(selection, { onTask, onChange }) {
    Object.assign(this, { selection, _onTask: onTask, _onChange: onChange });
    this.canFollow = !selection.attempt && !selection.toMs;
    this.buffer = new LineBuffer();
    this.warnings = new Map();
    this.progressMs = 0; // Nonzero while only a part of the existing output has been read.
  }

  async start(follow) {
    this._controller?.abort();
    this._controller = new AbortController();
    const { signal } = this._controller;
    this._setPhase("loading");
    let delayMs = RETRY_MIN_MS;
    while (!signal.aborted) {
      const startedMs = Date.now();
      try {
        return await this._read(follow && this.canFollow, signal);
      } catch (error) {
        if (signal.aborted) return;
        if (error instanceof ApiError && !error.retryable && error.status < 502) return this._setPhase("failed", error);
        this._setPhase("reconnecting", error);
      }
      delayMs = Date.now() - startedMs > RETRY_MAX_MS ? RETRY_MIN_MS : Math.min(delayMs * 1.5, RETRY_MAX_MS);
      await new Promise((resolve) => setTimeout(resolve, delayMs));
    }
  }

  pause() {
    this._controller.abort();
    this._setPhase("paused");
  }

  async _read(follow, signal) {
    const tailLines = this.selection.search || this.selection.toMs ? -1 : TAIL_LINES;
    const buffer = new LineBuffer(tailLines);
    const warnings = new Map();
    let isHistory = true;
    // Large logs take a while, so results appear as they are found, unless they would replace earlier results.
    if (!this.buffer.lines.length) Object.assign(this, { buffer, warnings });
    await readLogs(this.selection, {
      tailLines, follow, signal,
      onLine: (line) => {
        buffer.add(line, isHistory);
        if (!isHistory) warnings.delete(line.taskId); // The task's node is reachable again.
        this._onTask(line.taskId);
        this._onChange();
      },
      onWarning: (text, taskId) => {
        warnings.set(taskId || text, text);
        this._onChange();
      },
      onProgress: (atMs) => {
        this.progressMs = atMs;
        this._onChange();
      },
      onHistory: () => {
        isHistory = false;
        this.progressMs = 0;
        Object.assign(this, { buffer, warnings });
        this._setPhase(follow ? "following" : "loaded");
      },
    });
    if (!follow) return;
    if (!await isFinished(this.selection, signal)) throw new Error("the connection was lost");
    signal.throwIfAborted();
    this._setPhase("finished");
  }

  _setPhase(phase, error = null) {
    Object.assign(this, { phase, error });
    this._onChange();
  }
}
