// Show the coordinator's diagnosis of each slow route. The console derives no verdict of its own.

import { get } from "../api.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { withCode } from "../problems/list.js";
import { to } from "../router.js";
import { badge, buttonRow, linkButton, notice } from "../ui/components.js";
import { useStyles } from "../ui/lazy.js";
import { redraw } from "../ui/live.js";
import { poll } from "../ui/poll.js";
import { formatDuration } from "./format.js";
import { graphsHref, requestsHref } from "./links.js";
import { visitorText } from "./table.js";

useStyles(import.meta.resolve("./requests.css"));

const REFRESH_MS = 30_000;
/** @type {Record<string, string>} */
const VERDICTS = {
  "cpu-limit": "CPU limit", "host-cpu": "Host CPU", "cpu-steal": "CPU steal", "memory-limit": "Memory limit",
  "host-memory": "Host memory", "disk": "Disk", "none": "No resource is short", "unknown": "Cause unknown",
};

/**
 * @typedef {{path: string, requests: string, totalMs: number}} PathTime
 * @typedef {Record<"namespace" | "workload" | "route" | "verdict" | "service" | "nodeId" | "message" | "fix", string>
 *   & {paths: PathTime[]}} Diagnosis
 * @typedef {{routes: Diagnosis[], routesOmitted: number, warnings: string[]}} Report
 */

/**
 * Poll the slow routes of a project, and draw them into `element`. With `workload`, only the routes that this service
 * serves or slows down are shown. Return the poller.
 * @param {HTMLElement} element @param {string} namespace @param {string} [workload]
 */
export function showSlowRoutes(element, namespace, workload) {
  /** @param {Diagnosis} diagnosis */
  const isSelected = (diagnosis) =>
    !workload || diagnosis.workload === workload || diagnosis.service === `${namespace}/${workload}`;
  const parameters = { namespace, consistency: "CONSISTENCY_STALE" };
  /** @param {AbortSignal} signal */
  const load = (signal) => get("/v1/ingress/slow-routes", parameters, { signal });
  redraw(element);
  return poll(load, {
    everyMs: REFRESH_MS,
    onData: (/** @type {Report} */ { routes, routesOmitted }) => redraw(element,
      routes.filter(isSelected).map((diagnosis) => renderDiagnosis(diagnosis, `${namespace}/${workload}`)),
      routesOmitted > 0 && h("p", { class: "dim" }, `${count(routesOmitted, "more route is", "more routes are")} slow.`)),
    onError: (/** @type {Error} */ error) => redraw(element,
      notice("odd", `The routes could not be checked for slowdowns: ${error.message}`)),
  });
}

/** @param {Diagnosis} diagnosis @param {string} shownService The service whose graphs are already shown. */
function renderDiagnosis({ namespace, workload, route, verdict, service, nodeId, message, fix, paths }, shownService) {
  const [serviceNamespace, serviceName] = service.split("/");
  return h("div", { class: "card stack slow-route", "data-key": `${workload} ${route}` },
    h("h3", {}, `Slow route: ${route} `, badge(VERDICTS[verdict] ?? verdict, "odd")),
    h("p", {}, withCode(`${message}.`)),
    fix && h("p", {}, h("b", {}, "Fix: "), withCode(fix)),
    paths.length > 0 && renderPaths(paths),
    buttonRow(
      linkButton("View requests", requestsHref(namespace, { workload, route })),
      service && service !== shownService
        && linkButton(`Graphs of ${serviceName}`, graphsHref(serviceNamespace, serviceName)),
      nodeId && linkButton(`Node ${nodeId}`, to("nodes", nodeId))));
}

/** @param {PathTime[]} paths */
function renderPaths(paths) {
  const headers = ["Paths with the most total time", "Requests", "Total"].map((title) => h("th", { scope: "col" }, title));
  const rows = paths.map(({ path, requests, totalMs }) =>
    h("tr", {}, h("td", {}, visitorText(path)), h("td", {}, requests), h("td", {}, formatDuration(totalMs))));
  return h("table", { "aria-label": "Paths with the most total time" }, h("thead", {}, h("tr", {}, headers)), h("tbody", {}, rows));
}
