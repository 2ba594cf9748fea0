// Read workloads, and recognize the services of Compose projects.

import { get, pages } from "../api.js";
import { workloadPath } from "../refresh.js";

export const pathOf = ({ namespace, name }) => workloadPath(`${namespace}/${name}`);

export async function readWorkload(target) {
  return (await get(pathOf(target))).workload;
}

// Return the workloads of a namespace, including the effect of every completed change.
export async function listWorkloads(namespace) {
  const workloads = [];
  const values = { namespace, consistency: "CONSISTENCY_LINEARIZABLE" };
  for await (const page of pages("/v1/workloads", "workloads", values)) workloads.push(...page.items);
  return workloads;
}

export function isComposeService({ namespace, labels = {}, annotations = {} }) {
  return labels["cloudless.io/compose-project"] === namespace && !("cloudless.io/compose-one-off" in annotations);
}

export const getServiceName = (record) => record.annotations?.["cloudless.io/compose-service"] ?? record.name;
export const hasPendingStart = (record) => "cloudless.io/compose-pending-start" in (record.annotations ?? {});
export const isStopped = (record) => "cloudless.io/compose-stopped" in (record.annotations ?? {})
  && !Number(record.spec.replicas) && !hasPendingStart(record);
