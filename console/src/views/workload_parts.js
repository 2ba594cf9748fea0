// Sections of the workload detail page that each render a separate API response: explanation, addresses, endpoints,
// volumes, revisions and resource usage.

import { h } from "../dom.js";
import { none } from "../facts.js";
import { bytes, cores, formatPort, moment, word } from "../format.js";
import { to } from "../router.js";
import { problemsOf, withCode } from "../problems/list.js";
import { plainTable } from "../table.js";

const SHOWN_MAX = 50;

// Render the explanation of why a workload is not in its desired state. `verdict` describes what the workload is
// waiting for. Each unscheduled slot lists the reasons why nodes were rejected, with the number of nodes per reason.
// For a workload that waits for the node with its volume, these details would only repeat the workload's problem.
export function explanation(response) {
  const { verdict = "", unplaced = [] } = response;
  if (problemsOf(response).some((problem) => problem.kind === "workload-waiting")) return h("p", { class: "verdict" }, verdict.split("\n")[0]);
  const groups = new Map();
  for (const slot of unplaced) {
    const key = JSON.stringify([slot.text, slot.reasons]);
    if (!groups.has(key)) groups.set(key, { ...slot, slots: [] });
    groups.get(key).slots.push(Number(slot.slot ?? 0));
  }
  return [
    h("p", { class: "verdict" }, withCode(verdict)),
    [...groups.values()].map(unplacedSlot),
  ];
}

function unplacedSlot({ slots, nodesTotal, reasons = [], nearest = [] }) {
  const total = Number(nodesTotal ?? 0);
  const named = slots.length > 6 ? `${slots.slice(0, 6).join(", ")} … (${slots.length} slots)` : slots.join(", ");
  return h("div", { class: "unplaced" },
    h("h3", {}, `No suitable node for slot ${named}`),
    reasons.length ? h("ul", { class: "reasons" }, reasons.map((one) => reason(one, total))) : null,
    nearest.length ? h("p", { class: "dim" }, "Closest matches: ", nearest.map((miss, at) => [
      at ? "; " : "", h("a", { href: to("nodes", miss.nodeId) }, miss.nodeId), ` ${(miss.obstacles ?? []).join(", ")}`])) : null);
}

function reason({ reason: text, count }, total) {
  const share = h("span", { class: "share", "aria-hidden": "true" }, h("span", {}));
  share.firstChild.style.width = `${total ? (100 * Number(count)) / total : 0}%`;
  return h("li", {}, share, h("span", { class: "number" }, `${count} of ${total}`), h("span", {}, text));
}

// Render the addresses of a workload, with a warning for each network setting in its manifest that is not in effect.
export function exposure({ address, entries = [], faults = [] }) {
  const shown = [...(address && entries.some((one) => one.kind === "name") ? [{ kind: "address", address }] : []), ...entries.slice(0, SHOWN_MAX)];
  const place = (one) => (one.kind === "url" && !one.address.includes("*")
    ? h("a", { href: one.address, target: "_blank", rel: "noreferrer" }, one.address) : h("code", {}, one.address));
  const rows = shown.map((one) => [one.kind, place(one), formatPort(one.port), withCode(one.note ?? "")]);
  return [
    rows.length ? plainTable(["Kind", "Address", "Port", "Note"], rows, "Addresses") : none("This service has no ports or routes."),
    faults.map((fault) => h("p", {}, h("strong", {}, "Warning: "), withCode(fault))),
  ];
}

export function endpoints({ endpoints: found = [] }) {
  if (!found.length) return none("No endpoints are ready.");
  return plainTable(["Port", "Address", "Container", "Node", "Zone"], found.slice(0, SHOWN_MAX).map((one) => [
    formatPort(one.portName), h("code", {}, Number(one.port ?? 0) ? `${one.host}:${one.port}` : one.host ?? ""),
    h("a", { href: to("tasks", one.taskId) }, one.taskId), h("a", { href: to("nodes", one.nodeId) }, one.nodeId),
    [one.zone, one.doubtful ? " (node unreachable)" : ""]]), "Endpoints");
}

export function volumes({ volumes: found = [] }) {
  if (!found.length) return none("No persistent volumes.");
  return plainTable(["Name", "State", "Node", "Container", "Created"], found.slice(0, SHOWN_MAX).map((one) => [
    h("a", { href: to("volumes", one.namespace, one.name) }, one.name), word(one.state), one.nodeId ? h("a", { href: to("nodes", one.nodeId) }, one.nodeId) : "",
    (one.taskIds ?? []).join(", "), moment(one.createdAtMs)]), "Volumes");
}

export function revisions({ revisions: found = [] }) {
  if (!found.length) return none("No earlier revisions.");
  return found.map((one) => h("details", {},
    h("summary", {}, `Generation ${one.generation}`, one.current ? ", current" : "",
      Number(one.replacedAtMs ?? 0) ? h("span", { class: "dim" }, ` replaced ${moment(one.replacedAtMs)} ${one.reason ?? ""}`) : null),
    h("pre", { tabindex: "0", "aria-label": `Manifest of generation ${one.generation}` }, one.manifest ?? "")));
}

export function usage({ tasks = [], silentNodeIds = [] }) {
  const silent = silentNodeIds.length ? h("p", { class: "dim" }, `No response from ${silentNodeIds.join(", ")}.`) : null;
  if (!tasks.length) return [none("No running containers."), silent];
  return [plainTable(["Container", "Node", "Cores", "Core limit", "Memory", "Memory limit"], tasks.slice(0, SHOWN_MAX).map((one) => [
    h("a", { href: to("tasks", one.taskId) }, one.taskId), one.nodeId, amount(one.usage?.cpuMillicores, cores),
    limit(one.cpuLimitMillicores, cores), amount(one.usage?.memoryBytes, bytes),
    limit(one.memoryLimitMb, (value) => bytes(value * 2 ** 20))]), "Resource usage"), silent];
}

const amount = (value, write) => (Number(value ?? 0) < 0 ? "unknown" : write(Number(value ?? 0)));
const limit = (value, write) => (Number(value ?? 0) ? write(Number(value)) : "no limit");
