// Format times, durations, quantities and states for display.

export function age(ms, now = Date.now()) {
  const at = Number(ms);
  if (!at) return "";
  return duration(Math.max(0, now - at) / 1000);
}

export function duration(seconds) {
  if (seconds < 10) return `${seconds.toFixed(seconds < 1 ? 0 : 1).replace(".0", "")} s`;
  if (seconds < 100) return `${Math.round(seconds)} s`;
  if (seconds < 6000) return `${Math.round(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} d`;
}

// The Swedish locale formats local time in ISO 8601 style, as in logs. English locales have ambiguous dates such as
// "12/11", and can format midnight as 24:00.
const WRITTEN = "sv";

export function clock(ms) {
  return ms ? new Date(Number(ms)).toLocaleTimeString(WRITTEN) : "";
}

export function moment(ms) {
  return ms ? new Date(Number(ms)).toLocaleString(WRITTEN) : "";
}

export function bytes(count) {
  const value = Number(count);
  if (!(value >= 0)) return "unknown";
  for (const [unit, size] of [["GiB", 2 ** 30], ["MiB", 2 ** 20], ["KiB", 2 ** 10]]) {
    if (value >= size) return `${(value / size).toFixed(value / size < 10 ? 1 : 0)} ${unit}`;
  }
  return `${value} B`;
}

export function megabytes(count) {
  return bytes(Number(count ?? 0) * 2 ** 20);
}

export function cores(millicores) {
  const value = Number(millicores ?? 0) / 1000;
  return String(Math.round(value * 100) / 100);
}

// Convert an enum value to lowercase words without its prefix. For example, "ROLLOUT_PHASE_AWAITING_PROMOTION" with the
// prefix "ROLLOUT_PHASE_" becomes "awaiting promotion".
export function word(name, prefix = "") {
  return String(name ?? "").replace(prefix, "").replaceAll("_", " ").toLowerCase();
}

// Return the name of a user without its kind. Other identities, such as "agent/h1", keep their kind.
export function formatActor(identity = "") {
  return identity.replace(/^person\//, "");
}

// Show the name that was generated for a port of a Compose file, such as "tcp-8000", as that file writes it.
export function formatPort(name = "") {
  return name.replace(/^tcp-(\d+)$/, "$1").replace(/^udp-(\d+)$/, "$1/udp");
}

export function count(number, one, many = `${one}s`) {
  return `${number} ${number === 1 ? one : many}`;
}

// Return the state of a workload for display. This extends the rule in core/text/workload_state.py: a degraded workload
// without any ready task is shown as an outage.
export function workloadState({ state = "", running = 0, ready = 0, unknown = 0, restarting = 0 } = {}) {
  if (state === "SCALED_TO_ZERO") return "STOPPED";
  const isRestarting = Number(restarting) && ["PENDING", "STARTING", "DEGRADED"].includes(state);
  if (isRestarting && !Number(running)) return "RESTARTING";
  if (!isRestarting && state !== "DEGRADED") return state;
  if (Number(ready)) return "DEGRADED";
  return Number(unknown) ? "UNREACHABLE" : "DOWN";
}

// States grouped by category. The category determines the color and shape of the status indicator.
const TONES = {
  good: ["running", "ready", "ok", "healthy", "completed", "leader", "linked", "stable", "available", "done", "scheduled"],
  busy: [
    "pending", "accepted", "starting", "stopping", "updating", "enrolling", "draining", "progressing", "catching-up",
    "scaling", "deleting", "joining", "rolling", "paused", "awaiting promotion", "cordoned", "deploying",
  ],
  bad: ["failed", "offline", "dead", "silent", "unavailable", "error", "unreachable", "critical", "restarting", "down"],
  odd: ["stale", "backoff", "unknown", "degraded", "ailing", "warning"],
};

export function tone(state) {
  const text = String(state ?? "").toLowerCase();
  return Object.keys(TONES).find((name) => TONES[name].includes(text)) ?? "idle";
}
