// Show the plan of a workload: its changed fields, the effect on its tasks, and warnings.

import { h } from "../dom.js";
import { count, formatActor, formatPort } from "../format.js";
import { adaptMessage } from "../messages.js";
import { Table } from "../table.js";
import { badge, notice } from "../ui/components.js";
import { useStyles } from "../ui/lazy.js";
import { withHiddenPasswords } from "../ui/passwords.js";
import { toComposeKey } from "./compose_keys.js";

useStyles(import.meta.resolve("./changes.css"));

const NODES_MAX = 6;
const ACTIONS = {
  create: ["will be created", "good"],
  change: ["will change", "busy"],
  restart: ["will restart", "busy"],
  start: ["will start", "good"],
  stop: ["will stop", "bad"],
  remove: ["will be removed", "bad"],
  orphan: ["no longer in the file", "odd"],
  unchanged: ["unchanged", "idle"],
};
const ACTION_SYNONYMS = { created: "create", added: "create", changed: "change", removed: "remove" };

// Return the element for a PlannedWorkload. `action` can also be the action of a PlannedService or a ServiceChange.
// `isCompose` shows the fields as Compose keys.
export function workloadPlan(plan = {}, { title = plan.name, action = plan.action, notes = [], isCompose } = {}) {
  const kind = ACTION_SYNONYMS[action] ?? action;
  const nameField = isCompose ? toComposeKey : String;
  const rows = (plan.fields ?? []).flatMap(splitField).map((row) => ({ ...row, label: nameField(row.path) }));
  return h("div", { class: "change-card", "data-plan": title },
    h("div", { class: "change-heading" }, h("h3", {}, title), badge(...(ACTIONS[kind] ?? [kind, "idle"]))),
    rows.length ? fieldTable(title, rows, kind === "create") : null,
    noticeList([...describeTasks(plan), ...notes, describePoint(plan)], "note"),
    noticeList([
      plan.interrupted && `The service is unavailable during the update, because ${plan.interruptionReason}.`,
      ...describeOverwrittenEdits(plan, nameField), ...describeScheduling(plan), ...(plan.warnings ?? []),
    ], "warning"));
}

// Return a list of messages, or null if there are none. `kind` is "warning" or "note".
export function noticeList(texts = [], kind = "note") {
  const items = texts.filter(Boolean).map((text) => h("li", {}, formatMessage(text)));
  if (!items.length) return null;
  const list = h("ul", { class: "change-notes", "aria-label": kind === "warning" ? "Warnings" : "Notes" }, items);
  return kind === "warning" ? notice("odd", list) : list;
}

// Adapt a coordinator's message, and show its `quoted` parts as code.
export function formatMessage(text, adapt = adaptMessage) {
  const parts = adapt(text).split(/`([^`]+)`/);
  return parts.map((part, index) => (index % 2 ? h("code", {}, part) : part));
}

// Return a phrase such as " by admin", or an empty string if the author of a change is unknown.
export function byActor(actor) {
  return actor ? ` by ${formatActor(actor)}` : "";
}

function fieldTable(title, rows, isNew) {
  const columns = [
    { title: "Field", cell: (row) => h("code", {}, row.label) },
    ...(isNew ? [] : [{ title: "Current", cell: (row) => fieldValue(row.before, "before", row.path) }]),
    { title: "New", cell: (row) => fieldValue(row.after, "after", row.path) },
  ];
  const table = new Table({ name: `Planned settings of ${title}`, columns, rows }).element;
  return isNew ? h("details", {}, h("summary", {}, count(rows.length, "setting")), table) : table;
}

function fieldValue(value, side, path) {
  if (value === undefined) return h("span", { class: "dim" }, "not set");
  const text = typeof value === "string" && value ? value : JSON.stringify(value);
  return withHiddenPasswords(h("code", { class: `change-value ${side}` }, text), path.startsWith("env.") ? path : "");
}

// A mapping such as `env` becomes one row for each entry that differs.
function splitField({ path, before, after }) {
  const listRow = ["ingress", "ports"].includes(path) && diffLists(path, before, after);
  if (listRow) return [listRow];
  const [current, planned] = [before, after].map(parseMapping);
  if (!current || !planned) return [{ path, before: before || undefined, after: after || undefined }];
  return [...new Set([...current.keys(), ...planned.keys()])].sort()
    .map((name) => ({ path: `${path}.${name}`, before: current.get(name), after: planned.get(name) }))
    .filter((row) => JSON.stringify(row.before) !== JSON.stringify(row.after));
}

// Return a row with only the entries that differ, or null if there are none or a value is not a complete list.
function diffLists(path, before, after) {
  const format = (entry) => Object.entries(entry).filter(([, value]) => value !== 0)
    .map(([name, value]) => `${name}: ${typeof value === "string" ? formatPort(value) : JSON.stringify(value)}`).join("\n");
  const subtract = (entries, others) => entries.filter((entry) => !others.includes(entry)).join("\n\n") || undefined;
  try {
    const [current, planned] = [before, after].map((text) => JSON.parse(text || "[]").map(format));
    const row = { path, before: subtract(current, planned), after: subtract(planned, current) };
    return row.before || row.after ? row : null;
  } catch {
    return null;
  }
}

function parseMapping(text) {
  try {
    return !text || text.startsWith("{") ? new Map(Object.entries(JSON.parse(text || "{}"))) : null;
  } catch {
    return null;
  }
}

function describeTasks({ changesTemplate, starts = [], stops = [], waiting = [] }) {
  const steps = [describeStep(starts, "start"), describeStep(stops.filter((task) => !task.workload), "stop")];
  const summary = steps.filter(Boolean).join(", and ");
  if (changesTemplate) return [`All containers will be replaced.${summary ? ` In the first step, ${summary}.` : ""}`];
  return [summary && `${summary}.`, ...waiting.map((reason) => `Waiting: ${reason}`)];
}

function describePoint({ restorePoint }) {
  return restorePoint && `${restorePoint[0].toUpperCase()}${restorePoint.slice(1)}.`;
}

function describeStep(tasks, verb) {
  if (!tasks.length) return "";
  const nodes = [...new Set(tasks.map((task) => task.nodeId))].sort();
  const location = nodes.length > NODES_MAX ? count(nodes.length, "node") : nodes.join(", ");
  return `${count(tasks.length, "container")} will ${verb} on ${location}`;
}

function describeScheduling({ unplaced = [], stops = [] }) {
  const pending = countOccurrences(unplaced.map((slot) => slot.text));
  const preempted = countOccurrences(stops.map((task) => task.workload).filter(Boolean));
  return [
    ...pending.map(([reason, total]) => `${count(total, "container")} cannot be scheduled: ${reason}`),
    ...preempted.map(([workload, total]) => `${count(total, "container")} of ${workload} will be stopped to free capacity.`),
  ];
}

function countOccurrences(texts) {
  const totals = new Map();
  for (const text of texts) totals.set(text, (totals.get(text) ?? 0) + 1);
  return [...totals];
}

function describeOverwrittenEdits({ overwrittenEdits = [] }, nameField) {
  return overwrittenEdits.map(({ field, editedBy }) =>
    `\`${nameField(field)}\` was edited in the console${byActor(editedBy)}. This edit will be overwritten.`);
}
