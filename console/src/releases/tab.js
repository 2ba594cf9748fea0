// The project tab that lists the releases of a Compose project and the revisions of other workloads.

import { get } from "../api.js";
import { toComposeKey } from "../changes/compose_keys.js";
import { byActor } from "../changes/plan.js";
import { describeKills } from "../changes/release_failure.js";
import { h } from "../dom.js";
import { word } from "../format.js";
import { Table } from "../table.js";
import { badge, button, panel, timeAgo } from "../ui/components.js";
import { live } from "../ui/live.js";
import { hasPoint } from "./data_rollback.js";
import { revisionsPanel } from "./revisions.js";
import { openRollback } from "./rollback.js";

const TONES = { deploying: "busy", healthy: "good", failed: "bad", interrupted: "idle" };

export function releasesTab(context, { namespace }, values) {
  const list = live(
    (signal) => get(`/v1/releases/${encodeURIComponent(namespace)}`, {}, { signal }),
    ({ releases = [] }) => releaseTable(context, namespace, releases),
  );
  const revisions = revisionsPanel(context, namespace, values?.workload);
  const description = "Each deployment or edit of a Compose project is a release. A rollback restores all services.";
  return {
    title: "Releases",
    element: h("div", { class: "page" }, panel({ title: "Releases", description }, list.element), revisions.element),
    end: () => [list, revisions].forEach((part) => part.end()),
  };
}

function releaseTable(context, namespace, releases) {
  const isNewest = (release) => release === releases[0];
  const columns = [
    { title: "Release", cell: (release) => [h("strong", {}, release.number), isNewest(release) && " (latest)"] },
    { title: "Status", cell: (release) => describeStatus(namespace, release) },
    { title: "Changes", cell: describeChanges },
    { title: "Deployed", cell: ({ createdAtMs, createdBy }) => [timeAgo(createdAtMs), byActor(createdBy)] },
  ];
  // The newest release can be restored too, for example after one of its services was deleted.
  const restoreButton = (release) => {
    const { number, kind } = release;
    const open = () => openRollback(context, { namespace, number });
    if (!isNewest(release)) return button(`Roll back to release ${number}`, open);
    return kind !== "RELEASE_KIND_ADOPTION" && button("Reapply", open, { label: `Reapply release ${number}` });
  };
  if (context.access.may("POST /v1/releases/{namespace}/restore", namespace)) {
    columns.push({ title: "Actions", kind: "controls", cell: restoreButton });
  }
  const empty = "No Compose file has been deployed in this project.";
  return new Table({ name: "Releases", columns, rows: releases, keyOf: (release) => release.number, empty }).element;
}

function describeStatus(namespace, release) {
  const text = word(release.status, "RELEASE_STATUS_");
  const notes = [release.reason, ...describeKills(namespace, release)].filter(Boolean);
  return [badge(text, TONES[text]), notes.map((note) => h("p", { class: "dim" }, note))];
}

function describeChanges(release) {
  const { kind, restoredNumber, restoredPointNumber, restorePoint, changes } = release;
  if (kind === "RELEASE_KIND_ADOPTION") return "The state of the project before releases were recorded";
  return h("ul", {},
    Number(restoredNumber) > 0
      && h("li", {}, `Rollback to release ${restoredNumber}`, Number(restoredPointNumber) > 0 && ", with data"),
    changes.map(({ service, action, fields }) =>
      h("li", {}, h("strong", {}, service), ` ${action}`, fields.length > 0 && `: ${fields.map(toComposeKey).join(", ")}`)),
    hasPoint(release) && h("li", { class: "dim" }, `Restore point of ${restorePoint.volumes.join(", ")}`));
}
