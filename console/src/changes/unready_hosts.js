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
 * @param {AbortSignal} signal
 * @returns {Promise<{waits: string[], faults: string[]}>}
 */
export async function describeUnreadyHosts(target, signal) {
  const { exposure } = await get(pathOf(target), { withExposure: true }, { signal });
  /** @type {Record<string, string>} */
  const reasons = exposure?.unreadyHosts ?? {};
  return { waits: describeReasons(reasons, WAITS), faults: describeReasons(reasons, FAULTS) };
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
