// The event list, and the section that shows the events of a single object.

import { h } from "../dom.js";
import { Loaded, Page, none, mark } from "../facts.js";
import { clock, formatActor, moment, word } from "../format.js";
import { adaptMessage } from "../messages.js";
import { to } from "../router.js";
import { Table, plainTable } from "../table.js";

const OF_ONE_MAX = 12;
const PLACES = {
  node: "nodes", workload: "workloads", task: "tasks", coordinator: "members", member: "members", volume: "volumes",
  namespace: "projects",
};
const PROJECT_TABS = {
  secret: "secrets", certificate: "routes", config: "services", image: "services", folder: "services",
};
const COMPOSE_NOUNS = { namespace: "project", workload: "service", task: "container" };

// Return an event's kind in the words of a project's pages, such as "service scaled" for "WorkloadScaled".
export function formatKind({ kind }) {
  const words = kind.split(/(?=[A-Z][a-z])/).map((part) => part.toLowerCase());
  return words.map((part) => COMPOSE_NOUNS[part] ?? part).join(" ");
}

// Return an event's subject within its project, such as "service web" for "workload/shop/web".
export function formatSubject({ subject }, namespace) {
  const [kind, ...path] = subject.split("/");
  const name = path.length > 1 && path[0] === namespace ? path.slice(1) : path;
  return `${COMPOSE_NOUNS[kind] ?? kind} ${name.join("/")}`.trim();
}

export function events({ store, access }, parts, values) {
  const severity = (event) => word(event.severity, "SEVERITY_") || "info";
  const table = new Table({
    isLoaded: () => store.listed,
    name: "Events", values, sort: "-time", rows: () => store.events, keyOf: (event) => event.id,
    empty: access.watches ? "No events yet." : "No events in your projects yet.",
    columns: [
      { key: "time", title: "Time", cell: (event) => moment(event.atMs), sort: (event) => Number(event.atMs) },
      { key: "severity", title: "Severity", cell: severity, tone: severity },
      { key: "what", title: "Kind", cell: (event) => event.kind },
      { key: "subject", title: "Subject", cell: (event) => event.subject, href: hrefOf },
      { key: "message", title: "Message", kind: "wide", cell: (event) => adaptMessage(event.message ?? "") },
      { key: "by", title: "Actor", cell: (event) => formatActor(event.actor) || event.source || "" },
    ],
  });
  const page = new Page("Events", h("h1", {}, "Events"), table.element);
  page.take = (next) => table.take(next);
  return page.also(store.on(["events", "listed"], () => table.update()), () => table.end());
}

// Return the link to an event's subject. For example, "workload/default/web" links to #/workloads/default/web.
export function hrefOf(event) {
  const [kind, ...rest] = (event.subject ?? "").split("/");
  if (PROJECT_TABS[kind] && rest.length > 1) return to("projects", rest[0], PROJECT_TABS[kind]);
  return PLACES[kind] && rest.length ? to(PLACES[kind], ...rest) : "#/events";
}

// Return a section that shows the most recent events for the given subjects.
export function eventsOf({ store }, subjects) {
  const loaded = new Loaded("Events", async () => {
    const found = store.events.filter((event) => subjects.includes(event.subject)).slice(-OF_ONE_MAX).reverse();
    if (!found.length) return none("No recent events.");
    return plainTable(["Time", "Kind", "Message"], found.map((event) => [
      h("time", { title: moment(event.atMs) }, clock(event.atMs)), mark(word(event.severity, "SEVERITY_") || "info", formatKind(event)), adaptMessage(event.message ?? ""),
    ]), "Events");
  });
  const stop = store.on("events", () => loaded.due());
  return { element: loaded.element, end: () => { stop(); loaded.end(); } };
}
