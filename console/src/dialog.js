// Confirmation and information dialogs. The browser's native modal dialog traps the focus and restores it on close. If
// the previously focused element was removed or disabled in the meantime, the main content receives the focus.

import { ApiError } from "./api.js";
import { fill, h, say } from "./dom.js";
import { button } from "./ui/components.js";
import { field, readFields } from "./ui/fields.js";

const dialog = document.getElementById("dialog");
let current = null;

// The browser fires `close` asynchronously, so the dialog may already be open again with other content.
dialog.addEventListener("close", () => {
  if (dialog.open || !current) return;
  const { onClose } = current;
  const opener = document.querySelector("[data-opener]");
  opener?.removeAttribute("data-opener");
  current = null;
  fill(dialog);
  (opener && !opener.disabled ? opener : document.getElementById("main")).focus({ preventScroll: true });
  onClose?.();
});
addEventListener("hashchange", () => dialog.close());

// Show a dialog, which replaces any open dialog, and return {close(), isOpen()}. `focus` is the element that receives
// the focus. `onClose` is called when the dialog is closed or replaced.
export function openDialog({ title, wide = false, focus, onClose }, ...content) {
  const previous = current;
  // `redraw` copies this attribute if it replaces the element.
  if (!previous) document.activeElement?.setAttribute("data-opener", "");
  const entry = { onClose };
  current = entry;
  previous?.onClose?.();
  const heading = h("h2", { id: "dialog-title", tabindex: "-1" }, title);
  fill(dialog, heading, ...content);
  dialog.classList.toggle("wide", wide);
  if (!dialog.open) dialog.showModal();
  (focus ?? heading).focus();
  const isOpen = () => current === entry && dialog.open;
  return { isOpen, close: () => isOpen() && dialog.close() };
}

// Show a form and call `run(values)` when the user confirms. `text` contains paragraphs, and `content` any elements.
// `fields` contains the arguments of `field()`. If a field has `match`, the user must type exactly that text.
export function ask({ title, text = [], content, fields = [], verb, danger = false, wide, onClose, run }) {
  const controls = fields.map(({ match, ...options }) => ({ match, ...field(options) }));
  const problem = h("p", { class: "problem", role: "alert", hidden: true });
  const confirm = submitButton(verb, danger);
  const cancel = button("Cancel", () => handle.close());
  const form = h("form", { method: "dialog", on: { submit, input: updateButton } },
    [text].flat().map((line) => h("p", {}, line)), content, controls.map((control) => control.element), problem,
    h("div", { class: "buttons" }, cancel, confirm));
  let running = false;
  let handle = openDialog({ title, wide, onClose, focus: controls[0]?.input ?? cancel }, form);
  controls[0]?.input.select?.();
  updateButton();

  function updateButton() {
    confirm.disabled = running || controls.some(({ match, read }) => match && read() !== match);
    cancel.disabled = running; // Closing the dialog does not stop the action.
    say(confirm, running ? `${verb} …` : verb);
  }

  async function submit(event) {
    event.preventDefault();
    if (confirm.disabled) return;
    running = true;
    updateButton();
    try {
      await run(readFields(controls));
      handle.close();
    } catch (error) {
      problem.hidden = false;
      say(problem, describe(error));
      running = false;
      updateButton();
      // If the user closed the dialog before the response arrived, reopen the dialog to show the error.
      if (!handle.isOpen()) handle = openDialog({ title, wide, focus: cancel }, form);
    }
  }
}

export function submitButton(text, danger = false) {
  // The second click of a double click could otherwise hit the button of the next step.
  const click = (event) => event.detail > 1 && event.preventDefault();
  return h("button", { type: "submit", class: danger ? "danger" : "primary", on: { click } }, text);
}

export function showInfo(title, ...content) {
  const close = button("Close", () => dialog.close(), { kind: "primary" });
  return openDialog({ title, focus: close }, ...content, h("div", { class: "buttons" }, close));
}

export function describe(error) {
  if (!(error instanceof ApiError)) {
    return "No coordinator responded in time. The change may still have been applied, so check the current state before you retry.";
  }
  const problems = error.problems.map((one) => (one.field ? `${one.field}: ${one.message}` : one.message));
  const said = problems.length ? problems.join("; ") : error.message;
  return error.hint ? `${said} – ${error.hint}` : said;
}
