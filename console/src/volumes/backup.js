// Request a backup or a verification, and follow it to its result.

import { ask } from "../dialog.js";
import { warnings } from "../operations/elements.js";
import { createWriter } from "../operations/requests.js";
import { failed, followProgress, pending, succeeded } from "../operations/steps.js";
import { VOLUME_ACTIONS } from "./actions.js";
import { formatVolume, readBackups } from "./queries.js";
import { pendingKeyNotice } from "./recovery_key.js";
import { operationProgress } from "./status.js";

export function openBackup(context, subject) {
  confirmRun(context, subject, "backup", {
    title: `Back up ${subject.namespace}/${formatVolume(subject.name)}`,
    text: "The volume's containers keep running, but they may be frozen briefly so that the backup is consistent. "
      + "The new backup counts toward the retention, so an older backup may expire.",
    verb: "Back up",
  });
}

export function openVerification(context, subject) {
  confirmRun(context, subject, "verification", {
    title: `Verify the newest backup of ${subject.namespace}/${formatVolume(subject.name)}`,
    text: "The backup is restored to a temporary directory and checked. The volume is not affected.",
    verb: "Verify",
  });
}

function confirmRun(context, subject, noun, question) {
  const write = createWriter(VOLUME_ACTIONS.backUp.method);
  async function run() {
    const started = await write({ namespace: subject.namespace, volume: subject.name, verify: noun !== "backup" });
    const check = async (signal) => describeRun(await readBackups(subject, signal), started, noun);
    followProgress(question.title, check, started.recoveryKeyPending && pendingKeyNotice(context));
  }
  ask({ ...question, run });
}

function describeRun({ repositories, omittedHostPaths = [] }, { repositoryId, target, requestNumber }, noun) {
  const info = repositories.find(({ repository }) => repository.id === repositoryId && repository.target === target);
  if (!info) return failed(`the ${noun} did not finish, because its repository was deleted`);
  const operation = info.repository[noun];
  if (Number(operation.completed) < Number(requestNumber)) {
    const errors = operation.error ? [`an earlier attempt failed: ${operation.error}`] : [];
    return pending(operationProgress(noun, operation), warnings(errors));
  }
  if (operation.error) return failed(`the ${noun} failed: ${operation.error}`);
  if (noun === "backup" && info.targetUploading) return pending("storing pushed images and folders");
  if (noun === "backup" && info.targetFailed) return failed(`the volume was backed up, but ${info.targetWarning}`);
  if (noun === "backup" && omittedHostPaths.length) {
    const paths = omittedHostPaths.map(({ path, workload }) => `${path} of service ${workload}`).join(", ");
    return failed(`the volume was backed up, but these host paths, external volumes or drives get no backup: ${paths}. `
      + "Move their data into a volume, or exclude them with `cloudless backup disable --host-path PATH`");
  }
  return succeeded(`the ${noun} succeeded (target ${target})`, warnings([info.targetWarning].filter(Boolean)));
}
