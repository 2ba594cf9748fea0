// Elements for describing a plan or the status of an operation.

import { h } from "../dom.js";
import { bytes } from "../format.js";
import { adaptMessage } from "../messages.js";
import { notice } from "../ui/components.js";
import { useStyles } from "../ui/lazy.js";

useStyles(import.meta.resolve("./operations.css"));

// Format a message of the coordinator as a sentence.
export function sentence(message) {
  if (!message) return null;
  const text = adaptMessage(message).replace(/^./, (first) => first.toUpperCase()).replace(/\.?$/, ".");
  return text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", {}, part) : part));
}

export const stack = (...content) => h("div", { class: "stack operation" }, content);
export const detail = (...content) => (content[0] ? h("div", { class: "dim" }, content) : null);
export const warnings = (messages, tone = "odd") => messages.map((message) => notice(tone, sentence(message)));
export const link = (text, ...path) => h("a", { href: `#/${path.map(encodeURIComponent).join("/")}` }, text);

// Return a description list of [label, value] pairs, without the pairs that have no value.
export function factList(...pairs) {
  const rows = pairs.filter(([, value]) => value);
  return h("dl", { class: "facts" },
    rows.map(([label, value]) => h("div", {}, h("dt", {}, label), h("dd", {}, value))));
}

export function progressNotice(message, doneBytes = 0, totalBytes = 0) {
  const [value, max] = [Number(doneBytes), Number(totalBytes)];
  const bar = h("progress", { class: "transfer", "aria-label": "Progress", ...(max ? { value, max } : {}) });
  return notice("busy", sentence(max ? `${message}: ${bytes(value)} of ${bytes(max)}` : message), bar);
}
