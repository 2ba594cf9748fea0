// Refetch the data that a coordinator computes: the cluster status, the members, and any nodes and workloads that a
// change may have affected. Refreshes are level-triggered and bounded. Only one refresh of each kind runs at a time,
// and a large batch of changes is coalesced into a single list request.

import { failOver, get } from "./api.js";

const PAUSE_MS = 120;
const SINGLE_MAX = 8;
// After a list request, wait this multiple of the request's duration, so that the console does not overload the
// coordinator.
const REST = 4;
const STATUS_MS = 800;
const MEMBERS_MS = 5000;
// The published console's proxy needs four seconds to detect a frozen coordinator.
const STATUS_OVERDUE_MS = 5000;

export class Refresh {
  constructor(store, scope) {
    this._store = store;
    this._scope = scope;
    this._due = { nodes: new Set(), workloads: new Set() };
    this._busy = { nodes: false, workloads: false };
    this._timers = {};
    this._asking = { status: false, members: false };
    this.revision = 0;
    this.live = false;
  }

  // Mark a node or workload as outdated and schedule a refresh.
  node(id) { this._mark("nodes", id); }
  workload(id) { this._mark("workloads", id); }

  cluster() {
    clearTimeout(this._timers.cluster);
    this._timers.cluster = setTimeout(() => { this.status(); this.members(); }, 60);
  }

  // Poll the cluster status and the members while the watch is connected. Polling is necessary because no record
  // changes when a coordinator fails.
  start() {
    this.live = true;
    if (this._timers.status) return;
    this._timers.status = setInterval(() => this.live && this.status(), STATUS_MS);
    this._timers.members = setInterval(() => this.live && this.members(), MEMBERS_MS);
  }

  pause() { this.live = false; }

  async status() {
    await this._once("status", async () => {
      const asked = Date.now();
      const timer = setInterval(() => this._onStatusOverdue(), STATUS_OVERDUE_MS);
      const status = await get("/v1/cluster/status").finally(() => clearInterval(timer)).catch((error) => {
        this._countStatusFailure();
        throw error;
      });
      this._store.statusFailures = 0;
      this._store.statusAt = asked;
      this._store.set("status", status);
    });
  }

  // If the watch works in the meantime, the pending requests may have gone to another coordinator, which is frozen.
  _onStatusOverdue() {
    this._countStatusFailure();
    if (this.live) failOver();
  }

  _countStatusFailure() { this._store.set("statusFailures", this._store.statusFailures + 1); }

  async members() {
    await this._once("members", async () => {
      const answer = await get("/v1/members");
      this._store.set("joiners", answer.joiners ?? []);
      this._store.set("members", answer.members ?? []);
    });
  }

  async _once(what, ask) {
    if (this._asking[what]) return;
    this._asking[what] = true;
    try {
      await ask();
    } catch {
      // Keep the previous data. The watch detects and reports an unreachable coordinator.
    } finally {
      this._asking[what] = false;
    }
  }

  _mark(kind, id) {
    this._due[kind].add(id);
    if (!this._busy[kind]) this._later(kind, PAUSE_MS);
  }

  _later(kind, ms) {
    if (this._timers[kind]) return;
    this._timers[kind] = setTimeout(() => { this._timers[kind] = 0; this._run(kind); }, ms);
  }

  async _run(kind) {
    const ids = [...this._due[kind]];
    if (!ids.length || this._busy[kind]) return;
    this._due[kind] = new Set();
    this._busy[kind] = true;
    const startedAt = performance.now();
    try {
      if (ids.length <= SINGLE_MAX) await Promise.all(ids.map((id) => this._one(kind, id)));
      else await this.list(kind);
    } catch {
      ids.forEach((id) => this._due[kind].add(id));
    } finally {
      this._busy[kind] = false;
    }
    const took = performance.now() - startedAt;
    if (this._due[kind].size) this._later(kind, Math.max(PAUSE_MS, ids.length > SINGLE_MAX ? REST * took : took));
  }

  async list(kind, signal) {
    const found = [];
    let header = {};
    for (const values of this._scope.queries(kind)) {
      for await (const page of this._scope.pages(`/v1/${kind}`, kind, { minRevision: this.revision || "", ...values }, signal)) {
        found.push(...page.items);
        header = header.revision ? header : page.header;
      }
    }
    this._store.replace(kind, found, kind === "nodes" ? (node) => node.id : workloadId);
    return header;
  }

  async _one(kind, id) {
    const path = kind === "nodes" ? `/v1/nodes/${encodeURIComponent(id)}` : workloadPath(id);
    const held = this._store[kind];
    try {
      const answer = await get(path, { consistency: "CONSISTENCY_STALE", minRevision: this.revision || "" });
      held.set(id, kind === "nodes" ? answer.node : answer.workload);
    } catch (error) {
      if (error.status !== 404) throw error;
      held.delete(id);
    }
    this._store.touch(kind, id);
  }
}

export function workloadId(workload) {
  return `${workload.record.namespace}/${workload.record.name}`;
}

export function workloadPath(id) {
  const [namespace, name] = id.split("/");
  return `/v1/workloads/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}`;
}
