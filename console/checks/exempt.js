// The files that ESLint and tsc skip, relative to the repository.

import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

export const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const LIST = "console/checks/exempt.txt";

export const EXEMPT = readFileSync(join(ROOT, LIST), "utf8").split("\n").filter((line) => /^[^#]/.test(line));

// A stale entry would exempt a future file of the same name.
const deleted = EXEMPT.filter((path) => !existsSync(join(ROOT, path)));
if (deleted.length) throw new Error(`Remove these deleted files from ${LIST}: ${deleted.join(", ")}`);
