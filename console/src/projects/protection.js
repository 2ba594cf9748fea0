// The failures that a project survives. The coordinator computes the summary, which `protect --check` also prints.

import { get } from "../api.js";
import { h } from "../dom.js";
import { sentence } from "../operations/elements.js";
import { Table } from "../table.js";
import { badge, panel } from "../ui/components.js";
import { live } from "../ui/live.js";

/** @typedef {{title: string, survives: string, details: string[]}} Failure */

// Each read simulates the loss of every host.
const REFRESH_MS = 15_000;
/** @type {Record<string, string>} */
const TONES = { yes: "good", no: "bad" };
/** @type {{title: string, cell: (failure: Failure) => unknown}[]} */
const COLUMNS = [
  { title: "Failure", cell: ({ title }) => title },
  { title: "Survives", cell: ({ survives }) => badge(survives, TONES[survives] ?? "odd") },
  { title: "Details", cell: ({ details }) => details.map((detail) => h("div", {}, sentence(detail))) },
];

/**
 * @param {Context} context
 * @param {{namespace: string}} parts
 */
export function protectionTab(context, { namespace }) {
  /** @param {AbortSignal} signal */
  const load = (signal) => get(`/v1/projects/${encodeURIComponent(namespace)}/protection`, {}, { signal });
  const { element, end } = live(load, renderSummary, { everyMs: REFRESH_MS });
  return { title: "Protection", element, end };
}

/** @param {{failures: Failure[], unprotected: string[]}} summary */
function renderSummary({ failures, unprotected }) {
  const title = "What this project survives";
  return [
    panel({ title }, new Table({ name: title, columns: COLUMNS, rows: failures }).element),
    panel({ title: "Remaining risks" }, h("ul", { class: "change-notes" }, unprotected.map((risk) => h("li", {}, sentence(risk))))),
  ];
}
