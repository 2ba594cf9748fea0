// Confirmation and information dialogs. The browser's native modal dialog traps the focus and restores it on close. If
// the previously focused element was removed or disabled in the meantime, the main content receives the focus.

import { ApiError, NoResponseError } from "./api.js";
import { fill, h, say } from "./dom.js";
import { adaptMessage, formatField } from "./messages.js";
import { button } from "./ui/components.js";
import { clearViolations, field, readFields, showViolations } from "./ui/fields.js";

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

// The steps of one dialog. One action runs at a time, and a step keeps its input if its action fails.
//
// Set `review` for a dialog with a plan. Its focus never starts on a button, so that a second press of Enter cannot
// confirm a plan that nobody has read. Its submit button also stays enabled during an action, to keep the focus.
export class DialogFlow {
  constructor({ review = false, ...options }) {
    Object.assign(this, { _review: review, _options: options });
    this._body = h("div", { class: review && "change-dialog" });
    this._problem = h("div", { class: review && "stack" });
    this._handle = openDialog(options, this._body);
  }

  isOpen() { return this._handle.isOpen(); }

  close() { this._handle.close(); }

  // Replace the current step. `fields` contains the arguments of `field()`. If a field has `match`, the user must type
  // exactly that text. If `verb` is set, the step has a submit button, which calls `onSubmit(values)`.
  show({ step, content, fields = [], onBack, closeText = "Cancel", closeKind, verb, danger, onSubmit }) {
    const controls = fields.map(({ match, ...options }) => ({ match, ...field(options) }));
    const back = onBack && button("Back", () => this._isBusy || onBack());
    const cancel = button(closeText, () => this.close(), { kind: closeKind });
    const confirm = verb && submitButton(verb, danger);
    const submit = (event) => {
      event.preventDefault();
      if (confirm && !confirm.disabled) onSubmit(readFields(controls));
    };
    const layout = this._review && { class: "stack", tabindex: "-1" };
    const element = h(confirm || this._review ? "form" : "div",
      { ...layout, "data-step": step, on: { submit, input: () => this._updateButtons() } },
      content, controls.map((control) => control.element), fill(this._problem),
      h("div", { class: "buttons" }, back, cancel, confirm));
    this._step = { controls, cancel, confirm, verb };
    fill(this._body, element);
    this._updateButtons();
    const input = this._review ? element.querySelector(".field :is(input, textarea)") : controls[0]?.input;
    (input ?? (this._review ? element : cancel)).focus();
    input?.select?.();
    return this;
  }

  // Run an action unless another one is running. If it fails, show the element that `explain(error)` returns.
  //
  // Set `isChange` if the action sends a change, which cannot be canceled. If the user closes the dialog anyway and the
  // change fails, the dialog opens again to show the error.
  async run(action, explain, { isChange = false } = {}) {
    if (this._isBusy) return;
    this._setBusy(true, isChange);
    clearViolations(this._body);
    try {
      await action();
      this._setBusy(false);
    } catch (error) {
      this._setBusy(false);
      if (isChange && !this.isOpen()) {
        this._handle = openDialog({ ...this._options, focus: this._review ? null : this._step.cancel }, this._body);
      }
      this._showError(error, explain);
    }
  }

  // Violations appear at their fields, and `explain` receives only what remains of the error.
  _showError(error, explain) {
    const violations = error instanceof ApiError ? error.problems : [];
    const problems = showViolations(this._body, violations);
    if (violations.length && !problems.length) {
      fill(this._problem, error.hint && h("p", {}, error.hint.replaceAll("`", "")));
      return;
    }
    const remainder = violations.length ? Object.assign(error, { problems }) : error;
    fill(this._problem, explain(remainder)).scrollIntoView({ block: "nearest" });
  }

  _setBusy(isBusy, isChanging = false) {
    Object.assign(this, { _isBusy: isBusy, _isChanging: isChanging });
    this._updateButtons();
  }

  _updateButtons() {
    const { controls, cancel, confirm, verb } = this._step;
    cancel.disabled = Boolean(this._isChanging);
    if (!confirm) return;
    const isBlocked = this._isBusy && !this._review;
    confirm.disabled = isBlocked || controls.some(({ match, read }) => match && read() !== match);
    say(confirm, isBlocked ? `${verb} …` : verb);
    if (this._review) confirm.setAttribute("aria-disabled", Boolean(this._isBusy));
  }
}

// Show a form and call `run(values)` when the user confirms. `text` contains paragraphs, and `content` any elements.
export function ask({ title, text = [], content, fields, verb, danger, wide, onBack, run }) {
  const flow = new DialogFlow({ title, wide });
  const explain = (error) => h("p", { class: "problem", role: "alert" }, describe(error));
  const onSubmit = (values) => flow.run(async () => {
    await run(values);
    flow.close();
  }, explain, { isChange: true });
  const paragraphs = [text].flat().map((line) => h("p", {}, line));
  flow.show({ content: [paragraphs, content], fields, verb, danger, onBack, onSubmit });
}

function submitButton(text, danger = false) {
  // The second click of a double click could otherwise hit the button of the next step.
  const click = (event) => event.detail > 1 && event.preventDefault();
  return h("button", { type: "submit", class: danger ? "danger" : "primary", on: { click } }, text);
}

export function showInfo(title, ...content) {
  return new DialogFlow({ title }).show({ content, closeText: "Close", closeKind: "primary" });
}

export function describeViolation({ field: path = "", message }) {
  return [formatField(path), adaptMessage(message)].filter(Boolean).join(": ");
}

export function describe(error) {
  if (error instanceof NoResponseError && error.isRead) return `The data could not be loaded: ${error.message}.`;
  if (!(error instanceof ApiError)) {
    return "No coordinator responded in time. The change may still have been applied, so check the current state before you retry.";
  }
  const problems = error.problems.map(describeViolation);
  const said = problems.length ? problems.join("; ") : error.message;
  return error.hint ? `${said} – ${error.hint}` : said;
}
