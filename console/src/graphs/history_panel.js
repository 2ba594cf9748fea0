// A panel that polls the usage history and shows one chart for each metric.

import { get } from "../api.js";
import { fill, h } from "../dom.js";
import { count } from "../format.js";
import { requestsHref } from "../requests/links.js";
import { showSlowRoutes } from "../requests/slow_routes.js";
import { to } from "../router.js";
import { emptyState, errorState, notice, panel } from "../ui/components.js";
import { field } from "../ui/fields.js";
import { useStyles } from "../ui/lazy.js";
import { redraw } from "../ui/live.js";
import { poll } from "../ui/poll.js";
import { Chart } from "./chart.js";
import { toLines } from "./lines.js";
import { METRICS } from "./metrics.js";

useStyles(import.meta.resolve("./graphs.css"));

const REFRESH_MS = 30_000;
const MISSING_NODES_MAX = 5;
const RANGE_KEY = "cloudless-graph-range";
const RANGES = [["HISTORY_RANGE_HOUR", "Last hour"], ["HISTORY_RANGE_DAY", "Last 24 hours"]];

export class HistoryPanel {
  // `controls` appear beside the time range. `onData` receives each response.
  constructor(path, { description, controls = [], onData = () => {} }) {
    this._path = path;
    this._onData = onData;
    const value = localStorage.getItem(RANGE_KEY) ?? undefined;
    this._range = field({ label: "Time range", type: "select", options: RANGES, value, required: false });
    this._range.input.addEventListener("change", () => {
      localStorage.setItem(RANGE_KEY, this._range.read());
      this.load(this._query);
    });
    this._status = h("div", { class: "stack" });
    this._warning = h("div", { class: "stack" });
    this._slowRoutes = h("div", { class: "stack" });
    const hrefOf = (filters) => requestsHref(this._query.namespace, filters);
    this._charts = new Map(METRICS.map((metric) => [metric.id, new Chart(metric, hrefOf)]));
    this._hint = h("p", { class: "dim" },
      "To see the requests behind a point in a route's graph, click the point, or select it and open its value.");
    this._content = h("div", { class: "stack" }, this._warning,
      h("div", { class: "charts" }, [...this._charts.values()].map((chart) => chart.element)), this._hint);
    const actions = [...controls, this._range.element];
    this.element = panel({ title: "Graphs", description, actions }, this._slowRoutes, this._status, this._content);
    this.element.classList.add("graphs");
  }

  // Show the history for the given query parameters instead of the current history.
  load(query = {}) {
    this.end();
    this._query = query;
    this._content.hidden = true;
    fill(this._status, h("p", { class: "dim loading" }, "Loading…"));
    // The history is on the agents, so it is available without a quorum.
    const parameters = { ...query, range: this._range.read(), consistency: "CONSISTENCY_STALE" };
    this._poller = poll((signal) => this._read(parameters, signal), {
      everyMs: REFRESH_MS,
      onData: (history) => this._show(history),
      onError: (error) => redraw(this._status, errorState(error, { stale: !this._content.hidden })),
    });
    if (query.namespace) this._diagnosis = showSlowRoutes(this._slowRoutes, query.namespace, query.workload);
    return this;
  }

  end() {
    this._poller?.end();
    this._diagnosis?.end();
  }

  _read(parameters, signal) {
    const responseTimes = parameters.namespace ? true : undefined;
    return get(this._path, { ...parameters, responseTimes }, { signal });
  }

  _show(history) {
    const { series = [], missingNodes = [], startMs, stepS } = history;
    const isEmpty = !series.length && !missingNodes.length;
    fill(this._status,
      isEmpty && emptyState("Nothing was measured in this time range. Usage is sampled every minute."));
    redraw(this._warning, missingNodes.length > 0 && describeMissingNodes(missingNodes));
    for (const [id, chart] of this._charts) {
      chart.update(toLines(series, id), Number(startMs), stepS * 1000);
    }
    this._hint.hidden = !series.some(({ route }) => route);
    this._content.hidden = false;
    this._onData(history);
  }
}

function describeMissingNodes(nodes) {
  const items = nodes.slice(0, MISSING_NODES_MAX).map(({ nodeId, reason }) =>
    h("li", {}, h("a", { href: to("nodes", nodeId) }, nodeId), `: ${reason}`));
  return notice("odd",
    h("p", {}, `The history of ${count(nodes.length, "node")} is missing, so the graphs may be incomplete.`),
    h("ul", {}, items, nodes.length > items.length && h("li", {}, `and ${nodes.length - items.length} more`)));
}
