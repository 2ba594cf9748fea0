// Keep the store in sync with the cluster. The feed lists all objects and then watches for changes from that revision.
// After a disconnect, it resumes from the last revision on any available coordinator. If that revision is no longer
// available, it lists all objects again. The connection phase in `store.link` shows whether the data is current:
//
//   connecting ─► live ─► lost (with time and reason) ─► live …        denied: missing certificate, token or role
//                  └──► paused (while the page is hidden)
//
// The watch requests a heartbeat every 0.5 seconds. A coordinator that sends nothing for 1.5 seconds is considered
// unreachable, even if the connection is still open. That limit doubles whenever it expires, so that the page also
// connects to a slow coordinator, and it shrinks again while messages arrive.

import { ApiError, failOver, get, NoResponseError, open, query } from "./api.js";
import { events } from "./events.js";
import { KINDS, addEvents, fold, slim } from "./fold.js";
import { isInBackground, onBackgroundChange } from "./ui/background.js";

export const SIGN_OF_LIFE_S = 0.5;
export const SILENT_MS = 1500;
const POLL_MS = 2000;
const POLL_MAX_MS = 4000;
const PATIENCE_MAX = 16;
const PATIENCE_DECAY = 0.98;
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
    this._patience = 1; // The factor for the timeouts.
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
    else this._say("lost", why(error, this._abort.signal));
  }

  // Return a timer that aborts the current request.
  _startTimeout(timeoutMs) {
    return setTimeout(() => {
      this._patience = Math.min(this._patience * 2, PATIENCE_MAX);
      this._abort.abort("silent");
    }, timeoutMs * this._patience);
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
    const controller = new AbortController();
    this._abort = controller;
    const { signal } = controller;
    const lists = [refresh.list("nodes", signal), refresh.list("workloads", signal), this._listTasks(signal)];
    const [recent, ...headers] = await Promise.all([
      get("/v1/events", { limit: 1000, consistency: "CONSISTENCY_STALE" }, { signal }), ...lists,
    ]).finally(() => controller.abort());
    this._store.dropRollouts((id) => !this._store.workloads.has(id));
    addEvents(this._store, recent.events ?? []);
    this._store.set("listed", true);
    this._hear(headers[0]);
    // The watch starts at the oldest revision. It may repeat changes that other responses already include, which is
    // harmless.
    const revisions = [recent.header, ...headers].map((header) => Number(header?.revision)).filter(Boolean);
    this._revision = revisions.length ? Math.min(...revisions) : 0;
  }

  // Return the header of the first page.
  async _listTasks(signal) {
    const gone = new Set(this._store.tasks.keys());
    let header;
    for (const values of this._scope.queries("tasks")) {
      for await (const page of this._scope.pages("/v1/tasks", "tasks", { all: true, ...values }, signal)) {
        header ??= page.header;
        // Process one page at a time, because storing 20,000 tasks in a single step would noticeably freeze the UI.
        for (const task of page.items) {
          gone.delete(task.desired.id);
          this._store.putTask(slim(task));
        }
      }
    }
    gone.forEach((id) => this._store.dropTask(id));
    return header;
  }

  async _watch() {
    const asked = new AbortController();
    this._abort = asked;
    let timer = 0;
    const alive = () => {
      clearTimeout(timer);
      timer = this._startTimeout(SILENT_MS);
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
    if (before.coordinator && before.coordinator !== header.coordinatorId) failOver();
    this._patience = Math.max(1, this._patience * PATIENCE_DECAY);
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
      const timer = this._startTimeout(POLL_MAX_MS);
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
  return error instanceof ApiError || error instanceof NoResponseError ? error.message : "the connection was lost";
}

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
