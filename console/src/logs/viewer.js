// The log viewer, as a project tab and as a section of the workload and task pages.

import { fill, h, say } from "../dom.js";
import { count, moment } from "../format.js";
import { isInBackground, onBackgroundChange } from "../ui/background.js";
import { button, errorState, notice, panel } from "../ui/components.js";
import { useStyles } from "../ui/lazy.js";
import { redraw } from "../ui/live.js";
import { downloadLogs } from "./download.js";
import { LogFilters } from "./filters.js";
import { LogOutput } from "./output.js";
import { LogStream } from "./stream.js";

useStyles(import.meta.resolve("./logs.css"));

const DRAW_DELAY_MS = 100;
const PROGRESS_DELAY_MS = 1000;
const PHASES = {
  loading: "Loading…", following: "Following.", reconnecting: "Reconnecting…", paused: "Paused.",
  finished: "End of the logs.",
};

export function logsTab({ store }, { namespace }, values, saveValues) {
  const viewer = new LogViewer(store, { namespace }, values, saveValues);
  viewer.element.classList.add("log-tab");
  return viewer;
}

// `scope` is {namespace, workload} or {task}.
export function logsSection({ store }, scope) {
  return new LogViewer(store, scope, {}, () => {});
}

class LogViewer {
  title = "Logs";

  constructor(store, scope, values, saveValues) {
    this._lifetime = new AbortController();
    this._filters = new LogFilters(store, scope, () => {
      saveValues(this._filters.values);
      this._load();
    });
    this._output = new LogOutput((line) => this._filters.showContext(line));
    this._follow = h("input", { type: "checkbox", checked: true, on: { change: () => this._toggleFollow() } });
    this._downloadButton = button("Download", () => this._download());
    this._downloadFailure = h("div", { class: "stack" });
    this._notices = h("div", { class: "stack" });
    this._phase = h("span", { role: "status" });
    this._summary = h("span");
    const actions = [h("label", { class: "check" }, this._follow, "Follow"), this._downloadButton];
    this.element = panel({ title: this.title, actions }, this._filters.element, this._downloadFailure, this._notices,
      this._output.element, h("p", { class: "dim log-status" }, this._phase, " ", this._summary));
    this._unsubscribe = store.on(["workloads", "workload-tasks", "listed"], (changes) => this._onStoreChange(changes));
    onBackgroundChange(() => this._pauseInBackground(), this._lifetime.signal);
    this.take(values);
  }

  take(values) {
    this._filters.values = values;
    this._load();
  }

  end() {
    this._lifetime.abort();
    this._unsubscribe();
    this._filters.end();
    this._stream.pause();
    this._cancelDraw();
  }

  _load() {
    this._stream?.pause();
    this._stream = new LogStream(this._filters.selection, {
      onTask: (taskId) => this._filters.addTask(taskId),
      onChange: () => this._scheduleDraw(),
    });
    this._follow.parentElement.hidden = !this._stream.canFollow;
    this._stream.start(this._follow.checked);
    this._pauseInBackground();
    this._draw();
  }

  _toggleFollow() {
    if (this._stream.phase === "following") this._stream.pause();
    else this._stream.start(this._follow.checked);
  }

  // A workload that has finished or did not exist can get new tasks.
  _onStoreChange(changes) {
    this._filters.refresh();
    const { phase, selection: { namespace, workload, task } } = this._stream;
    const hasChanged = !task && changes.get("workload-tasks")?.has(`${namespace}/${workload}`);
    if (hasChanged && this._follow.checked && ["finished", "failed"].includes(phase)) this._stream.start(true);
  }

  _pauseInBackground() {
    if (!this._follow.checked || !this._stream.canFollow) return;
    if (isInBackground()) this._stream.pause();
    else if (this._stream.phase === "paused") this._stream.start(true);
  }

  // While the logs load, each drawing can replace all lines, which would slow down the loading.
  _scheduleDraw() {
    if (this._stream.phase === "loading") this._progressTimer ||= setTimeout(() => this._draw(), PROGRESS_DELAY_MS);
    else this._drawTimer ||= setTimeout(() => this._draw(), DRAW_DELAY_MS);
  }

  _cancelDraw() {
    [this._drawTimer, this._progressTimer].forEach(clearTimeout);
    this._drawTimer = this._progressTimer = 0;
  }

  _draw() {
    this._cancelDraw();
    const { phase, error, warnings, buffer, selection, progressMs } = this._stream;
    if (phase !== this._drawnPhase) this._filters.refresh();
    this._drawnPhase = phase;
    this._output.show(buffer.lines, selection.search);
    const missing = Array.from(warnings.values(), (text) => h("li", {}, text));
    redraw(this._notices, error && errorState(error, { stale: buffer.lines.length > 0 }),
      missing.length > 0 && notice("odd", h("p", {}, "Some output may be missing:"), h("ul", {}, missing)));
    say(this._phase, PHASES[phase] ?? "");
    if (progressMs) say(this._summary, `The logs have been read up to ${moment(progressMs)}.`);
    else say(this._summary, error || phase === "loading" ? "" : summarize(buffer, selection));
  }

  async _download() {
    if (this._isDownloading) return;
    this._isDownloading = true;
    fill(this._downloadFailure);
    say(this._downloadButton, "Downloading…");
    try {
      const warnings = await downloadLogs(this._filters.selection, this._lifetime.signal);
      if (warnings.length) fill(this._downloadFailure, notice("odd", `The file lacks some output: ${warnings.join("; ")}`));
    } catch (error) {
      fill(this._downloadFailure, notice("bad", `The logs could not be downloaded: ${error.message}`));
    }
    say(this._downloadButton, "Download");
    this._isDownloading = false;
  }
}

function summarize({ lines, isTruncated }, { search, fromMs, toMs }) {
  const noun = search ? "matching line" : "line";
  if (fromMs > toMs) return "The time range ends before it starts.";
  if (!lines.length) return `No ${noun}s.`;
  const advice = " Earlier lines are not shown; narrow the search or the time range, or download the logs.";
  return `${count(lines.length, noun)}.${isTruncated ? advice : ""}`;
}
