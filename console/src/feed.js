// Keep the store in sync with the cluster. The feed lists all objects and then watches for changes from that revision.
// After a disconnect, it resumes from the last revision on any available coordinator. If that revision is no longer
// available, it lists all objects again. The connection phase in `store.link` shows whether the data is current:
//
//   connecting ─► live ─► lost (with time and reason) ─► live …        denied: missing certificate, token or role
//                  └──► paused (while the page is hidden)
//
// The watch requests a heartbeat every 0.5 seconds. A coordinator that sends nothing for 1.5 seconds is considered
// unreachable, even if the connection is still open.

import { ApiError, get, open, proxied, query } from "./api.js";
import { events } from "./events.js";
import { KINDS, addEvents, fold, slim } from "./fold.js";
import { isInBackground, onBackgroundChange } from "./ui/background.js";

export const SIGN_OF_LIFE_S = 0.5;
export const SILENT_MS = 1500;
const POLL_MS = 2000;
const POLL_MAX_MS = 4000;
const BACKOFF_MS = [20, 150, 300, 600, 1000];
const RESYNC_STATUSES = new Set([410, 413]);
const RESUMES_MAX = 4;
const DENIED = new Set([401, 403]);

export class Feed {
  constructor(store, refresh, scope) {
    this._store = store;
    this._refresh = refresh;
    this._scope = scope;
    this._revision = 0;
    this._fails = 0;
    this._abort = new AbortController();
    this._shown = Promise.resolve();
  }

  // Run the list and watch loop for the lifetime of the page.
  async run() {
    onBackgroundChange(() => this._pauseInBackground());
    this._pauseInBackground();
    for (;;) {
      await this._shown;
      try {
        if (!this._revision) await this._list();
        if (this._scope.watches) await this._watch();
        else await this._poll();
        // Do not report the first closed stream as a lost connection. The coordinator may be shutting down, or the
        // proxy may have switched coordinators, and the next coordinator usually responds immediately.
        if (this._fails) this._say("lost", "the coordinator closed the stream");
      } catch (error) {
        this._fail(error);
      }
      this._refresh.pause();
      await sleep(BACKOFF_MS[Math.min(this._fails, BACKOFF_MS.length - 1)]);
      this._fails += 1;
      // List again after repeated failures. A recreated cluster may have a lower revision than this page has seen, in
      // which case the watch would never deliver any changes.
      if (this._fails > RESUMES_MAX) this._revision = 0;
    }
  }

  // Reconnect immediately and reset the backoff, for example when the browser reports that it is online again.
  hurry() { this._fails = 0; this._abort.abort("again"); }

  _fail(error) {
    if (error instanceof ApiError && RESYNC_STATUSES.has(error.status)) {
      this._revision = 0;
      return;
    }
    if (this._store.link.phase === "paused") return;
    if (error instanceof ApiError && DENIED.has(error.status)) this._say("denied", error.message, error);
    else this._say("lost", error instanceof ApiError ? error.message : why(error, this._abort.signal));
  }

  _say(phase, reason = "", error = null) {
    const before = this._store.link;
    const since = before.phase === phase ? before.since : phase === "lost" && before.heard ? before.heard : Date.now();
    this._store.set("link", { ...before, phase, reason, error, since });
  }

  async _list() {
    const refresh = this._refresh;
    refresh.revision = 0;
    this._store.rolloutRevisions.clear(); // A restored cluster can have lower revisions.
    refresh.status();
    refresh.members();
    this._abort = new AbortController();
    const signal = this._abort.signal;
    // The watch starts at the revision of the first response. It may repeat changes that later pages already include,
    // which is harmless.
    const header = await refresh.list("nodes", signal);
    await refresh.list("workloads", signal);
    const gone = new Set(this._store.tasks.keys());
    for (const values of this._scope.queries("tasks")) {
      for await (const page of this._scope.pages("/v1/tasks", "tasks", { all: true, ...values }, signal)) {
        // Process one page at a time, because storing 20,000 tasks in a single step would noticeably freeze the UI.
        for (const task of page.items) {
          gone.delete(task.desired.id);
          this._store.putTask(slim(task));
        }
      }
    }
    gone.forEach((id) => this._store.dropTask(id));
    this._store.dropRollouts((id) => !this._store.workloads.has(id));
    const response = await get("/v1/events", { limit: 1000, consistency: "CONSISTENCY_STALE" }, { signal });
    addEvents(this._store, response.events ?? []);
    this._store.set("listed", true);
    this._hear(header);
    this._revision = Number(header.revision);
  }

  async _watch() {
    const asked = new AbortController();
    this._abort = asked;
    let timer = 0;
    const alive = () => {
      clearTimeout(timer);
      timer = setTimeout(() => asked.abort("silent"), SILENT_MS);
    };
    const path = "/v1/watch" + query({ signOfLifeS: SIGN_OF_LIFE_S }) + KINDS.map((kind) => `&kinds=${kind}`).join("");
    try {
      alive();
      const headers = { "Last-Event-ID": String(this._revision) };
      const response = await open("GET", path, { headers, signal: asked.signal });
      for await (const event of events(response, alive)) {
        if (event.type === "problem") throw new ApiError(event.data, event.data.status);
        this._take(event.data);
      }
    } finally {
      clearTimeout(timer);
    }
  }

  _take(message) {
    this._fails = 0;
    this._revision = Math.max(this._revision, Number(message.revision));
    this._refresh.revision = this._revision;
    this._hear(message.header);
    if (message.changes) fold(this._store, this._refresh, message.changes);
  }

  // Record the responding coordinator, the leader that it reports, and the time of this contact.
  _hear(header) {
    const before = this._store.link;
    // Reload if a different cluster now responds at this address. No data from the previous cluster may remain, and
    // especially no action buttons for its objects.
    if (before.cluster && header.clusterId && before.cluster !== header.clusterId) location.reload();
    const led = before.leader !== header.leaderId || before.term !== header.term;
    const first = before.phase !== "live";
    const now = Date.now();
    this._store.set("link", {
      phase: "live", heard: now, since: first ? now : before.since, reason: "", error: null,
      coordinator: header.coordinatorId, cluster: header.clusterId || before.cluster, leader: header.leaderId ?? "",
      term: header.term ?? "0", revision: header.revision, staleness: Number(header.stalenessS ?? 0),
    });
    this._refresh.start();
    if (first || led) this._refresh.cluster();
  }

  // Poll every two seconds. This replaces the watch for users who are restricted to namespaces, because they are not
  // permitted to watch the whole cluster.
  async _poll() {
    for (;;) {
      await sleep(POLL_MS);
      await this._shown;
      const timer = setTimeout(() => this._abort.abort("silent"), POLL_MAX_MS);
      try {
        await this._list();
      } finally {
        clearTimeout(timer);
      }
    }
  }

  _pauseInBackground() {
    if (!isInBackground()) return this._wake?.();
    this._shown = new Promise((resolve) => { this._wake = resolve; });
    this._say("paused");
    this._refresh.pause();
    this._abort.abort("hidden");
  }
}

function why(error, signal) {
  if (signal.aborted && signal.reason === "silent") return "the coordinator stopped responding";
  if (error.name === "TimeoutError") return "the request timed out";
  return proxied() ? "cloudless console is not responding; check that it is still running" : "the connection was lost";
}

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
