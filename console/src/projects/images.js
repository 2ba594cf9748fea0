// The images that were pushed to the cluster for a project. Images from registries are not stored in the cluster.

import { get } from "../api.js";
import { h } from "../dom.js";
import { bytes } from "../format.js";
import { badge, dataTable, panel, timeAgo } from "../ui/components.js";
import { live } from "../ui/live.js";

const INTERVAL_MS = 10_000;
const COLUMNS = [
  { title: "Image", cell: (image) => h("code", {}, image.name) },
  { title: "Size", cell: (image) => bytes(image.sizeBytes) },
  { title: "Pushed", cell: (image) => timeAgo(image.pushedAtMs) },
  { title: "Stored on", cell: describeStorage },
  { title: "Used by", cell: (image) => image.usedBy.join(", ") || "No service" },
];

export function imageSection(namespace) {
  const query = { namespace, kind: "ARTIFACT_KIND_IMAGE", consistency: "CONSISTENCY_STALE" };
  const render = ({ artifacts: rows = [] }) =>
    rows.length > 0 && panel({ title: "Pushed images" }, dataTable({ name: "Pushed images", columns: COLUMNS, rows }));
  return live((signal) => get("/v1/artifacts", query, { signal }), render, { everyMs: INTERVAL_MS });
}

function describeStorage({ lost, nodeIds }) {
  return nodeIds.join(", ") || badge(lost ? "lost" : "no reachable node", "bad");
}
