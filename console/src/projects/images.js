// The images of a project: its registry tags, and the images that were pushed to the cluster.

import { get } from "../api.js";
import { h } from "../dom.js";
import { bytes } from "../format.js";
import { registryImageSection } from "../images/registry_images.js";
import { Table } from "../table.js";
import { badge, panel, timeAgo } from "../ui/components.js";
import { live } from "../ui/live.js";

const INTERVAL_MS = 10_000;
const COLUMNS = [
  { title: "Image", cell: (image) => h("code", {}, image.name) },
  { title: "Size", cell: (image) => bytes(image.sizeBytes) },
  { title: "Pushed", cell: (image) => timeAgo(image.pushedAtMs) },
  { title: "Stored on", cell: describeStorage },
  { title: "Used by", cell: (image) => image.usedBy.join(", ") || "No service" },
];

export function imageSection(namespace, context) {
  const sections = [registryImageSection(context, namespace), pushedImageSection(namespace)];
  return {
    element: h("div", { class: "page" }, sections.map((section) => section.element)),
    end: () => sections.forEach((section) => section.end()),
  };
}

function pushedImageSection(namespace) {
  const query = { namespace, kind: "ARTIFACT_KIND_IMAGE", consistency: "CONSISTENCY_STALE" };
  const render = ({ artifacts: rows = [] }) =>
    rows.length > 0 && panel({ title: "Pushed images" }, new Table({
      name: "Pushed images", columns: COLUMNS, rows,
    }).element);
  return live((signal) => get("/v1/artifacts", query, { signal }), render, { everyMs: INTERVAL_MS });
}

function describeStorage({ lost, nodeIds }) {
  return nodeIds.join(", ") || badge(lost ? "lost" : "no reachable node", "bad");
}
