// Keep and show a bounded number of log lines. The box scrolls to the newest line unless the user has scrolled up.

import { fill, h } from "../dom.js";
import { moment } from "../format.js";
import { describeSource } from "./lines.js";
import { searchPattern } from "./reader.js";

const LINES_MAX = 2000;
const SHOWN_LENGTH_MAX = 4000;
const NEAR_END_PX = 40;

// The most recent lines of one request.
export class LineBuffer {
  constructor(tailLines) {
    this.isTruncated = false;
    this._tailLines = tailLines;
    this._lines = [];
    this._known = new WeakSet();
    this._historyCounts = new Map();
  }

  get lines() { return this._lines.slice(-LINES_MAX); }

  add(line, isHistory) {
    if (this._known.has(line)) return;
    this._known.add(line);
    this._lines.push(line);
    if (isHistory) this._historyCounts.set(line.taskId, (this._historyCounts.get(line.taskId) ?? 0) + 1);
    this.isTruncated ||= this._lines.length > LINES_MAX || this._historyCounts.get(line.taskId) === this._tailLines;
    if (this._lines.length > 2 * LINES_MAX) this._lines = this.lines;
  }
}

export class LogOutput {
  // `onContext(line)` is called when the user clicks the time of a search result.
  constructor(onContext) {
    this._onContext = onContext;
    this._rows = new Map();
    // Screen readers would otherwise announce every new line.
    this.element = h("div", { class: "logs", role: "log", "aria-live": "off", "aria-label": "Logs", tabindex: "0" });
  }

  show(lines, search) {
    const { scrollHeight, scrollTop, clientHeight } = this.element;
    const previous = this._rows;
    this._rows = new Map(lines.map((line) => [line, previous.get(line) ?? { element: h("div") }]));
    for (const [line, row] of previous) if (!this._rows.has(line)) row.element.remove();
    for (const [line, row] of this._rows) {
      if (row.text !== line.text) fill(row.element, this._render(line, search));
      row.text = line.text;
      if (!previous.has(line)) this.element.append(row.element);
    }
    if (scrollHeight - scrollTop - clientHeight < NEAR_END_PX) this.element.scrollTop = this.element.scrollHeight;
  }

  _render(line, search) {
    const text = line.text.slice(0, SHOWN_LENGTH_MAX);
    const parts = search ? text.split(searchPattern(search)) : [text];
    // This is a shortcut for the time range fields, so thousands of results need no tab stops.
    const on = { click: () => this._onContext(line) };
    return [
      h("time", search ? { class: "context", title: "Show the surrounding lines", on } : {}, moment(line.atMs)), " ",
      h("span", { class: "source" }, describeSource(line)), " ",
      h("span", { class: line.stream === "stderr" ? "text stderr" : "text" },
        parts.map((part, index) => (index % 2 ? h("mark", {}, part) : part)),
        text.length < line.text.length && h("i", { class: "dim" }, " … (download the logs to see the whole line)")),
    ];
  }
}
