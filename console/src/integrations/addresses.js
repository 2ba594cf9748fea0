// The addresses at which a new host, user or CI runner reaches the cluster.

import { get } from "../api.js";
import { rejection } from "../operations/requests.js";

export const splitList = (text) => [...new Set(text.split(/[\s,]+/).filter(Boolean))];

const PUBLIC_ADDRESS_LABEL = "cloudless.io/public-address";
const removePort = (address) => address.replace(/:\d+$/, "");

/** Hosts use the advertised addresses. Users and CI runners try the public addresses first. */
export async function readApiAddresses() {
  const [{ coordinators }, { nodes }] = await Promise.all([get("/v1/cluster/status"), get("/v1/nodes")]);
  const forHosts = coordinators.map((coordinator) => coordinator.record?.apiAddress).filter(Boolean).sort();
  const preferred = forHosts.map((address) => toPublicAddress(address, nodes));
  return { forHosts, forUsers: [...new Set([...preferred, ...forHosts])] };
}

function toPublicAddress(address, nodes) {
  const host = removePort(address);
  const node = nodes.find(({ info }) => removePort(info?.address ?? "") === host);
  const [publicHost] = splitList(node?.spec?.labels?.[PUBLIC_ADDRESS_LABEL] ?? "");
  if (!publicHost) return address;
  return address.replace(host, publicHost.includes(":") ? `[${publicHost}]` : publicHost);
}

export function parseAddresses(text) {
  const addresses = splitList(text);
  for (const address of addresses) {
    const port = Number(/^(?:[\w.-]+|\[[\da-f:.]+\]):(\d+)$/i.exec(address)?.[1]);
    if (!(port >= 1 && port <= 65535)) throw rejection(`The address ${address} must have the form HOST:PORT.`);
  }
  return addresses;
}
