// The parts of a project's summary that appear both on the home page and on the project page.

import { h } from "../dom.js";
import { formatActor, tone as toneOf, word } from "../format.js";
import { to } from "../router.js";
import { timeAgo } from "../ui/components.js";

export const DEPLOY_OPERATION = "PUT /v1/workloads";
const URLS_MAX = 3;
const STATES_WITHOUT_REPLICAS = new Set(["COMPLETED", "SCHEDULED", "SCALED_TO_ZERO", "DELETING"]);

export function readiness({ state, ready, desired }) {
  return STATES_WITHOUT_REPLICAS.has(state) ? "" : `${ready} of ${desired}`;
}

export function formatRouteState(state) {
  return state === "NO_TASK" ? "no container" : word(state);
}

export function urlLink(url) {
  return url.includes("*") ? h("span", {}, url) : h("a", { href: url, target: "_blank", rel: "noreferrer" }, url);
}

export function urlList(namespace, routes) {
  const omitted = routes.length - URLS_MAX;
  return routes.length > 0 && h("ul", { class: "urls" },
    routes.slice(0, URLS_MAX).map(({ url, state }) =>
      h("li", {}, urlLink(url), state !== "READY" && h("span", { class: "dim" }, ` (${formatRouteState(state)})`))),
    omitted > 0 && h("li", {}, h("a", { href: to("projects", namespace, "routes") }, `${omitted} more`)));
}

export function fact(label, ...content) {
  return h("div", {}, h("dt", {}, label), h("dd", {}, ...content));
}

export function releaseFact({ namespace, lastRelease: release, updatedAtMs, isRemoved }) {
  if (!release) return fact("Last change", timeAgo(updatedAtMs) || "None");
  const status = isRemoved ? "was removed" : word(release.status, "RELEASE_STATUS_");
  const author = formatActor(release.createdBy);
  // "Healthy" is the outcome of the deployment, and would contradict the badge of a project that has failed since.
  const text = `#${release.number} ${status === "healthy" ? "succeeded" : status}`;
  return fact("Last release",
    h("a", { class: `state ${toneOf(status)}`, href: to("projects", namespace, "releases") }, text),
    h("p", { class: "dim" }, isRemoved && "Deployed ", timeAgo(release.createdAtMs), author && ` by ${author}`));
}

export function dataFact({ namespace, protection, usesExternalStorage }, ...actions) {
  return fact("Data",
    h("a", { class: `state ${protection.tone}`, href: to("projects", namespace, "volumes") }, protection.label),
    protection.oldestBackupMs > 0 && h("p", { class: "dim" }, "Last backup ", timeAgo(protection.oldestBackupMs)),
    usesExternalStorage && h("p", { class: "dim" }, "Host folders and external volumes are not backed up."),
    ...actions);
}
