// Confirmation and information dialogs. The browser's native modal dialog traps the focus and restores it on close. If
// the previously focused element was removed or disabled in the meantime, the main content receives the focus.

import { ApiError } from "./api.js";
import { fill, h, say } from "./dom.js";

const box = () => document.getElementById("dialog");

// Show a confirmation dialog and call `run` when the user confirms. Each field is {name, label, type, value, min, max,
// match}. If `match` is set, the user must type exactly that text.
export function ask({ title, text, fields = [], verb, danger = false, run }) {
  const dialog = box();
  const opener = document.activeElement;
  const inputs = fields.map((field) => input(field));
  const problem = h("p", { class: "problem", role: "alert", hidden: true });
  const go = h("button", { type: "submit", class: danger ? "danger" : "primary" }, verb);
  const cancel = h("button", { type: "button", on: { click: () => dialog.close() } }, "Cancel");
  const fits = () => { go.disabled = fields.some((field, at) => field.match && inputs[at].value !== field.match); };
  const form = h("form", { method: "dialog", on: { submit: (event) => { event.preventDefault(); submit(); }, input: fits } },
    h("h2", { id: "dialog-title" }, title), [].concat(text ?? []).map((line) => h("p", {}, line)),
    fields.map((field, at) => h("label", {}, h("span", {}, field.label), inputs[at])), problem,
    h("div", { class: "buttons" }, cancel, go));

  async function submit() {
    const values = Object.fromEntries(fields.map((field, at) => [field.name, inputs[at].value]));
    go.disabled = true;
    say(go, `${verb} …`);
    try {
      await run(values);
      if (form.isConnected) dialog.close();
    } catch (error) {
      problem.hidden = false;
      say(problem, describe(error));
      say(go, verb);
      go.disabled = false;
      // If the user closed the dialog before the response arrived, reopen the dialog to show the error.
      if (!dialog.open || !form.isConnected) show(dialog, form, opener, cancel);
    }
  }

  fits();
  show(dialog, form, opener, inputs[0] ?? cancel);
}

export function showInfo(title, ...content) {
  const dialog = box();
  const close = h("button", { type: "button", class: "primary", on: { click: () => dialog.close() } }, "Close");
  const body = h("div", {}, h("h2", { id: "dialog-title" }, title), ...content, h("div", { class: "buttons" }, close));
  show(dialog, body, document.activeElement, close);
}

function show(dialog, content, opener, first) {
  fill(dialog, content);
  dialog.onclose = () => {
    // The browser fires `close` asynchronously, so the event may belong to the previous content.
    if (dialog.open) return;
    fill(dialog);
    const back = opener?.isConnected && !opener.disabled ? opener : document.getElementById("main");
    back.focus({ preventScroll: true });
  };
  if (!dialog.open) dialog.showModal();
  first.focus();
  first.select?.();
}

function input(field) {
  return h("input", {
    name: field.name, type: field.type ?? "text", value: field.value ?? "", min: field.min, max: field.max,
    required: true, autocomplete: "off", spellcheck: "false",
  });
}

export function describe(error) {
  if (!(error instanceof ApiError)) {
    return "No coordinator responded in time. The change may still have been applied, so check the current state before you retry.";
  }
  const problems = error.problems.map((one) => (one.field ? `${one.field}: ${one.message}` : one.message));
  const said = problems.length ? problems.join("; ") : error.message;
  return error.hint ? `${said} – ${error.hint}` : said;
}
