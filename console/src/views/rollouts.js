// The rollout list, which shows the progress of the latest template change of each workload.
//
// The API has no operation that lists rollouts. Rollouts that may be incomplete are therefore fetched individually when
// this view opens and whenever the workloads are listed again. At most `ASKED_MAX` rollouts are fetched, starting with
// the most recently changed workloads. All other updates come from the watch.

import { get } from "../api.js";
import { h } from "../dom.js";
import { Facts, Page } from "../facts.js";
import { age, moment, word } from "../format.js";
import { workloadPath } from "../refresh.js";
import { to } from "../router.js";
import { Table } from "../table.js";

const ASKED_MAX = 300;
const CONCURRENCY = 4;
const phase = (record) => word(record.phase, "ROLLOUT_PHASE_");
const toneOf = (record) => phase(record);

export function rollouts({ store }, parts, values) {
  const table = new Table({
    isLoaded: () => store.listed,
    name: "Rollouts", values, sort: "-began", keyOf: ([id]) => id, empty: "No rollouts yet.",
    rows: () => [...store.rollouts],
    columns: [
      { key: "workload", title: "Workload", cell: ([id]) => id, href: ([id]) => to("workloads", ...id.split("/")) },
      { key: "phase", title: "Phase", cell: ([, one]) => phase(one), tone: ([, one]) => toneOf(one) },
      { key: "progress", title: "Completed steps", kind: "number", cell: ([, one]) => one.progress ?? 0, sort: ([, one]) => Number(one.progress ?? 0) },
      { key: "generation", title: "Generation", kind: "number", cell: ([, one]) => one.generation ?? "", sort: ([, one]) => Number(one.generation ?? 0) },
      { key: "began", title: "Started", cell: ([, one]) => moment(one.startedAtMs), sort: ([, one]) => Number(one.startedAtMs ?? 0) },
      { key: "since", title: "Time in phase", cell: ([, one]) => age(one.sinceMs), sort: ([, one]) => -Number(one.sinceMs ?? 0) },
      { key: "reason", title: "Reason", kind: "wide", cell: ([, one]) => one.reason || one.cause || "" },
    ],
  });
  askForOpen(store);
  const page = new Page("Rollouts", h("h1", {}, "Rollouts"), table.element);
  page.take = (next) => table.take(next);
  return page.also(store.on(["rollouts", "listed"], () => table.update()), store.on("listed", () => askForOpen(store)), () => table.end());
}

export async function askForOpen(store) {
  if (!store.listed || store.asksRollouts) return;
  store.asksRollouts = true;
  const open = [...store.workloads].filter(([id, one]) => isOpen(one.record, store.rollouts.get(id)))
    .sort(([, a], [, b]) => Number(b.record.updatedAtMs ?? 0) - Number(a.record.updatedAtMs ?? 0)).slice(0, ASKED_MAX).map(([id]) => id);
  const work = async () => { for (let id = open.shift(); id; id = open.shift()) await fetchRollout(store, id, workloadPath(id)); };
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
  store.asksRollouts = false;
}

const isOpen = (workload, rollout) => Number(workload.rolloutGeneration ?? 0) > 0
  && (rollout?.rollout !== workload.rolloutGeneration || rollout.phase !== "ROLLOUT_PHASE_COMPLETED");

export async function fetchRollout(store, id, path) {
  try {
    const values = { consistency: "CONSISTENCY_STALE", minRevision: store.link.revision ?? "" };
    const { header, rollout } = await get(`${path}/rollout`, values);
    store.putRollout(id, rollout ?? null, Number(header.revision));
  } catch {
    // Ignore the error. The connection status bar already reports connection problems.
  }
}

export function rolloutFacts() {
  return new Facts([
    ["Phase", phase, "state"],
    ["Reason", (one) => one.reason ?? ""],
    ["Cause", (one) => one.cause ?? ""],
    ["Completed steps", (one) => one.progress ?? 0],
    ["Generation", (one) => `${one.generation ?? 0}, previously ${one.stableGeneration ?? 0}`],
    ["Rollback of", (one) => (Number(one.rollbackOf ?? 0) ? `generation ${one.rollbackOf}` : "")],
    ["Started", (one) => moment(one.startedAtMs)],
    ["Time in phase", (one) => age(one.sinceMs)],
  ]);
}
