// A line chart with a table of its values. The pointer or the arrow keys select a time. For assistive technology, the
// plot is a slider whose text contains the values at the selected time.
//
// The values of a route link to its requests. A click on the plot opens the nearest point, and Enter the highest. A
// touch only selects, because a finger cannot hover.

import { fill, h, say } from "../dom.js";
import { drawPlot, drawSwatch, formatTime, toPercent } from "./drawing.js";

const KEY_STEPS = {
  ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, PageDown: -12, PageUp: 12, Home: -Infinity, End: Infinity,
};

export class Chart {
  constructor(metric, hrefOf) {
    this._metric = metric;
    this._hrefOf = hrefOf;
    this._pointer = null;
    this._selectedMs = null;
    this._cursor = h("div", { class: "chart-cursor" });
    this._plot = h("div", {
      class: "chart-plot", role: "slider", tabindex: "0", "aria-label": `${metric.title} over time`, "aria-valuemin": 0,
      on: {
        keydown: (event) => this._onKey(event),
        pointerdown: (event) => this._onPointer(event),
        pointermove: (event) => this._onPointer(event),
        pointerleave: (event) => event.pointerType === "mouse" && this._clearSelection(),
        click: () => this._pointer?.type === "mouse" && this._openPoint(),
      },
    });
    const titles = [metric.subject, "Latest", metric.isRatio ? "Typical" : "Average", "Peak"];
    const headers = titles.map((title) => h("th", { scope: "col" }, title));
    this._timeHeader = headers[1];
    this._rows = h("tbody");
    const on = { focusout: (event) => this._onFocusOut(event) };
    this.element = h("div", { class: "card chart", "data-metric": metric.id, hidden: true, on },
      h("h3", {}, metric.title, " ", h("span", { class: "dim" }, metric.unit)),
      this._plot,
      h("table", { "aria-label": metric.title }, h("thead", {}, h("tr", {}, headers)), this._rows));
  }

  // A line is {name, values, partial}. A negative value is a gap, and `partial` is the set of incomplete indexes.
  update(lines, startMs, stepMs) {
    this.element.hidden = !lines.length;
    if (!lines.length) return;
    this._lines = lines;
    this._stepMs = stepMs;
    this._timesMs = lines[0].values.map((_, index) => startMs + index * stepMs);
    this._top = this._metric.findTop(Math.max(0, ...lines.map((line) => Math.max(...line.values))));
    fill(this._plot, drawPlot(lines, this._timesMs, this._top, this._metric.format), this._cursor);
    const focused = [...this._rows.querySelectorAll("a")].indexOf(document.activeElement);
    if (focused >= 0) this._plot.focus({ preventScroll: true });
    fill(this._rows, lines.map((line, number) => this._buildRow(line, number)));
    this._showSelection();
    this._rows.querySelectorAll("a")[focused]?.focus({ preventScroll: true });
  }

  _buildRow({ name, route, values }, number) {
    const measured = values.filter((value) => value >= 0);
    const average = measured.reduce((sum, value) => sum + value, 0) / measured.length;
    const median = measured.sort((a, b) => a - b)[Math.floor(measured.length / 2)];
    return h("tr", {}, h("th", { scope: "row" }, drawSwatch(number), name), h("td", {}, h(route ? "a" : "span")),
      [this._metric.isRatio ? median : average, Math.max(...values)].map((value) => h("td", {}, this._format(value))));
  }

  _format(value, isPartial = false) {
    const sign = this._metric.isRatio ? "≈ " : "≥ ";
    return value >= 0 ? `${isPartial ? sign : ""}${this._metric.format(value)}` : "no data";
  }

  get _index() {
    const index = this._timesMs.indexOf(this._selectedMs);
    return index < 0 ? this._timesMs.length - 1 : index;
  }

  // The number of the line that a click or Enter opens, or -1.
  get _activeLine() {
    if (!this._lines[0].route) return -1;
    const target = this._top * (this._pointer?.height ?? 1);
    const distances = this._lines.map(({ values }) => values[this._index])
      .map((value) => (value < 0 ? Infinity : Math.abs(value - target)));
    return distances.indexOf(Math.min(...distances));
  }

  _openPoint() {
    this._rows.rows[this._activeLine]?.querySelector("a").click();
  }

  // Safari does not focus a link that is tapped, so a selection by touch must outlast the focus.
  _onFocusOut({ relatedTarget }) {
    if (this._pointer?.type !== "touch" && !this.element.contains(relatedTarget)) this._clearSelection();
  }

  _onKey(event) {
    if (event.key === "Enter") this._openPoint();
    if (!(event.key in KEY_STEPS) || event.altKey || event.metaKey || event.ctrlKey) return;
    event.preventDefault();
    this._pointer = null;
    this._select(this._index + KEY_STEPS[event.key]);
  }

  _onPointer(event) {
    const { left, width, bottom, height } = this._plot.getBoundingClientRect();
    this._pointer = { type: event.pointerType, height: (bottom - event.clientY) / height };
    this._select(Math.round(((event.clientX - left) / width) * (this._timesMs.length - 1)));
  }

  _select(index) {
    this._selectedMs = this._timesMs[Math.max(0, Math.min(index, this._timesMs.length - 1))];
    this._showSelection();
  }

  _clearSelection() {
    this._selectedMs = null;
    this._showSelection();
  }

  _showSelection() {
    const index = this._index;
    const time = formatTime(this._timesMs[index], { weekday: "short" });
    const texts = this._lines.map(({ values, partial }) => this._format(values[index], partial.has(index)));
    texts.forEach((text, number) => this._showValue(number, text, time));
    say(this._timeHeader, this._selectedMs === null ? "Latest" : time);
    this._cursor.hidden = this._selectedMs === null;
    this._cursor.style.left = `${toPercent(index, this._timesMs.length)}%`;
    const summary = this._lines.map(({ name }, number) => `${name}: ${texts[number]}`).join(", ");
    this._plot.setAttribute("aria-valuemax", this._timesMs.length - 1);
    this._plot.setAttribute("aria-valuenow", index);
    this._plot.setAttribute("aria-valuetext", `${time}, ${summary}`);
  }

  _showValue(number, text, time) {
    const { name, workload, route, values } = this._lines[number];
    const row = this._rows.rows[number];
    const content = say(row.cells[1].firstChild, text);
    if (!route) return;
    const from = this._timesMs[this._index];
    const status = values[this._index] > 0 ? this._metric.status : "";
    content.href = this._hrefOf({ workload, route, status, from, to: from + this._stepMs - 1000 });
    content.ariaLabel = `${text}: show the requests to ${name} at ${time}`;
    row.classList.toggle("active", this._selectedMs !== null && number === this._activeLine);
  }
}
