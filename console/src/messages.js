// Adapt the coordinator's messages, which the CLI prints too, to the console.
//
// The rules replace only identifiers, such as commands, paths and field names, and never depend on the wording around
// them. A message suits both interfaces if it gives its advice in words, and quotes the CLI's syntax in parentheses:
// "restore only this volume (`--only`)".

import { formatActor, formatPort } from "./format.js";
import { localizeTimes } from "./time_zone.js";

/** @type {[RegExp, string][]} The parts of the console that do the work of a command. */
const CONTROLS = [
  [/^backup (target (add|list)|key$)/, "Settings > Backups"],
  [/^protect \S+ --backup-to/, "Settings > Backups"],
  [/^(notify |protect \S+ --(notify|heartbeat))/, "Settings > Notifications"],
  [/^backup enable(?!.*--)/, "“Enable backups”"],
  [/^backup enable \S+ --method snapshot$/, "the method “Snapshots in the pool” in the backup settings"],
  [/^backup enable \S+ --method auto$/, "the method “Automatic” in the backup settings"],
  [/^backup run/, "“Back up now”"],
  [/^backup verify/, "“Verify newest backup”"],
  [/^backup restore.*--cancel/, "“Cancel restore”"],
  [/^backup restore.*--undo/, "“Undo restore”"],
  [/^backup restore(?!.*--(node|as))/, "“Restore”"],
  [/^(backup (list|status)|volume (get|snapshots|adopt))/, "the volume's page"],
  [/^volume list/, "the Volumes tab"],
  [/^volume failover/, "“Fail over”"],
  [/^volume protect/, "the standby settings"],
  [/^volume unprotect/, "“Remove standby”"],
  [/^(compose )?rollback.*--with-data/, "“Roll back with data”"],
  [/^rollback (?:-p \S+ )?--to (\d+)$/, "“Roll back to release $1”"],
  [/^(compose history|rollback$)/, "the Releases tab"],
  [/^compose start/, "“Start”"],
  [/^((compose|task|workload) )?logs\b/, "the Logs tab"],
  [/^workload explain/, "the service's page"],
  [/^workload runs?\b/, "the Jobs tab"],
  [/^image outdated/, "the Services tab"],
  [/^secret (set|list)/, "the Secrets tab"],
  [/^ingress list/, "the Routes tab"],
  [/^ingress maintenance off/, "“End maintenance”"],
  [/^node uncordon/, "“Uncordon” on the node's page"],
  [/^node list/, "Cluster > Nodes"],
  [/^status$/, "the problems on the Projects page"],
];

const CLI_SYNTAX = / \((?:see |run )?`(?:--|cloudless )[^()]*\)/g;
// A command that starts a clause is its subject, which the name of a button cannot replace.
const COMMAND = /(?:\b([Rr]un) |(?<=\w ))`cloudless ([^`]+)`/g;
const OPTION = /(^|[\s`(])--[a-z]/;
const MANUAL_PAGE = /(?<![^\s(])docs\/(guide|reference|runbook)s?\/([\w-]+)\.md(?:#[\w-]+)?/g;
const MANIFEST_FIELD = /(?<![^\s`(])spec\.((?:\w|\.\w|\[\d*\])+)/g;
const GENERATED_PORT = /(?<=\bport )(?:tcp|udp)-\d+\b/g;
const USER = /(?<!\S)person\/\S+/g;

/**
 * Replace what a browser cannot use. A command stays if the console has no control for it.
 * @param {string} text
 */
export function adaptReferences(text) {
  return localizeTimes(text)
    .replace(CLI_SYNTAX, "")
    .replace(COMMAND, nameControl)
    .replace(MANUAL_PAGE, "the $2 $1 in the manual");
}

/**
 * Like `adaptReferences`, but also replace internal names. The result does not locate an error in a manifest.
 * @param {string} text
 */
export function adaptMessage(text) {
  return adaptReferences(text)
    .replace(MANIFEST_FIELD, formatField)
    .replace(GENERATED_PORT, formatPort)
    .replace(USER, formatActor);
}

/**
 * Return "" for a hint whose advice is to pass an option.
 * @param {string} hint
 */
export function adaptHint(hint = "") {
  const adapted = adaptMessage(hint);
  return OPTION.test(adapted.replace(/`cloudless [^`]+`/g, "")) ? "" : adapted;
}

/**
 * Return the words for a field of a request or a manifest, such as "max lag" for `max_lag_s`.
 * @param {string} path
 */
export function formatField(path) {
  if (/^[a-z\d_]+$/.test(path)) return path.replace(/_m?s$/, "").replaceAll("_", " ");
  return path.replace(/^spec\./, "").replace(/\[\d*\]/g, "");
}

/**
 * @param {string} original
 * @param {string | undefined} verb
 * @param {string} command
 */
function nameControl(original, verb, command) {
  const [pattern, name] = CONTROLS.find(([candidate]) => candidate.test(command)) ?? [];
  if (!pattern || !name) return original;
  const control = name.replace("$1", pattern.exec(command)?.[1] ?? "");
  return verb ? `${verb === "Run" ? "Use" : "use"} ${control}` : control;
}
