// The current traffic in a list of routes. It is read less often than the list, because each read queries all proxies.

import { get } from "../api.js";
import { h } from "../dom.js";
import { notice } from "../ui/components.js";
import { useStyles } from "../ui/lazy.js";
import { redraw } from "../ui/live.js";
import { poll } from "../ui/poll.js";
import { formatNumber, formatPercent, formatPercentile } from "./format.js";
import { graphsHref } from "./links.js";

useStyles(import.meta.resolve("./requests.css"));

const REFRESH_MS = 30_000;

/**
 * @typedef {Record<"windowS" | "requestsPerMinute" | "errorPercent" | "p50Ms" | "p95Ms", number> & {partial: boolean}} Traffic
 * @typedef {{url: string, namespace: string, workload: string, traffic?: Traffic}} Route
 * @typedef {{routes: Route[], missingProxies: Record<string, string>}} RouteList
 */

export class RouteTraffic {
  /** It says why figures are missing. */
  warnings = h("div", { class: "stack" });
  /** It is null until the first read has ended. @type {Map<string, Traffic | undefined> | null} */
  #trafficByUrl = null;

  /** @param {string} namespace @param {() => void} onChange */
  constructor(namespace, onChange) {
    const parameters = { namespace, traffic: true, consistency: "CONSISTENCY_STALE" };
    /** @param {Route[]} routes @param {string[]} warnings */
    const show = (routes, warnings) => {
      this.#trafficByUrl = new Map(routes.map(({ url, traffic }) => [url, traffic]));
      redraw(this.warnings, warnings.length > 0 && notice("odd", warnings.map((text) => h("p", {}, text))));
      onChange();
    };
    this.end = poll((/** @type {AbortSignal} */ signal) => get("/v1/ingress", parameters, { signal }), {
      everyMs: REFRESH_MS,
      onData: (/** @type {RouteList} */ { routes, missingProxies }) => show(routes, Object.entries(missingProxies).sort()
        .map(([nodeId, reason]) => `The traffic of the proxy on ${nodeId} is not included: ${reason}`)),
      onError: (/** @type {import("../api.js").ApiError} */ error) =>
        show([], [`The traffic is not available: ${error.message}`]),
    }).end;
  }

  /** @param {Route} route */
  render({ url, namespace, workload }) {
    if (!this.#trafficByUrl) return h("span", { class: "dim" }, "Loading…");
    const traffic = this.#trafficByUrl.get(url);
    if (!traffic) return h("span", { class: "dim" }, "No data");
    const { windowS, requestsPerMinute, errorPercent, p50Ms, p95Ms, partial } = traffic;
    const rate = requestsPerMinute ? `${formatNumber(requestsPerMinute)}/min` : "No requests";
    return h("div", { class: "route-traffic" },
      h("div", {}, h("a", { href: graphsHref(namespace, workload), title: "Show the graphs" }, rate),
        errorPercent >= 0 && `, ${formatPercent(errorPercent)} 5xx`),
      p50Ms >= 0 && h("div", {}, `median ${formatPercentile(p50Ms)}, p95 ${formatPercentile(p95Ms)}`),
      h("div", { class: "dim" }, `last ${windowS / 60} min`, partial && ", incomplete"));
  }
}
