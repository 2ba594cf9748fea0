// Dialogs that add a domain to a service, change the port of a route, and remove a route.

import { InputError, openChangeDialog } from "../changes/change_dialog.js";
import { listWorkloads, readWorkload } from "../changes/workloads.js";
import { h } from "../dom.js";
import { openEditDialog, planEdit } from "../edit/edit_dialog.js";
import { field, readFields } from "../ui/fields.js";

/**
 * @typedef {{namespace: string, workload: string, host: string, path: string, port: string}} Route
 * @typedef {{name: string, protocol?: string, containerPort?: string, hostPort?: string}} Port
 * @typedef {{ports?: Port[], service?: {routes?: {port: string}[]}}} Spec
 * @typedef {{record: Target & {spec: Spec, deletedAtMs?: string}}} Workload
 */

const TLS_MODES = [
  ["AUTO", "Automatic"], ["OWN", "A certificate that I upload"], ["INTERNAL", "From the cluster's own CA"],
  ["NONE", "None (plain HTTP)"],
];

/**
 * @param {Context} context
 * @param {{namespace: string, name?: string}} target `name` preselects a service.
 */
export function openDomain(context, { namespace, name }) {
  return openChangeDialog({
    title: `Add a domain to ${namespace}`,
    loadForm: async () => buildDomainForm(await listWorkloads(namespace), name),
    loadPlan: (/** @type {ReturnType<typeof buildDomainForm>} */ form) => {
      const { workload, route } = form.read();
      return planEdit(context, { namespace, name: workload.record.name }, workload, { route, updateSource: true });
    },
  });
}

/**
 * @param {Context} context
 * @param {Route} route
 */
export function openRoutePort(context, { namespace, workload: name, host, path, port }) {
  const title = `Change the port of ${formatAddress(host, path)} in`;
  return openEditDialog(context, { namespace, name }, title, (/** @type {{spec: Spec}} */ { spec }) => {
    const input = portField(suggestPort(spec, port));
    const read = () => ({ route: { action: "SET_PORT", host, path, port: input.read().trim() }, updateSource: true });
    return { element: input.element, read };
  });
}

/**
 * @param {Context} context
 * @param {Route} route
 */
export function openRouteRemoval(context, { namespace, workload: name, host, path }) {
  const edit = { route: { action: "REMOVE", host, path }, updateSource: true };
  async function loadPlan() {
    const plan = await planEdit(context, { namespace, name }, await readWorkload({ namespace, name }), edit);
    return { ...plan, verb: "Remove", danger: true };
  }
  return openChangeDialog({ title: `Remove ${formatAddress(host, path)}`, loadPlan });
}

/**
 * @param {Workload[]} all
 * @param {string} [name]
 */
function buildDomainForm(all, name) {
  const workloads = all.filter(({ record }) => !Number(record.deletedAtMs));
  if (!workloads.length) throw new InputError("This project has no services. Deploy a service first.");
  const getSelected = () => workloads[Math.max(0, service.input.selectedIndex)];
  const service = field({
    label: "Service", type: "select", options: workloads.map(({ record }) => record.name),
    value: name || workloads.find(({ record }) => record.spec.service?.routes?.length)?.record.name,
    on: { change: () => { port.input.value = suggestPort(getSelected().record.spec); } },
  });
  const port = portField(suggestPort(getSelected().record.spec));
  const address = field({
    name: "address", label: "Domain", placeholder: "app.example.com", paths: ["route.host", "route.path", "ingress"],
    hint: "Point its DNS record to the cluster. To route only one path, append it, as in app.example.com/api.",
  });
  const tls = field({ name: "tls", label: "Certificate", type: "select", options: TLS_MODES });

  function read() {
    const values = readFields([address, port, tls]);
    const [host, ...segments] = values.address.trim().replace(/^https?:\/\//i, "").split("/");
    const route = { action: "ADD", host, path: `/${segments.join("/")}`, port: values.port.trim(), tls: values.tls };
    return { workload: getSelected(), route };
  }

  return { element: h("div", { class: "stack" }, address.element, service.element, port.element, tls.element), read };
}

/** @param {string} value */
function portField(value) {
  const hint = "The port that the service listens on in its container.";
  return field({ name: "port", label: "Port", value, hint, paths: ["route.port", "ingress.port", "ports"] });
}

/**
 * Return the number of the named port or of the first TCP port. For a port without a fixed number, return its name.
 * @param {Spec} spec
 */
function suggestPort(spec, name = spec.service?.routes?.[0]?.port) {
  const ports = (spec.ports ?? []).filter((port) => port.protocol !== "PORT_PROTOCOL_UDP");
  const port = ports.find((candidate) => candidate.name === name) ?? ports[0];
  return port ? String(Number(port.containerPort) || Number(port.hostPort) || port.name) : "";
}

/** @type {(host: string, path: string) => string} */
const formatAddress = (host, path) => (path === "/" ? host : host + path);
