// Run a workload once, and follow the run to its result.

import { get } from "../api.js";
import { pathOf, readWorkload } from "../changes/workloads.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { word } from "../format.js";
import { factList, link, progressNotice, stack, warnings } from "../operations/elements.js";
import { concurrentEdit, createWriter, operationOf } from "../operations/requests.js";
import { failed, followProgress, pending, prepare, succeeded } from "../operations/steps.js";

const START_RUN = "RunService/StartRun";
const ACTIVE_STATES = ["PENDING", "RUNNING", "UNKNOWN"];
export const RUN_OPERATION = operationOf(START_RUN);

export const readRuns = (subject, signal) => get(`${pathOf(subject)}/runs`, {}, { signal });
export const logLink = (run) => run.taskId && link(`Logs of run ${run.number}`, "tasks", run.taskId);

export function openRun(context, { namespace, name }) {
  const subject = { namespace, name };
  const title = `Run ${namespace}/${name} now`;
  const load = () => Promise.all([readWorkload(subject), readRuns(subject)]);
  prepare(title, load, ([{ record }, { runs }]) => {
    const write = createWriter(START_RUN, { check: () => requireSameTemplate(record) });
    async function run() {
      const { number } = await write(subject);
      followProgress(title, async (signal) => describeRun(await readRuns(subject, signal), number));
    }
    const text = "The run uses the service's image, variables and volumes, and receives no traffic.";
    ask({ title, text, content: describePlan(record.spec, runs), verb: "Run now", run });
  });
}

async function requireSameTemplate(record) {
  const { uid, taskGeneration } = (await readWorkload(record)).record;
  if (uid !== record.uid || taskGeneration !== record.taskGeneration) throw concurrentEdit(`Service ${record.name}`);
}

function describePlan(spec, runs) {
  const command = [...spec.command, ...spec.args].join(" ");
  const active = runs.filter((run) => ACTIVE_STATES.includes(run.state));
  return stack(
    factList(["Image", spec.image], ["Command", command && h("code", {}, command)]),
    warnings(active.map((run) => `run ${run.number} has not finished yet`)));
}

function describeRun({ runs }, number) {
  const run = runs.find((other) => other.number === number);
  if (!run) return failed(`the result of run ${number} is unknown, because the run is no longer in the history`);
  const logs = run.taskId ? h("p", {}, logLink(run)) : null;
  const state = `${word(run.state)}${run.message && `: ${run.message}`}`;
  if (run.state === "SUCCEEDED") return succeeded(`run ${number} succeeded`, logs);
  if (ACTIVE_STATES.includes(run.state)) return pending(progressNotice(`run ${number} is ${state}`), logs);
  return failed(`run ${number} ${state}`, logs);
}
