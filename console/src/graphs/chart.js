// A line chart with a table of its values. The pointer or the arrow keys select a time. For assistive technology, the
// plot is a slider whose text contains the values at the selected time.

import { fill, h, say } from "../dom.js";
import { drawPlot, drawSwatch, formatTime, toPercent } from "./drawing.js";

const KEY_STEPS = {
  ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, PageDown: -12, PageUp: 12, Home: -Infinity, End: Infinity,
};

export class Chart {
  constructor(metric) {
    this._metric = metric;
    this._selectedMs = null;
    this._cursor = h("div", { class: "chart-cursor" });
    this._plot = h("div", {
      class: "chart-plot", role: "slider", tabindex: "0", "aria-label": `${metric.title} over time`, "aria-valuemin": 0,
      on: {
        keydown: (event) => this._onKey(event),
        pointerdown: (event) => this._onPointer(event),
        pointermove: (event) => this._onPointer(event),
        pointerleave: (event) => event.pointerType === "mouse" && this._clearSelection(),
        blur: () => this._clearSelection(),
      },
    });
    const headers = [metric.subject, "Latest", "Average", "Peak"].map((title) => h("th", { scope: "col" }, title));
    this._timeHeader = headers[1];
    this._rows = h("tbody");
    this.element = h("div", { class: "card chart", "data-metric": metric.id, hidden: true },
      h("h3", {}, metric.title, " ", h("span", { class: "dim" }, metric.unit)),
      this._plot,
      h("table", { "aria-label": metric.title }, h("thead", {}, h("tr", {}, headers)), this._rows));
  }

  // A line is {name, values, partial}. A negative value is a gap, and `partial` is the set of incomplete indexes.
  update(lines, startMs, stepMs) {
    this.element.hidden = !lines.length;
    if (!lines.length) return;
    this._lines = lines;
    this._timesMs = lines[0].values.map((_, index) => startMs + index * stepMs);
    const top = this._metric.findTop(Math.max(0, ...lines.map((line) => Math.max(...line.values))));
    fill(this._plot, drawPlot(lines, this._timesMs, top, this._metric.format), this._cursor);
    fill(this._rows, lines.map((line, number) => this._buildRow(line, number)));
    this._showSelection();
  }

  _buildRow({ name, values }, number) {
    const measured = values.filter((value) => value >= 0);
    const average = measured.reduce((sum, value) => sum + value, 0) / measured.length;
    return h("tr", {}, h("th", { scope: "row" }, drawSwatch(number), name), h("td"),
      [average, Math.max(...values)].map((value) => h("td", {}, this._format(value))));
  }

  _format(value, isPartial = false) {
    return value >= 0 ? `${isPartial ? "≥ " : ""}${this._metric.format(value)}` : "no data";
  }

  get _index() {
    const index = this._timesMs.indexOf(this._selectedMs);
    return index < 0 ? this._timesMs.length - 1 : index;
  }

  _onKey(event) {
    if (!(event.key in KEY_STEPS) || event.altKey || event.metaKey || event.ctrlKey) return;
    event.preventDefault();
    this._select(this._index + KEY_STEPS[event.key]);
  }

  _onPointer(event) {
    const { left, width } = this._plot.getBoundingClientRect();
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
    texts.forEach((text, number) => say(this._rows.rows[number].cells[1], text));
    say(this._timeHeader, this._selectedMs === null ? "Latest" : time);
    this._cursor.hidden = this._selectedMs === null;
    this._cursor.style.left = `${toPercent(index, this._timesMs.length)}%`;
    const summary = this._lines.map(({ name }, number) => `${name}: ${texts[number]}`).join(", ");
    this._plot.setAttribute("aria-valuemax", this._timesMs.length - 1);
    this._plot.setAttribute("aria-valuenow", index);
    this._plot.setAttribute("aria-valuetext", `${time}, ${summary}`);
  }
}
