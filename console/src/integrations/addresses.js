// The addresses at which a new host, user or CI runner reaches the cluster.

import { get } from "../api.js";
import { rejection } from "../operations/requests.js";

export const splitList = (text) => [...new Set(text.split(/[\s,]+/).filter(Boolean))];

export async function readApiAddresses() {
  const { coordinators } = await get("/v1/cluster/status");
  return coordinators.map((coordinator) => coordinator.record?.apiAddress).filter(Boolean).sort();
}

export function parseAddresses(text) {
  const addresses = splitList(text);
  for (const address of addresses) {
    const port = Number(/^(?:[\w.-]+|\[[\da-f:.]+\]):(\d+)$/i.exec(address)?.[1]);
    if (!(port >= 1 && port <= 65535)) throw rejection(`The address ${address} must have the form HOST:PORT.`);
  }
  return addresses;
}
