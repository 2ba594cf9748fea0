// Enable, change and disable the scheduled backups of a volume, or of a whole project if the name is empty.

import { get } from "../api.js";
import { ask, showInfo } from "../dialog.js";
import { h } from "../dom.js";
import { bytes } from "../format.js";
import { factList, stack, warnings } from "../operations/elements.js";
import { callMethod, concurrentEdit, createWriter, operationOf } from "../operations/requests.js";
import { prepare } from "../operations/steps.js";
import { notice } from "../ui/components.js";
import { VOLUME_ACTIONS } from "./actions.js";
import { findPolicy, formatVolume, readBackups } from "./queries.js";
import { pendingKeyNotice } from "./recovery_key.js";
import { describeRetention, describeSchedule, joinNames } from "./status.js";

const VALIDATE = "VolumeBackupService/ValidateBackupSettings";
const DEFAULTS = {
  target: "", schedule: "0 3 * * *", timeZone: "", keepLast: "3", keepDaily: "7", keepWeekly: "4", keepMonthly: "6",
  method: "",
};
const METHODS = {
  "": "Automatic", snapshot: "Snapshots in the pool", live: "Live copy of plain files",
  postgresql: "PostgreSQL dump", mysql: "MySQL or MariaDB dump",
};
const CONVERSION_NOTICE = "Unless the volume is already in the node's Btrfs pool, it moves there and its containers restart "
  + "once. The pool never shrinks, and can halve database throughput.";
const PERIODS = { keepLast: "Newest", keepDaily: "Daily", keepWeekly: "Weekly", keepMonthly: "Monthly" };

const describeScope = ({ namespace, name }) => (name ? `${namespace}/${formatVolume(name)}` : `project ${namespace}`);
const readPolicy = async (subject) =>
  ({ ...DEFAULTS, ...findPolicy((await readBackups(subject)).policies, subject.name) });

export function openPolicy(context, subject) {
  const title = `Scheduled backups of ${describeScope(subject)}`;
  const readTargets = () => (context.access.may("GET /v1/backup-targets") ? get("/v1/backup-targets") : {});
  prepare(title, () => Promise.all([readPolicy(subject), readTargets()]), ([policy, { targets }]) => {
    const fields = buildFields(subject, policy, targets);
    const showForm = (values) => ask({
      title, fields: fields.map((field) => ({ ...field, value: values[field.name] })), verb: "Review changes",
      async run(settings) {
        await validate(context, buildRequest(subject, policy, settings));
        confirmPolicy(context, subject, title, policy, settings, () => showForm(settings));
      },
    });
    showForm(policy);
  });
}

function buildRequest({ namespace, name }, policy, settings) {
  const changes = Object.entries(settings).filter(([setting, value]) => value !== policy[setting]);
  return { namespace, volume: name, ...Object.fromEntries(changes) };
}

// The previous release lacks the method.
async function validate({ access }, request) {
  if (access.may(operationOf(VALIDATE), request.namespace)) await callMethod(VALIDATE, request, { isRead: true });
}

// A user who is bound to namespaces cannot list the targets, but can enter a name.
function buildFields(subject, policy, targets) {
  const names = new Set([policy.target, ...(targets ?? []).map((target) => target.name)].filter(Boolean));
  return [
    { name: "schedule", label: "Schedule", hint: "A cron expression. For example, 0 3 * * * is every day at 03:00." },
    { name: "timeZone", label: "Time zone", placeholder: "UTC", required: false },
    {
      name: "target", label: "Target", type: targets ? "select" : "text", options: [["", "Default"], ...names],
      required: false, hint: "The default is the oldest target, or another node if there is no target.",
    },
    ...(subject.name && !policy.dumpCommand?.length
      ? [{ name: "method", label: "Method", type: "select", options: Object.entries(METHODS), required: false }] : []),
    ...Object.entries(PERIODS).map(([name, period]) =>
      ({ name, label: `${period} backups to keep`, type: "number", min: 0, max: 10_000 })),
  ];
}

function confirmPolicy(context, subject, title, policy, settings, onBack) {
  const write = createWriter(VOLUME_ACTIONS.enableBackups.method, { check });
  const request = buildRequest(subject, policy, settings);
  const keepsFewer = Object.keys(PERIODS).some((name) => Number(settings[name]) < Number(policy[name]));
  const compare = (describe) =>
    [...new Set((policy.enabled ? [policy, settings] : [settings]).map(describe))].join(" → ");
  const content = stack(
    factList(
      ["Volumes", formatVolume(subject.name) || "All current and future volumes without their own settings"],
      ["Schedule", compare(describeSchedule)],
      ["Target", compare(({ target }) => target || "Default")],
      ...("method" in settings ? [["Method", compare(({ method }) => METHODS[method] ?? method)]] : []),
      ["Retention", compare(describeRetention)]),
    request.method === "snapshot" && notice("odd", CONVERSION_NOTICE),
    (keepsFewer || !policy.enabled) && notice("odd", "Backups beyond this retention will be deleted permanently."));
  async function check() {
    if ((await readPolicy(subject)).updatedAtMs !== policy.updatedAtMs) throw concurrentEdit("The backup settings");
  }
  async function run() {
    showEnabled(context, title, await write(request));
  }
  ask({ title, content, verb: policy.enabled ? "Save" : "Enable backups", danger: keepsFewer, onBack, run });
}

function describeCovered({ name, target, method, notes = [], monthlyDownloadBytes, needsTestRestore }) {
  const downloadBytes = Number(monthlyDownloadBytes);
  return [
    `Volume ${name} will be backed up to ${target}.`, method && `Method: ${method}.`, ...notes,
    needsTestRestore && "The dump has not been tested yet. The volume's page shows the result of the test restore.",
    downloadBytes && `Verifications and checks download about ${bytes(downloadBytes)} per month before compression.`,
  ].filter(Boolean).join(" ");
}

function showEnabled(context, title, response) {
  showInfo(title, stack(
    notice("good", "Backups are enabled."),
    response.volumes.map((volume) => h("p", {}, describeCovered(volume))),
    warnings(response.uncovered.map(({ subject, reason }) => `${subject} is not covered: ${reason}`)),
    warnings(response.warnings),
    response.recoveryKeyPending && pendingKeyNotice(context)));
}

export function openDisable(context, subject) {
  const title = `Disable the backups of ${describeScope(subject)}`;
  const write = createWriter(VOLUME_ACTIONS.disableBackups.method);
  async function run() {
    const { stillEnabled } = await write({ namespace: subject.namespace, volume: subject.name });
    const names = joinNames(stillEnabled);
    showInfo(title, h("p", {}, "Scheduled backups are disabled.",
      names && ` These volumes have their own settings and are still backed up: ${names}.`));
  }
  const text = "Data that is written from now on will have no backup. The settings and existing backups are kept.";
  ask({ title, text, verb: "Disable backups", danger: true, run });
}
