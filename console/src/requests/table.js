// The table of requests. A request keeps its row, so new requests take neither the focus nor a text selection.

import { h } from "../dom.js";
import { moment } from "../format.js";
import { escapeInvisible, formatDuration } from "./format.js";
import { outputHref } from "./links.js";

/** @typedef {import("./feed.js").RequestLine} RequestLine */

/** @type {Record<string, string>} */
const CAUSES = {
  "no-task": "No container was ready.",
  "connect-failed": "The proxy could not connect to the container.",
  "connection-lost": "The connection to the container was lost.",
  "interrupted": "The client or the container closed the connection during the response.",
  "client-left": "The client left before the response.",
  "overloaded": "The route was flooded, and the request would have waited too long.",
  "maintenance": "The proxy showed the maintenance page.",
};

/** @type {{title: string, kind: string, cell: (request: RequestLine, shownNamespace: string) => unknown}[]} */
const COLUMNS = [
  { title: "Time", kind: "time", cell: ({ timeMs }) => h("time", {}, moment(timeMs)) },
  { title: "Method", kind: "method", cell: ({ method }) => visitorText(method) },
  { title: "Path", kind: "path", cell: ({ path, route }) => visitorText(path, `Route: ${route}`) },
  { title: "Status", kind: "status", cell: renderStatus },
  { title: "Duration", kind: "duration number", cell: ({ durationMs }) => formatDuration(durationMs) },
  { title: "Held", kind: "held number", cell: ({ heldMs }) => heldMs > 0 && formatDuration(heldMs) },
  { title: "Container", kind: "task", cell: renderTask },
  { title: "ID", kind: "request-id", cell: ({ id, nodeId }) => h("code", { title: `Proxy: ${nodeId}` }, id) },
  { title: "Client", kind: "client", cell: ({ client }) => client && visitorText(client) },
];

/** Return a visitor's text in the order in which it was sent. @param {string} text @param {string} [title] */
export function visitorText(text, title) {
  return h("bdo", { dir: "ltr", class: "id", title }, escapeInvisible(text));
}

/** @param {RequestLine} request */
function renderStatus({ status, cause }) {
  const tone = status >= 500 ? "bad" : status >= 400 ? "odd" : status ? "good" : "idle";
  return [
    h("span", { class: `state ${tone}` }, status || "none"),
    cause && [" ", h("span", { class: "cause", title: CAUSES[cause] }, cause)],
  ];
}

/** @param {RequestLine} request @param {string} shownNamespace */
function renderTask(request, shownNamespace) {
  const { namespace, taskId, workload } = request;
  const title = `Show the output of this ${taskId ? "container" : "service"} around the request`;
  return workload && [
    h("a", { href: outputHref(request), title }, taskId || workload),
    namespace !== shownNamespace && h("span", {}, ` in project ${namespace}`),
  ];
}

export class RequestTable {
  /** @type {Map<RequestLine, HTMLElement>} */
  #rows = new Map();
  #body = h("tbody");
  #namespace;

  /** @param {string} namespace The requests of other projects name their project. */
  constructor(namespace) {
    this.#namespace = namespace;
    const headers = COLUMNS.map(({ title, kind }) => h("th", { scope: "col", class: kind }, title));
    this.element = h("div", { class: "databox" },
      h("table", { class: "requests", "aria-label": "Requests" }, h("thead", {}, h("tr", {}, headers)), this.#body));
  }

  /** @param {RequestLine[]} requests */
  show(requests) {
    const previous = this.#rows;
    this.#rows = new Map(requests.map((request) =>
      [request, previous.get(request) ?? renderRow(request, this.#namespace)]));
    for (const [request, row] of previous) if (!this.#rows.has(request)) row.remove();
    let next = this.#body.firstChild;
    for (const row of this.#rows.values()) {
      if (row === next) next = next.nextSibling;
      else this.#body.insertBefore(row, next);
    }
    this.element.hidden = !requests.length;
    this.element.classList.toggle("without-clients", !requests.some(({ client }) => client));
  }
}

/** @param {RequestLine} request @param {string} shownNamespace */
function renderRow(request, shownNamespace) {
  return h("tr", {}, COLUMNS.map(({ kind, cell }) => h("td", { class: kind }, cell(request, shownNamespace))));
}
