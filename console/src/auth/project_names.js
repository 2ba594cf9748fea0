// Stop a form before it grants access to a misspelled project.

import { get } from "../api.js";
import { rejection } from "../operations/requests.js";

const LISTED_MAX = 20;

export const ALLOW_UNKNOWN_FIELD = {
  name: "allowUnknown", label: "Allow a project that is not deployed yet", type: "checkbox",
};

/**
 * @param {string[]} namespaces An entry that ends in * selects the previews of a project.
 * @param {boolean} allowUnknown
 */
export async function confirmProjectNames(namespaces, allowUnknown) {
  if (!namespaces.length || allowUnknown) return;
  /** @type {{namespaces: {settings: {name: string}}[]}} */
  const response = await get("/v1/namespaces");
  const existing = response.namespaces.map(({ settings }) => settings.name);
  const unknown = namespaces.filter((name) => !existing.includes(name) && !name.endsWith("*"));
  if (!unknown.length) return;
  const more = existing.length > LISTED_MAX ? ` and ${existing.length - LISTED_MAX} more` : "";
  const choices = existing.length ? ` The cluster has ${existing.slice(0, LISTED_MAX).join(", ")}${more}.` : "";
  throw rejection(`No project named ${unknown.join(" or ")} is deployed.${choices} Correct the name, or select `
    + `“${ALLOW_UNKNOWN_FIELD.label}”.`);
}
