// The graphs on the pages of a node and of a workload.

import { HistoryPanel } from "./history_panel.js";

export function nodeGraphs(nodeId) {
  const description = "The usage of the whole host, including processes that are not tasks.";
  return new HistoryPanel(`/v1/usage/history/nodes/${encodeURIComponent(nodeId)}`, { description }).load();
}

export function workloadGraphs(namespace, workload) {
  const description = "The total of all replicas. A gap means that nothing was measured.";
  return new HistoryPanel("/v1/usage/history/workloads", { description }).load({ namespace, workload });
}
