// The settings tab for the locations that store volume backups.

import { get } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { detail } from "../operations/elements.js";
import { createWriter, operationOf } from "../operations/requests.js";
import { prepare } from "../operations/steps.js";
import { liveStatus } from "../operations/status_view.js";
import { Table } from "../table.js";
import { badge, button, notice, panel } from "../ui/components.js";
import { pendingKeyNotice } from "../volumes/recovery_key.js";
import { openTarget, SET_TARGET } from "./target_dialog.js";

export function backupTargetsTab(context) {
  const canEdit = context.access.may(operationOf(SET_TARGET));
  const buildButtons = (target) => canEdit && [
    target.url.includes("://") && button("Replace credentials", () => openTarget(context, target, list.refresh)),
    button("Remove", () => openRemove(target, list.refresh), { kind: "danger" }),
  ];
  const columns = [
    { title: "Name", cell: (target) => [target.name, target.isDefault && [" ", badge("default")]] },
    { title: "Location", cell: (target) => [h("code", {}, target.url), detail(target.s3Endpoint)] },
    { title: "Append-only", cell: (target) => (target.appendOnly ? "Yes" : "No") },
    { title: "Expired backups", cell: (target) => (target.prunes ? "Removed" : "Kept") },
    { title: "Actions", kind: "controls", cell: buildButtons },
  ];
  const title = "Backup targets";
  const empty = "There are no targets. Without a target, no backup survives the loss of the whole cluster.";
  const load = (signal) => get("/v1/backup-targets", {}, { signal });
  const list = liveStatus(load, ({ targets, recoveryKeyPending }) => [
    recoveryKeyPending && pendingKeyNotice(context),
    new Table({ name: title, columns, rows: targets, empty }).element,
  ]);
  const description = "A target stores encrypted backups. Each project's Volumes tab has its backup settings.";
  const actions = [canEdit && button("Add target", () => openTarget(context, null, list.refresh), { kind: "primary" })];
  return { title, element: panel({ title, description, actions }, list.element), end: list.end };
}

function openRemove({ name, url }, refresh) {
  const title = `Remove target ${name}`;
  const write = createWriter("VolumeBackupService/DeleteBackupTarget");
  prepare(title, () => get("/v1/volume-backups"), ({ repositories }) => {
    const stored = repositories.map((info) => info.repository)
      .filter(({ target, snapshots }) => target === name && snapshots.length);
    const volumes = [...new Set(stored.map(({ namespace, volume }) => `${namespace}/${volume}`))].join(", ");
    const backups = count(stored.flatMap((repository) => repository.snapshots).length, "backup");
    const force = stored.length > 0;
    ask({
      title,
      text: `The cluster deletes the target's settings and credentials. The data in ${url} is not deleted.`,
      content: force && notice("bad", `The cluster will no longer list or restore ${backups} of ${volumes}.`),
      fields: force ? [{ name: "confirmation", label: `Type ${name} to confirm`, match: name }] : [],
      verb: "Remove",
      danger: true,
      run: () => write({ name, force }).then(refresh),
    });
  });
}
