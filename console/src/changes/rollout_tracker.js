// Track the outcome of a change to one workload. The coordinator decides whether a rollout has succeeded.

import { get } from "../api.js";
import { describeUnreadyHosts } from "./unready_hosts.js";
import { hasPendingStart, pathOf } from "./workloads.js";

const SUCCEEDED_INTERVAL_MS = 4000;
const PROXY_WAIT_MS = 30_000;

export class RolloutTracker {
  // Without `generation`, the latest rollout is tracked. If `removed` is set, the goal is the workload's deletion.
  constructor({ namespace, name, generation = 0, removed = false }) {
    Object.assign(this, { _target: { namespace, name }, _generation: Number(generation), _removed: removed });
  }

  // Return {namespace, name, state, reason, message, routeFaults, response}. A successful rollout is still checked, but
  // less often, because its tasks can crash soon afterward.
  async read(signal) {
    const hasSucceeded = this._status?.state === "succeeded";
    if (hasSucceeded && (this._removed || Date.now() - this._readAtMs < SUCCEEDED_INTERVAL_MS)) return this._status;
    const response = await this._fetch(signal);
    let outcome = this._removed ? evaluateRemoval(response) : this._evaluateRollout(response);
    if (!this._removed && outcome.state === "succeeded" && response.workload.record.spec.service?.routes?.length) {
      outcome = await this._evaluateRoutes(outcome, signal);
    }
    this._readAtMs = Date.now();
    // A later change does not turn a completed rollout into a failure.
    if (!hasSucceeded || outcome.reason !== "superseded") this._status = { ...outcome, ...this._target, response };
    return this._status;
  }

  async _fetch(signal) {
    try {
      return await get(`${pathOf(this._target)}/rollout`, { generation: this._generation }, { signal });
    } catch (error) {
      if (error.code === "not-found") return null;
      throw error;
    }
  }

  _evaluateRollout(response) {
    if (!response) return { state: "failed", reason: "deleted", message: "The service no longer exists." };
    if (hasPendingStart(response.workload.record)) {
      this._generation = 0; // The start may create another generation.
      return { state: "pending", reason: "not-started", message: "Waiting for the services that it depends on." };
    }
    this._generation = Number(response.outcome.generation);
    const { outcome, lastCrash, pageError } = response;
    if (outcome.state === "succeeded" && pageError) {
      const result = Number(pageError.status) ? `returns status ${pageError.status}` : "does not respond";
      const message = `The page ${pageError.page} ${result}.`;
      return { state: pageError.isOverdue ? "failed" : "pending", reason: "not-serving", message };
    }
    return outcome.state === "pending" && lastCrash
      ? { ...outcome, reason: "restarting", message: `A new container has crashed: ${lastCrash}` }
      : outcome;
  }

  async _evaluateRoutes(outcome, signal) {
    const hasSucceeded = this._status?.state === "succeeded";
    this._proxyDeadlineMs ??= Date.now() + PROXY_WAIT_MS;
    const isOverdue = hasSucceeded || Date.now() > this._proxyDeadlineMs;
    const { waits, faults: routeFaults, isOrdering } = await describeUnreadyHosts(this._target, isOverdue, signal);
    if (hasSucceeded || !waits.length) return { ...outcome, routeFaults };
    if (isOrdering) this._proxyDeadlineMs = undefined; // The proxies have yet to load the new certificate.
    return { state: "pending", reason: "publishing", message: waits.join(" "), routeFaults };
  }
}

function evaluateRemoval(response) {
  // A record that is not marked as deleted belongs to a new workload with the same name.
  return Number(response?.workload.record.deletedAtMs ?? 0)
    ? { state: "pending", reason: "removing", message: "Waiting for the containers to stop." }
    : { state: "succeeded", reason: "removed", message: "The service was deleted." };
}
