// Name the fields of a workload as a Compose file does.

import { COMPOSE_KEYS } from "./compose_key_table.js";

/**
 * Replace the longest known prefix of a path. For example, `env.MODE` becomes `environment.MODE`.
 * @param {string} path
 */
export function toComposeKey(path) {
  const parts = path.replaceAll("[]", "").split(".");
  for (let length = parts.length; length > 0; length -= 1) {
    const key = COMPOSE_KEYS.get(parts.slice(0, length).join("."));
    if (key) return [key, ...parts.slice(length)].join(".");
  }
  return path;
}
