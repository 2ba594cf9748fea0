// The events of a project, newest first, with the user who caused each event.

import { get } from "../api.js";
import { fill, h } from "../dom.js";
import { formatActor, moment, tone, word } from "../format.js";
import { withCode } from "../problems/list.js";
import { Table } from "../table.js";
import { errorState, panel } from "../ui/components.js";
import { redraw } from "../ui/live.js";
import { poll } from "../ui/poll.js";
import { formatKind, formatSubject, hrefOf } from "../views/events.js";
import { FilteredList } from "./filtered_list.js";

const EVENTS_MAX = 1000;
const severityOf = (event) => word(event.severity, "SEVERITY_");
const listColumns = (namespace) => [
  { title: "Time", cell: (event) => h("time", {}, moment(event.atMs)) },
  { title: "Event", cell: (event) => h("span", { class: `state ${tone(severityOf(event))}` }, formatKind(event)) },
  { title: "Subject", cell: (event) => h("a", { href: hrefOf(event) }, formatSubject(event, namespace)) },
  { title: "Message", cell: (event) => withCode(event.message) },
  { title: "Actor", cell: (event) => formatActor(event.actor) },
];

export function eventsTab(context, { namespace }, values) {
  const status = h("div", { class: "stack" }, h("p", { class: "dim loading" }, "Loading…"));
  const list = new FilteredList({
    name: "events", values,
    textOf: (event) =>
      [severityOf(event), formatKind(event), formatSubject(event, namespace), event.message, event.actor].join(" "),
    render: (rows) =>
      new Table({
        name: "Events", columns: listColumns(namespace), rows, keyOf: (event) => event.id, empty: "No recent events.",
      }).element,
  });
  const query = { namespace, limit: EVENTS_MAX, consistency: "CONSISTENCY_STALE" };
  const poller = poll((signal) => get("/v1/events", query, { signal }), {
    onData: ({ events }) => {
      fill(status);
      list.update(events.toReversed());
    },
    onError: (error) => redraw(status, errorState(error)),
  });
  const element = panel({ title: "Events", actions: [list.filter] }, status, list.element);
  return { title: "Events", element, take: (next) => list.take(next), end: poller.end };
}
