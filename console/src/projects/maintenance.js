// The maintenance panel of a project, and the dialogs that switch its maintenance page on and off.

import { get } from "../api.js";
import { ask } from "../dialog.js";
import { h } from "../dom.js";
import { formatActor } from "../format.js";
import { createWriter } from "../operations/requests.js";
import { liveStatus } from "../operations/status_view.js";
import { failed, followProgress, pending, prepare, succeeded } from "../operations/steps.js";
import { button, buttonRow, notice, panel, timeAgo } from "../ui/components.js";

const METHOD = "NetworkService/SetMaintenance";
const MESSAGE_LENGTH_MAX = 500;

/**
 * @typedef {{workload: string, message: string, allowFrom: string[], sinceMs: string, startedBy: string}} Settings
 * @typedef {{settings: Settings, urls: string[], directPorts: string[]}} Site
 * @typedef {{sites: Site[], pendingProxies: Record<string, string>, unavailableProxies: string[]}} Status
 */

/** @type {(namespace: string, signal?: AbortSignal) => Promise<Status>} */
const readStatus = (namespace, signal) =>
  get(`/v1/ingress/maintenance/${encodeURIComponent(namespace)}`, {}, { signal });

/** The name of a target is empty for the whole project. @param {Target} target */
const describeTarget = ({ namespace, name }) => (name ? `service ${name}` : `project ${namespace}`);

/** @param {Context} context @param {string} namespace */
export function maintenancePanel(context, namespace) {
  const content = liveStatus((/** @type {AbortSignal} */ signal) => readStatus(namespace, signal),
    (/** @type {Status} */ status) => renderStatus(context, namespace, status));
  return { element: panel({ title: "Maintenance" }, content.element), end: content.end };
}

/** @param {Context} context @param {string} namespace @param {Status} status */
function renderStatus(context, namespace, status) {
  const maySwitch = context.access.may(`POST /v1/${METHOD}`, namespace);
  if (status.sites.length) {
    return [status.sites.map((site) => renderSite(context, namespace, site, maySwitch)), describePending(status)];
  }
  return [
    h("p", { class: "dim" }, "During maintenance, visitors see a page with your message instead of the site."),
    maySwitch && buttonRow(button("Start maintenance", () => openStart({ namespace, name: "" }))),
  ];
}

/** @param {Context} context @param {string} namespace @param {Site} site @param {boolean} maySwitch */
function renderSite(context, namespace, { settings, directPorts }, maySwitch) {
  const target = { namespace, name: settings.workload };
  const subject = describeTarget(target);
  const author = formatActor(settings.startedBy);
  return notice("odd", h("div", { class: "stack" },
    h("p", {}, h("b", {}, `Visitors of ${subject} see the maintenance page.`),
      " Started ", timeAgo(settings.sinceMs), author && ` by ${author}`, "."),
    settings.message && h("p", {}, "Message: ", h("q", {}, settings.message)),
    settings.allowFrom.length > 0 && h("p", {}, `The site is open to ${settings.allowFrom.join(", ")}.`),
    describePorts(directPorts),
    maySwitch && buttonRow(
      button("End maintenance", () => openEnd(context, target), { label: `End maintenance of ${subject}` }),
      button("Change", () => openStart(target), { label: `Change maintenance of ${subject}` }))));
}

/** @param {string[]} ports */
function describePorts(ports) {
  return ports.length > 0 && h("p", {}, `These ports bypass the proxy and stay open: ${ports.join(", ")}.`);
}

/** @param {Status} status */
function describePending({ pendingProxies }) {
  const names = Object.entries(pendingProxies).sort().map(([node, error]) => (error ? `${node} (${error})` : node));
  const [noun, verb] = names.length > 1 ? ["proxies", "have"] : ["proxy", "has"];
  return names.length > 0 && notice("busy", `The ${noun} on ${names.join(", ")} ${verb} not applied the change yet.`);
}

/** @param {Target} target */
function openStart(target) {
  const title = `Maintenance of ${describeTarget(target)}`;
  const write = createWriter(METHOD);
  prepare(title, () => readStatus(target.namespace), (/** @type {Status} */ { sites }) => {
    const existing = sites.find((site) => site.settings.workload === target.name)?.settings;
    ask({
      title,
      text: "The services keep running, and the page stays through deployments and restarts.",
      verb: existing ? "Save" : "Start maintenance",
      fields: [
        {
          name: "message", label: "Message", value: existing?.message, required: false, maxlength: MESSAGE_LENGTH_MAX,
          hint: "Optional plain text for your visitors.",
        },
        {
          name: "allowFrom", label: "Open to", value: existing?.allowFrom.join(", "), required: false,
          hint: "IP addresses or ranges that still reach the application, separated by commas.",
        },
      ],
      run: async (/** @type {{message: string, allowFrom: string}} */ { message, allowFrom: addresses }) => {
        const allowFrom = addresses.split(/[\s,]+/).filter(Boolean);
        await write({ namespace: target.namespace, workload: target.name, enabled: true, message, allowFrom });
        followProxies(title, target, true);
      },
    });
  });
}

/** @param {Context} _context @param {Target} target */
export function openEnd(_context, target) {
  const title = `End the maintenance of ${describeTarget(target)}`;
  const write = createWriter(METHOD);
  ask({
    title,
    text: "All visitors will reach the application again.",
    verb: "End maintenance",
    run: async () => {
      await write({ namespace: target.namespace, workload: target.name, enabled: false });
      followProxies(title, target, false);
    },
  });
}

/** Report a success only when the reachable proxies have applied the change.
 * @param {string} title @param {Target} target @param {boolean} isEnabled */
function followProxies(title, { namespace, name }, isEnabled) {
  followProgress(title, async (/** @type {AbortSignal} */ signal) => {
    const status = await readStatus(namespace, signal);
    const site = status.sites.find(({ settings }) => ["", name].includes(settings.workload));
    if (Boolean(site) !== isEnabled) return failed("another user has switched the maintenance page in the meantime");
    if (describePending(status)) return pending(describePending(status));
    const unavailable = status.unavailableProxies.join(", ");
    return succeeded(site ? "visitors see the maintenance page" : "visitors reach the application again",
      describePorts(site?.directPorts ?? []),
      unavailable && h("p", {}, `The proxy on ${unavailable} is not running, and applies the change when it returns.`));
  });
}
