// The task list, and the task detail page with the task's logs.

import { get } from "../api.js";
import { h } from "../dom.js";
import { Facts, Loaded, Page, heading, none } from "../facts.js";
import { ended, stateOf } from "../fold.js";
import { age, bytes, cores, formatPort, moment } from "../format.js";
import { to } from "../router.js";
import { Table } from "../table.js";
import { TERMINAL_OPERATION } from "../terminal/permission.js";
import { buttonRow, linkButton } from "../ui/components.js";
import { LazyView } from "../ui/lazy.js";
import { eventsOf } from "./events.js";

// `noun` is what the page calls a task.
export function taskTable(store, noun, items, values = {}, without = [], sort = "workload") {
  const name = `${noun}s`;
  const columns = [
    { key: "task", title: noun, cell: (task) => task.desired.id, href: (task) => to("tasks", task.desired.id) },
    { key: "state", title: "State", cell: (task) => stateOf(store, task).toLowerCase(), tone: (task) => stateOf(store, task) },
    { key: "workload", title: "Workload", cell: (task) => `${task.desired.namespace}/${task.desired.workload}` },
    { key: "slot", title: "Slot", kind: "number", cell: (task) => task.desired.slot, sort: (task) => task.desired.slot },
    { key: "node", title: "Node", cell: (task) => task.desired.nodeId },
    { key: "ready", title: "Ready", cell: (task) => readiness(store, task) },
    { key: "restarts", title: "Restarts", kind: "number", cell: (task) => task.observed?.restarts ?? 0, sort: (task) => Number(task.observed?.restarts ?? 0) },
    { key: "age", title: "Age", cell: (task) => age(task.desired.createdAtMs), sort: (task) => -Number(task.desired.createdAtMs ?? 0) },
    { key: "message", title: "Message", kind: "wide", cell: (task) => task.observed?.message || (ended(task) ? task.desired.reason : "") || "" },
  ];
  return new Table({
    isLoaded: () => store.listed,
    name, values, rows: items, keyOf: (task) => task.desired.id, empty: `No ${name.toLowerCase()}.`, sort,
    columns: columns.filter((column) => !without.includes(column.key)),
  });
}

export function tasks({ store }, parts, values) {
  const endedToo = h("input", { type: "checkbox", id: "ended", on: { change: () => table.update() } });
  const items = () => {
    const all = [...store.tasks.values()];
    return endedToo.checked ? all : all.filter((task) => !ended(task));
  };
  const table = taskTable(store, "Task", items, values);
  table.addTool(h("label", { class: "check" }, endedToo, "Show finished tasks"));
  const page = new Page("Tasks", h("h1", {}, "Tasks"), table.element);
  page.take = (next) => table.take(next);
  return page.also(store.on(["tasks", "nodes", "listed"], () => table.update()), () => table.end());
}

export function task({ store, access }, { id }) {
  const held = () => store.tasks.get(id);
  const facts = new Facts([
    ["State", (one) => stateOf(store, one), "state"],
    ["Message", (one) => one.observed?.message ?? ""],
    ["Service", (one) => h("a", { href: to("workloads", one.desired.namespace, one.desired.workload) }, `${one.desired.namespace}/${one.desired.workload}`)],
    ["Slot", (one) => one.desired.slot],
    ["Node", (one) => h("a", { href: to("nodes", one.desired.nodeId) }, one.desired.nodeId)],
    ["Address", (one) => Object.entries(one.observed?.ports ?? {}).map(([name, port]) => `${formatPort(name)} at ${one.observed.host}:${port}`).join(", "), "id"],
    ["Ready", (one) => readiness(store, one)],
    ["Attempt", (one) => (one.observed ? `${one.observed.attempt ?? 0}, ${one.observed.restarts ?? 0} restarts` : "")],
    ["Process", (one) => (Number(one.observed?.pid ?? 0) ? `pid ${one.observed.pid}` : "")],
    ["Exit code", (one) => (ended(one) ? one.observed.exitCode ?? 0 : "")],
    ["Desired state", (one) => (one.desired.desired === "DESIRED_STOPPED" ? `stopped: ${one.desired.reason ?? ""}` : "running")],
    ["Created", (one) => moment(one.desired.createdAtMs)],
    ["Started", (one) => moment(one.observed?.startedAtMs)],
    ["Finished", (one) => (Number(one.observed?.finishedAtMs ?? 0) ? moment(one.observed.finishedAtMs) : "")],
  ]);
  const absent = h("p", { class: "dim" }, "This container no longer exists.");
  const terminal = buttonRow(linkButton("Open terminal", to("tasks", id, "terminal")));
  const update = () => {
    const isRunning = held() && stateOf(store, held()) === "RUNNING";
    terminal.hidden = !isRunning || !access.may(TERMINAL_OPERATION, held().desired.namespace);
    absent.hidden = Boolean(held()) || !store.listed;
    facts.update(held());
  };
  const command = new Loaded("Command", async () => {
    const { spec } = (await get(`/v1/tasks/${encodeURIComponent(id)}`, { consistency: "CONSISTENCY_STALE" })).task.desired;
    const shown = new Facts([
      ["Image", (one) => one.image ?? "", "id"],
      ["Command", (one) => [...(one.command ?? []), ...(one.args ?? [])].join(" "), "id"],
      ["Reserved", (one) => `${cores(one.requests?.cpuMillicores)} cores, ${bytes(Number(one.requests?.memoryMb ?? 0) * 2 ** 20)}`],
    ]);
    shown.update(spec ?? {});
    return spec ? shown.element : none("No details available.");
  });
  const logs = new LazyView("logs/viewer.js#logsSection", { store }, { task: id });
  const events = eventsOf({ store, access }, [`task/${id}`]);
  update();
  return new Page(id, heading(id, h("a", { href: "#/tasks" }, "Tasks")), terminal, absent, facts.element, logs.element,
    command.element, events.element)
    .also(store.on(["tasks", "nodes", "listed"], (changes) => (changes.get("tasks")?.has(id) || changes.has("nodes") || changes.has("listed")) && update()),
      () => logs.end(), () => command.end(), () => events.end());
}

function readiness(store, one) {
  if (stateOf(store, one) !== "RUNNING") return "";
  return one.observed.ready === false ? "no" : "yes";
}
