// Stop a form before it gives an operator the data of another project through a clone of its volume.

import { get } from "../api.js";
import { rejection } from "../operations/requests.js";

export const SHARE_DATA_FIELD = {
  name: "shareData", label: "Let an operator read volumes that were cloned from elsewhere", type: "checkbox",
};

/**
 * @param {{ role: string, namespaces: string[] }} grant
 * @param {boolean} shareData
 */
export async function confirmClonedData({ role, namespaces }, shareData) {
  if (role !== "ROLE_OPERATOR" || !namespaces.length || shareData) return;
  for (const { namespace, name, restore } of (await get("/v1/volumes")).volumes) {
    const source = restore?.source?.namespace;
    if (source && namespaces.includes(namespace) && !namespaces.includes(source)) {
      throw rejection(`Volume ${namespace}/${name} is a clone from project ${source}. An operator can read all its `
        + "data, including any database password. To allow this, select the checkbox.");
    }
  }
}
