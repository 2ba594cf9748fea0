// Run tsc on a copy of the console's source in which each exempt module only declares the names of its exports.
// From a module without JSDoc, tsc would infer wrong types: for example, it would require every optional property.

import { spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { EXEMPT, ROOT } from "./exempt.js";

const SOURCE = "console/src/";
const EXPORT = /^export (?:async )?(?:function\*?|class|const|let) (\w+)/gm;

/** @param {string} path */
function replaceWithDeclarations(path) {
  const names = [...readFileSync(path, "utf8").matchAll(EXPORT)].map((match) => match[1]);
  const declarations = names.map((name) => `export const ${name}: any; export type ${name} = any;`);
  writeFileSync(path.replace(/\.js$/, ".d.ts"), ["export {};", ...declarations].join("\n"));
  rmSync(path);
}

const copy = mkdtempSync(join(tmpdir(), "cloudless-tsc-"));
try {
  cpSync(join(ROOT, SOURCE), join(copy, SOURCE), { recursive: true });
  for (const name of ["tsconfig.json", "globals.d.ts"]) cpSync(join(ROOT, "console/checks", name), join(copy, name));
  for (const path of EXEMPT.filter((path) => path.startsWith(SOURCE))) replaceWithDeclarations(join(copy, path));
  const tsc = spawnSync(join(ROOT, "console/node_modules/.bin/tsc"), { cwd: copy, stdio: "inherit" });
  if (tsc.error) throw tsc.error;
  process.exitCode = tsc.status ?? 1;
} finally {
  rmSync(copy, { recursive: true });
}
