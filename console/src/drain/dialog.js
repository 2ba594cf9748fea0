// Drain a node after a preview of the effects on its tasks and volumes.

import { get } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { moment } from "../format.js";
import { sentence, stack, warnings } from "../operations/elements.js";
import { concurrentEdit, createWriter, rejection } from "../operations/requests.js";
import { prepare } from "../operations/steps.js";
import { Table } from "../table.js";
import { badge, button, buttonRow, notice } from "../ui/components.js";
import { field } from "../ui/fields.js";
import { redraw } from "../ui/live.js";
import { followDrain, readNode } from "./progress.js";

const DEADLINES = [["0", "No deadline"], ["60", "1 minute"], ["600", "10 minutes"], ["3600", "1 hour"]];
const OUTCOMES = {
  stays: ["stays on the node", "odd"],
  stranded: ["stops without replacement", "bad"],
  ends: ["stops", "idle"],
  finishes: ["finishes first", "busy"],
};

export function openDrain(context, { nodeId }) {
  const path = `/v1/nodes/${encodeURIComponent(nodeId)}/drain-preview`;
  const predict = (hasDeadline) => get(path, { hasDeadline });
  const load = async () => [await readNode(nodeId), { false: await predict(false), true: await predict(true) }];
  prepare(`Drain ${nodeId}`, load, ([node, previews]) => confirmDrain(node, previews, predict));
}

// `previews` contains one prediction for each value of `hasDeadline`.
function confirmDrain(node, previews, predict) {
  const write = createWriter("NodeService/UpdateNode", { check });
  const preview = stack();
  const hasDeadline = () => deadline.read() !== "0";
  const showPreview = () => redraw(preview, describePreview(previews[hasDeadline()]));
  const deadline = field({
    label: "Deadline", type: "select", options: DEADLINES, on: { change: showPreview },
    hint: "At the deadline, all remaining containers stop, even if they have no replacement.",
  });
  async function check({ drainDeadlineS }) {
    const variant = drainDeadlineS > 0;
    const accepted = new Set(listRisks(previews[variant]));
    previews[variant] = await predict(variant);
    if (listRisks(previews[variant]).some((risk) => !accepted.has(risk))) {
      showPreview();
      throw rejection("The cluster has changed. Review the updated preview, and confirm again.");
    }
    await requireSameDrain(node);
  }
  async function run() {
    await write({ nodeId: node.id, draining: true, drainDeadlineS: Number(deadline.read()) });
    followDrain(node.id);
  }
  showPreview();
  const content = stack(node.spec?.draining && currentDrainNotice(node), deadline.element, preview);
  const text = "The node gets no new containers until you uncordon it. The preview assumes that replacements start.";
  ask({ title: `Drain ${node.id}`, text, content, verb: "Drain", danger: true, wide: true, run });
  deadline.input.focus();
}

// The node's revision is not compared, because it also changes with the reports of the node's agent.
async function requireSameDrain({ id, spec }) {
  const current = (await readNode(id)).spec;
  if (["draining", "drainUntilMs"].some((name) => current?.[name] !== spec?.[name])) throw concurrentEdit(`Node ${id}`);
}

function currentDrainNotice({ id, spec }) {
  const deadline = moment(Number(spec.drainUntilMs)) || "none";
  return notice("busy", stack(
    h("p", {}, `A drain has already started (deadline: ${deadline}). Draining again replaces the deadline.`),
    buttonRow(button("Show progress", () => followDrain(id)))));
}

const listRisks = (preview) => [
  ...preview.unavailableWorkloads.map((name) => `${name} will have no running replica`),
  ...preview.dataWarnings,
];

function describePreview(preview) {
  const { tasks, volumes, interruptedWorkloads } = preview;
  const outcomeColumns = [
    { title: "Outcome", cell: outcomeBadge },
    { title: "Reason", cell: ({ reason }) => sentence(reason) },
  ];
  const taskColumn = { title: "Container", cell: ({ namespace, taskId }) => `${namespace}/${taskId}` };
  const volumeColumn = { title: "Volume", cell: ({ namespace, name }) => `${namespace}/${name}` };
  return [
    warnings(listRisks(preview), "bad"),
    interruptedWorkloads.length > 0
      && notice("odd", `These services will be down while they move: ${interruptedWorkloads.join(", ")}.`),
    tasks.some((task) => task.outcome === "stays")
      && notice("odd", "The drain will not finish, because some containers cannot move. They stay on the node."),
    volumes.some((volume) => volume.outcome === "moves")
      && notice("odd", "Snapshots do not move with a volume, so you can no longer revert to them. Backups are kept."),
    new Table({
      name: "Containers", columns: [taskColumn, ...outcomeColumns], rows: tasks, empty: "No container is affected.",
    }).element,
    volumes.length > 0 && new Table({
      name: "Volumes", columns: [volumeColumn, ...outcomeColumns], rows: volumes,
    }).element,
  ];
}

function outcomeBadge({ outcome, toNodeId }) {
  return outcome === "moves" ? badge(`moves to ${toNodeId}`, "good") : badge(...OUTCOMES[outcome] ?? [outcome]);
}
