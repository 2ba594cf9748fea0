// The dialogs before and after a confirmation: loading a plan, following the progress, and showing a new secret.

import { ApiError } from "../api.js";
import { describe, DialogFlow, showInfo } from "../dialog.js";
import { h, say } from "../dom.js";
import { button, buttonRow, errorState, notice } from "../ui/components.js";
import { field } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { sentence, stack } from "./elements.js";

// Show a dialog while `load()` runs, and then call `show(result)` unless the user has closed the dialog.
export async function prepare(title, load, show) {
  const dialog = showInfo(title, h("p", { class: "dim" }, "Loading…"));
  let result;
  try {
    result = await load();
  } catch (error) {
    const message = error instanceof ApiError ? notice("bad", sentence(describe(error))) : errorState(error);
    if (dialog.isOpen()) showInfo(title, message);
    return;
  }
  if (dialog.isOpen()) show(result);
}

export const succeeded = (message, ...more) => ({ done: true, content: [notice("good", sentence(message)), more] });
export const failed = (message, ...more) => ({ done: true, content: [notice("bad", sentence(message)), more] });
export const pending = (...content) => ({ done: false, content });

// Poll `check(signal)`, which returns `pending(…)`, until it returns `succeeded(…)` or `failed(…)`.
export function followProgress(title, check, ...notes) {
  const progress = live(check, ({ done, content }) => {
    if (done) progress.end();
    return [content, !done && h("p", { class: "dim" }, "The operation continues if you close this dialog.")];
  }, { everyMs: 700 });
  const status = stack(h("div", { role: "status" }, progress.element), notes);
  new DialogFlow({ title, onClose: progress.end }).show({ content: status, closeText: "Close" });
}

// Return a read-only field with a button that copies its value.
export function secretField(label, value) {
  const { element, input } = field({ label, type: "textarea", value, rows: 4, readonly: true, required: false });
  const status = h("span", { role: "status", class: "dim" });
  async function copy() {
    input.select();
    try {
      await navigator.clipboard.writeText(value);
      say(status, "Copied.");
    } catch {
      say(status, "The browser denied access to the clipboard. Copy the selected text.");
    }
  }
  return [element, buttonRow(button("Copy", copy), status)];
}
