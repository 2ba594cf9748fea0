// The revision history of workloads that do not belong to a Compose project, and therefore have no releases.

import { get } from "../api.js";
import { isComposeService, pathOf } from "../changes/workloads.js";
import { fill, h } from "../dom.js";
import { Table } from "../table.js";
import { button, panel, timeAgo } from "../ui/components.js";
import { field } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { openUndo } from "./rollback.js";

const POLL_MS = 4000;

// Return {element, end}. The panel shows one workload at a time, and is hidden if there are no such workloads.
export function revisionsPanel(context, namespace, initialName) {
  const selector = field({ label: "Service", type: "select", on: { change: showSelected } });
  const history = h("div");
  const description = "Services that were deployed from manifests are rolled back individually.";
  const element = panel({ title: "Revisions", description }, selector.element, history);
  let listedNames = null;
  let list = null;

  function updateOptions() {
    const names = [...context.store.workloads.values()]
      .filter(({ record }) => record.namespace === namespace && !isComposeService(record))
      .map(({ record }) => record.name).sort();
    if (names.join() === listedNames) return;
    listedNames = names.join();
    const previous = selector.read();
    fill(selector.input, names.map((name) => h("option", { selected: name === (previous || initialName) }, name)));
    element.hidden = !names.length;
    if (selector.read() !== previous) showSelected();
  }

  function showSelected() {
    const name = selector.read();
    list?.end();
    list = name ? revisionList(context, { namespace, name }) : null;
    fill(history, list?.element);
  }

  const unsubscribe = context.store.on(["workloads", "listed"], updateOptions);
  updateOptions();
  return { element, end: () => { unsubscribe(); list?.end(); } };
}

function revisionList(context, target) {
  const columns = [
    { title: "Generation", cell: ({ generation, current }) => [h("strong", {}, generation), current && " (current)"] },
    { title: "Changes", cell: ({ changes }) => changes.join(", ") },
    { title: "Replaced", cell: ({ replacedAtMs, reason }) => [timeAgo(replacedAtMs), reason && ` (${reason})`] },
  ];
  const rollbackButton = ({ generation, current }) =>
    !current && button(`Roll back to generation ${generation}`, () => openUndo(context, { ...target, generation }));
  if (context.access.may("POST /v1/workloads/{namespace}/{name}/rollout/undo", target.namespace)) {
    columns.push({ title: "Actions", kind: "controls", cell: rollbackButton });
  }
  return live(
    (signal) => get(`${pathOf(target)}/revisions`, {}, { signal }),
    ({ revisions }) => new Table({ name: `Revisions of ${target.name}`, columns, rows: revisions }).element,
    { everyMs: POLL_MS },
  );
}
