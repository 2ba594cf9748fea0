// The workload list.

import { h } from "../dom.js";
import { Page } from "../facts.js";
import { age, word } from "../format.js";
import { stateWithOutages } from "../problems/list.js";
import { workloadId } from "../refresh.js";
import { to } from "../router.js";
import { Table } from "../table.js";

const summary = (workload) => workload.summary ?? {};

export function workloads({ store }, parts, values) {
  const stateOf = (workload) => stateWithOutages(store.status, workloadId(workload), workload.summary);
  const table = new Table({
    isLoaded: () => store.listed,
    name: "Workloads", values, rows: () => [...store.workloads.values()], keyOf: workloadId,
    empty: "No workloads yet. You can deploy an application on the Projects page.",
    columns: [
      { key: "name", title: "Name", cell: (one) => one.record.name, href: (one) => to("workloads", one.record.namespace, one.record.name) },
      { key: "state", title: "State", cell: (one) => word(stateOf(one)), tone: stateOf },
      { key: "namespace", title: "Namespace", cell: (one) => one.record.namespace },
      { key: "running", title: "Running", kind: "number", cell: progress, sort: (one) => Number(summary(one).running ?? 0) },
      { key: "ready", title: "Ready", kind: "number", cell: (one) => summary(one).ready ?? 0, sort: (one) => Number(summary(one).ready ?? 0) },
      { key: "pending", title: "Pending", kind: "number", cell: (one) => missing(one) || "", sort: missing },
      { key: "failed", title: "Failed", kind: "number", cell: (one) => Number(summary(one).failed ?? 0) || "", sort: (one) => Number(summary(one).failed ?? 0) },
      { key: "updated", title: "Updated", kind: "number", cell: (one) => summary(one).updated ?? 0, sort: (one) => Number(summary(one).updated ?? 0) },
      { key: "age", title: "Age", cell: (one) => age(one.record.createdAtMs), sort: (one) => -Number(one.record.createdAtMs ?? 0) },
      { key: "runs", title: "Image or command", kind: "wide", cell: runs },
    ],
  });
  const page = new Page("Workloads", h("h1", {}, "Workloads"), table.element);
  page.take = (next) => table.take(next);
  return page.also(store.on(["workloads", "listed", "status"], () => table.update()), () => table.end());
}

// Format the number of running tasks out of the desired number. For a job that has completed tasks and no running
// tasks, format the number of completed tasks instead.
export function progress(one) {
  const { desired = 0, running = 0, completed = 0 } = summary(one);
  if (Number(completed) && !Number(running)) return `${completed} of ${desired} completed`;
  return `${running} of ${desired}`;
}

// Return the number of desired tasks that are not running, completed or in an unknown state.
export function missing(one) {
  const { desired = 0, running = 0, completed = 0, unknown = 0 } = summary(one);
  return Math.max(0, Number(desired) - Number(running) - Number(completed) - Number(unknown));
}

function runs(one) {
  const spec = one.record.spec ?? {};
  return spec.image || (spec.command ?? []).join(" ");
}
