// Find out whether visitors can reach the domains of a workload whose rollout has succeeded.

import { get } from "../api.js";
import { pathOf } from "./workloads.js";

/** @type {Record<string, (hosts: string) => string>} The reasons that end without the user. */
const WAITS = {
  loading: (hosts) => `Waiting for the proxies to serve ${hosts}.`,
  ordering: (hosts) => `Waiting for the certificate of ${hosts}.`,
};
/** @type {Record<string, (hosts: string) => string>} */
const FAULTS = {
  "no-proxy": (hosts) => `Visitors cannot reach ${hosts}, because no proxy is running.`,
  "no-certificate": (hosts) => `Visitors cannot reach ${hosts} over HTTPS, because there is no valid certificate.`,
};

/**
 * @param {Target} target
 * @param {boolean} isOverdue Whether a route that is still loading counts as a fault.
 * @param {AbortSignal} signal
 * @returns {Promise<{waits: string[], faults: string[], isOrdering: boolean}>}
 */
export async function describeUnreadyHosts(target, isOverdue, signal) {
  const { exposure } = await get(pathOf(target), { withExposure: true }, { signal });
  /** @type {Record<string, string>} */
  const reasons = exposure?.unreadyHosts ?? {};
  const waits = describeReasons(reasons, isOverdue ? { ordering: WAITS.ordering } : WAITS);
  const faults = describeReasons(reasons, isOverdue ? { ...FAULTS, loading: describeOverdue } : FAULTS);
  return { waits, faults, isOrdering: Object.values(reasons).includes("ordering") };
}

/** @param {string} hosts */
function describeOverdue(hosts) {
  return `Not every proxy serves ${hosts} yet.`;
}

/**
 * @param {Record<string, string>} reasons
 * @param {typeof WAITS} templates
 */
function describeReasons(reasons, templates) {
  return Object.entries(templates).flatMap(([reason, describe]) => {
    const hosts = Object.keys(reasons).filter((host) => reasons[host] === reason).sort();
    return hosts.length ? [describe(hosts.join(", "))] : [];
  });
}
