// Stream the logs of a task or of all tasks in a workload. The view scrolls to the newest line unless the user has
// scrolled up, and it discards the oldest lines beyond `LINES_MAX`. If the stream is interrupted, the view shows a
// notice and reconnects automatically.

import { ApiError, open, query } from "../api.js";
import { fill, h, say } from "../dom.js";
import { events } from "../events.js";
import { clock } from "../format.js";

const LINES_MAX = 4000;
const TAIL = 200;
const AGAIN_MS = 1500;
const NEAR_PX = 40;
const HIDDEN_MS = 30_000;

export class Logs {
  constructor(path, named = false) {
    this._path = path;
    this._named = named;
    this._abort = new AbortController();
    this._decoders = new Map();
    this._waiting = [];
    this._frame = 0;
    this._state = h("span", { class: "dim", role: "status" });
    this._toggle = h("button", { type: "button", on: { click: () => (this._runs ? this.stop() : this.start()) } }, "Stop");
    // Turn off `aria-live`, because screen readers would otherwise announce every new log line.
    this._box = h("div", { class: "logs", role: "log", "aria-live": "off", "aria-label": "Logs", tabindex: "0" });
    this.element = h("section", { class: "output" },
      h("div", { class: "titleline" }, h("h2", {}, "Logs"), this._toggle, this._state), this._box);
    this._since = 0;
    this._seen = () => this._look();
    document.addEventListener("visibilitychange", this._seen);
    this.start();
  }

  end() {
    this._ended = true;
    this._abort.abort();
    cancelAnimationFrame(this._frame);
    clearTimeout(this._hide);
    document.removeEventListener("visibilitychange", this._seen);
  }

  // Close the connection while the page is hidden, as the watch does, and resume when the page becomes visible.
  _look() {
    clearTimeout(this._hide);
    if (document.hidden) this._hide = setTimeout(() => { if (this._runs) { this.stop(); this._hidden = true; } }, HIDDEN_MS);
    else if (this._hidden) { this._hidden = false; this.start(); }
  }

  stop() { this._runs = false; this._abort.abort(); this._show("stopped"); }

  start() {
    this._runs = true;
    this._abort = new AbortController();
    this._run(this._abort);
  }

  async _run(abort) {
    while (!abort.signal.aborted) {
      try {
        this._show("following");
        const asked = this._since ? { sinceS: ((Date.now() - this._since) / 1000).toFixed(1) } : { tailLines: TAIL };
        const response = await open("GET", this._path + query({ ...asked, follow: true }), { signal: abort.signal });
        for await (const event of events(response)) {
          if (event.type === "problem") throw new ApiError(event.data, event.data.status);
          if (event.data.tasksLeftOut) {
            this._line("", "note", `— ${event.data.tasksLeftOut} more tasks are not shown; open a task to see its logs —`);
            continue;
          }
          this._since = Date.now();
          this._take(event.data);
        }
        this._show("end of logs");
        this._runs = false;
        say(this._toggle, "Follow");
        return;
      } catch (error) {
        if (abort.signal.aborted) break;
        if (error instanceof ApiError && !error.retryable) {
          this._show(error.message);
          this._runs = false;
          say(this._toggle, "Follow");
          return;
        }
        this._line("", "note", `— connection lost at ${clock(Date.now())}, reconnecting; lines may be missing or repeated —`);
        this._since ||= Date.now();
        await new Promise((resolve) => setTimeout(resolve, AGAIN_MS));
      }
    }
  }

  _show(text) {
    if (this._ended) return;
    say(this._state, text);
    say(this._toggle, this._runs ? "Stop" : "Follow");
  }

  // Append a chunk of log data. A chunk can end in the middle of a line or a multibyte character, so each stream of
  // each task has its own decoder and partial line.
  _take({ taskId, stream, data }) {
    const key = `${taskId} ${stream}`;
    if (!this._decoders.has(key)) this._decoders.set(key, { decoder: new TextDecoder(), line: null });
    const held = this._decoders.get(key);
    const raw = Uint8Array.from(atob(data ?? ""), (letter) => letter.charCodeAt(0));
    const parts = held.decoder.decode(raw, { stream: true }).split("\n");
    parts.forEach((part, at) => {
      if (held.line) held.line.text += part;
      else if (part || at < parts.length - 1) held.line = this._line(taskId, stream, part);
      if (held.line) this._touch(held.line);
      if (at < parts.length - 1) held.line = null;
    });
  }

  _line(taskId, stream, text) {
    const line = { taskId, stream, text, element: null };
    this._touch(line);
    return line;
  }

  _touch(line) {
    this._waiting.push(line);
    this._frame ||= requestAnimationFrame(() => this._draw());
  }

  _draw() {
    this._frame = 0;
    const follows = this._box.scrollHeight - this._box.scrollTop - this._box.clientHeight < NEAR_PX;
    for (const line of new Set(this._waiting.splice(0).slice(-LINES_MAX))) {
      if (!line.element) {
        line.element = h("div", { class: line.stream ?? "" });
        this._box.append(line.element);
      }
      const name = this._named && line.taskId ? h("span", { class: "source" }, line.taskId) : null;
      fill(line.element, name, line.text.replace(/\x1b\[[0-9;]*m/g, "") || " ");
    }
    while (this._box.childElementCount > LINES_MAX) this._box.firstChild.remove();
    if (follows) this._box.scrollTop = this._box.scrollHeight;
  }
}
