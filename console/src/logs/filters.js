// The form that selects logs. Its values are strings, and can be stored in the URL.

import { h } from "../dom.js";
import { stateOf } from "../fold.js";
import { moment } from "../format.js";
import { field, readFields } from "../ui/fields.js";
import { setOptions } from "../ui/options.js";

export const TYPING_DELAY_MS = 400;
const CONTEXT_MS = 5000;
export const RANGES = [
  ["", "Any time"], ["900", "Last 15 minutes"], ["3600", "Last hour"], ["21600", "Last 6 hours"],
  ["86400", "Last 24 hours"], ["604800", "Last 7 days"], ["custom", "Custom"],
];

export const toLocalInput = (timeMs) => (Number(timeMs) ? moment(timeMs).replace(" ", "T") : "");
export const fromLocalInput = (text) => (text ? String(new Date(text).getTime()) : "");

export class LogFilters {
  // `scope` contains the namespace, workload or task that the user cannot change.
  constructor(store, scope, onChange) {
    Object.assign(this, { _store: store, _scope: scope, _onChange: onChange });
    this._seenTasks = new Set();
    this._fields = Object.fromEntries([
      { name: "search", label: "Search", type: "search", maxlength: 500 },
      { name: "workload", label: "Service", type: "select" },
      { name: "task", label: "Container", type: "select" },
      { name: "attempt", label: "Attempt", type: "number", min: 1, placeholder: "All" },
      { name: "range", label: "Time range", type: "select", options: RANGES },
      { name: "from", label: "From", type: "datetime-local", step: 1 },
      { name: "to", label: "To", type: "datetime-local", step: 1 },
    ].map((options) => [options.name, field({ ...options, required: false })]));
    const input = ({ target }) => {
      clearTimeout(this._timer);
      if (target.tagName === "SELECT") this._apply(target.name);
      else this._timer = setTimeout(() => this._apply(target.name), TYPING_DELAY_MS);
    };
    this.element = h("div", { class: "log-filters", role: "search", "aria-label": "Log filters", on: { input } },
      Object.values(this._fields).map(({ element }) => element));
  }

  end() { clearTimeout(this._timer); }

  get values() {
    const values = readFields(Object.values(this._fields));
    const [from, to] = [values.from, values.to].map((text) => (values.range === "custom" ? fromLocalInput(text) : ""));
    return { ...values, from, to };
  }

  set values({ search = "", workload = "", task = "", attempt = "", range = "", from, to }) {
    clearTimeout(this._timer);
    const texts = { search, attempt, range, from: toLocalInput(from), to: toLocalInput(to) };
    for (const [name, text] of Object.entries(texts)) this._fields[name].input.value = text;
    this._seenTasks.clear();
    this.refresh({ workload, task });
  }

  // The selection for `readLogs`. The range includes the whole of its last second.
  get selection() {
    const { range, from, to, attempt, ...selection } = { ...this.values, ...this._scope };
    return {
      ...selection, attempt: selection.task ? attempt : "", sinceS: Number(range) || undefined,
      fromMs: Number(from), toMs: to ? Number(to) + 999 : undefined,
    };
  }

  // Offer a task that occurs in the logs, even if the cluster no longer stores it.
  addTask(taskId) { this._seenTasks.add(taskId); }

  showContext({ taskId, atMs }) {
    const range = { range: "custom", from: atMs - CONTEXT_MS, to: atMs + CONTEXT_MS };
    this.values = { workload: this.values.workload, task: taskId, ...range };
    this._onChange();
  }

  // Update the options, and hide the fields that do not apply.
  refresh({ workload, task } = this.values) {
    const { _scope: scope, _fields: fields } = this;
    setOptions(fields.workload.input, [["", "All services"], ...this._listWorkloads(workload)], workload);
    setOptions(fields.task.input, [["", "All containers"], ...this._listTasks(scope.workload ?? workload, task)], task);
    fields.workload.element.hidden = Boolean(scope.workload || scope.task);
    fields.task.element.hidden = Boolean(scope.task);
    fields.attempt.element.hidden = !(scope.task || task);
    for (const { element } of [fields.from, fields.to]) element.hidden = fields.range.read() !== "custom";
  }

  _apply(name) {
    if (name === "workload") this.values = { ...this.values, task: "", attempt: "" };
    if (name === "task") this._fields.attempt.input.value = "";
    this.refresh();
    this._onChange();
  }

  _listWorkloads(selected) {
    const names = [...this._store.workloads.values()]
      .filter(({ record }) => record.namespace === this._scope.namespace).map(({ record }) => record.name);
    return sortUnique([...names, selected]).map((name) => [name, name]);
  }

  _listTasks(workload, selected) {
    const { _store: store } = this;
    const stored = [...store.tasks.values()].map((task) => task.desired)
      .filter((task) => task.namespace === this._scope.namespace && (!workload || task.workload === workload));
    const describe = (id) => (store.tasks.has(id) ? stateOf(store, store.tasks.get(id)).toLowerCase() : "removed");
    return sortUnique([...stored.map((task) => task.id), ...this._seenTasks, selected])
      .map((id) => [id, store.listed ? `${id} (${describe(id)})` : id]);
  }
}

function sortUnique(names) {
  return [...new Set(names)].filter(Boolean).sort();
}
