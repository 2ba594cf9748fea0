// Call RPCs by name, for the dialogs that manage volumes, jobs, drains and integrations.

import { ApiError, call, newKey } from "../api.js";
import { localizeTimes } from "../time_zone.js";

// The parts of the console that replace the commands in the coordinator's messages.
const REPLACEMENTS = [
  [/^backup (target|key)/, "Settings > Backups"],
  [/^backup enable(?!.*--)/, "“Enable backups”"],
  [/^backup run/, "“Back up now”"],
  [/^backup verify/, "“Verify newest backup”"],
  [/^backup restore.*--cancel/, "“Cancel restore”"],
  [/^backup restore.*--undo/, "“Undo restore”"],
  [/^backup restore(?!.*--node)/, "“Restore”"],
  [/^(backup (list|status)|volume (get|snapshots|adopt))/, "the volume's page"],
  [/^volume list/, "the Volumes tab"],
  [/^volume undelete/, "“Undelete”"],
  [/^volume failover/, "“Fail over”"],
  [/^volume protect/, "the standby settings"],
  [/^volume unprotect/, "“Remove standby”"],
  [/^(compose )?rollback.*--with-data/, "“Roll back with data”"],
  [/^rollback --to (\d+)$/, "“Roll back to release $1”"],
  [/^compose start/, "“Start”"],
  [/^node uncordon/, "“Uncordon” on the node's page"],
  [/^workload runs?\b/, "the Jobs tab"],
];

// The phrases that name an option outside of a command, and their wording for a dialog.
const OPTION_PHRASES = [
  ["add `--with-data`", "choose “Restore the data too”"],
  ["pass --only", "select “Only this volume”"],
  ["pass --as NAME", "enter a new name"],
  [" or --as NAME", " or under a new name"],
  [/choose another name (for|with) --as.*/, "enter another name"],
  ["omit --node", "let the cluster choose the node"],
  [/(backup|node) with --(id ID or --at TIME|id|at|node)/g, "$1"],
  [/(time:|or) --at '([^']+)'/g, "$1 $2"],
  [/give the time in UTC.*/, "enter an earlier time"],
];

// Adapt a message that the coordinator has written for the CLI. A command without a replacement is not changed.
export function replaceCommands(message) {
  const reworded = OPTION_PHRASES.reduce((text, [phrase, wording]) => text.replace(phrase, wording), message);
  return localizeTimes(replaceQuotedCommands(reworded));
}

function replaceQuotedCommands(message) {
  return message.replace(/(run )?`cloudless ([^`]+)`/g, (original, verb, command) => {
    const [pattern, replacement] = REPLACEMENTS.find(([candidate]) => candidate.test(command)) ?? [];
    return pattern ? `${verb ? "use " : ""}${replacement.replace("$1", pattern.exec(command)[1])}` : original;
  });
}

// Return the name under which `access.may` lists a method such as "RunService/StartRun".
export const operationOf = (method) => `POST /v1/${method}`;

export async function callMethod(method, body, options = {}) {
  try {
    return await call("POST", `/v1/${method}`, { body, timeoutS: 25, ...options });
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    throw Object.assign(error, { message: replaceCommands(error.message), hint: replaceCommands(error.hint) });
  }
}

// Return a function that calls a method. If a call repeats the previous request, the change takes effect once.
//
// `check(body)` runs before each attempt, and throws if it finds a concurrent edit. It is skipped if an earlier attempt
// may have been applied, because it would then mistake that attempt for a concurrent edit.
export function createWriter(method, { check, ...options } = {}) {
  let request = {};
  return async (body) => {
    const content = JSON.stringify(body);
    if (content !== request.content) request = { content, key: newKey(), mayBeApplied: false };
    if (!request.mayBeApplied) await check?.(body);
    try {
      return await callMethod(method, body, { ...options, headers: { "Idempotency-Key": request.key } });
    } catch (error) {
      request.mayBeApplied ||= !(error instanceof ApiError) || error.status >= 500;
      throw error;
    }
  };
}

// Return an error that a dialog shows like a rejection by the coordinator.
export const rejection = (detail) => new ApiError({ detail }, 400);

export const concurrentEdit = (subject) =>
  rejection(`${subject} changed after you opened this dialog. Close the dialog and start again.`);
