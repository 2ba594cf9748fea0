// The patterns are relative to the repository, where scripts/check-js runs ESLint.

import js from "@eslint/js";
import globals from "globals";
import { EXEMPT } from "./exempt.js";

export default [
  { ignores: [...EXEMPT, ".venv/", ".cache/", ".cloudless/", "build/", "dist/", "cloudless/console_*/"] },
  js.configs.recommended,
  { rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" } },
  { files: ["console/src/**", "tests/**"], languageOptions: { globals: globals.browser } },
  { ignores: ["console/src/**"], languageOptions: { globals: globals.nodeBuiltin } },
];
