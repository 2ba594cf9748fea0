// A dialog that leads through a change in up to three steps: a form, the plan, and the live progress.
//
// Each plan has one idempotency key, so a retry takes effect once. The form keeps its input until the change has been
// applied, so the user can return to it after an error or a concurrent edit.

import { ApiError, call, newKey } from "../api.js";
import { describe, openDialog, submitButton } from "../dialog.js";
import { fill, h } from "../dom.js";
import { findChangedObject } from "../legacy_messages.js";
import { button, notice } from "../ui/components.js";
import { field } from "../ui/fields.js";
import { formatMessage } from "./plan.js";

// Store revisions appear nowhere else in the console, and users mistake them for release numbers.

// An error in the user's input.
export class InputError extends Error {}

// The optional `loadForm()` returns an object with `element`. `loadPlan(form)` returns an object with these properties:
//
//   content         the elements that describe the change
//   request         {method, path, body, revision}, or null if there is nothing to apply
//   verb, danger    the text and the style of the confirmation button
//   typedName       a name that the user must type to confirm (optional)
//   showResult      a function that receives the response and returns {element, end}. It is called even if the user
//                   has closed the dialog, because it may continue the change.
export function openChangeDialog({ title, loadForm, loadPlan }) {
  return new ChangeDialog(title, loadForm, loadPlan).start();
}

class ChangeDialog {
  constructor(title, loadForm, loadPlan) {
    Object.assign(this, { _title: title, _loadForm: loadForm, _loadPlan: loadPlan });
    this._body = h("div", { class: "change-dialog" });
    this._problem = h("div", { class: "stack" });
  }

  async start() {
    const load = async () => {
      if (!this._loadForm) return this._showPlan();
      this._form = await this._loadForm();
      return this._showForm();
    };
    this._open();
    this._showStep("loading", h("p", { class: "dim" }, "Loading…"), [this._closeButton("Cancel")]);
    await this._run(load, (error) => {
      this._showStep("error", null, [this._closeButton("Close"), submitButton("Try again")], () => this._run(load));
      this._showError(error);
    });
  }

  _open() {
    this._handle = openDialog({ title: this._title, wide: true, onClose: () => this._result?.end?.() }, this._body);
  }

  _closeButton(text) {
    return button(text, () => this._handle.close());
  }

  _showForm() {
    const buttons = [this._closeButton("Cancel"), submitButton("Review changes")];
    this._showStep("form", this._form.element, buttons, () => this._run(() => this._showPlan()));
  }

  async _showPlan() {
    const plan = await this._loadPlan(this._form);
    const key = newKey();
    const confirm = plan.request && submitButton(plan.verb, plan.danger);
    const cancel = this._closeButton(confirm ? "Cancel" : "Close");
    const buttons = [
      this._form && button("Back", () => this._isBusy || this._showForm()),
      cancel,
      confirm,
    ];
    const content = [plan.content, confirm && plan.typedName && confirmationField(plan.typedName, confirm)];
    const apply = () => {
      cancel.disabled = true; // A request that was sent cannot be canceled.
      return this._apply(plan, key).finally(() => { cancel.disabled = false; });
    };
    this._showStep("plan", content, buttons, () => this._run(apply, (error) => this._showApplyError(error)));
  }

  async _apply({ request: { method = "POST", path, body, revision }, showResult }, key) {
    const headers = { "Idempotency-Key": key, ...(revision ? { "If-Match": `"${revision}"` } : {}) };
    const response = await call(method, path, { headers, body });
    this._result = showResult(response);
    if (this._handle.isOpen()) this._showStep("result", this._result.element, [this._closeButton("Close")]);
    else this._result.end?.();
  }

  // The focus never starts on a button, so that a second press of Enter cannot confirm a plan that nobody has read.
  _showStep(step, content, buttons, onSubmit) {
    const submit = (event) => {
      event.preventDefault();
      onSubmit?.();
    };
    const form = h("form", { class: "stack", tabindex: "-1", "data-step": step, on: { submit } },
      content, fill(this._problem), h("div", { class: "buttons" }, buttons));
    fill(this._body, form);
    const input = form.querySelector(".field :is(input, textarea)");
    (input ?? form).focus();
    input?.select();
  }

  async _run(action, onError = (error) => this._showError(error)) {
    if (this._isBusy) return;
    this._setBusy(true);
    try {
      await action();
    } catch (error) {
      onError(error);
    }
    this._setBusy(false);
  }

  // A disabled button would lose the focus.
  _setBusy(isBusy) {
    this._isBusy = isBusy;
    this._body.querySelector("[type=submit]")?.setAttribute("aria-disabled", isBusy);
  }

  _showError(error) {
    const isExplained = error instanceof ApiError || error instanceof InputError;
    this._showProblem(isExplained ? explain(error) : h("p", {}, `The data could not be loaded: ${error.message}`));
  }

  _showApplyError(error) {
    if (!this._handle.isOpen()) this._open();
    if (error.code === "conflict") {
      const changed = findChangedObject(error);
      this._showProblem(
        h("p", {}, "Your change was not applied, because it conflicts with another change or the current state."),
        h("p", {}, changed ? `The ${changed} has changed since this plan.` : formatMessage(error.message)),
        button("Review again", () => this._run(() => this._showPlan())));
    } else if (error instanceof ApiError) {
      const advice = error.status >= 500 && h("p", {}, "The change may have been applied. You can safely try again.");
      this._showProblem(explain(error), advice);
    } else {
      this._showProblem(h("p", {}, describe(error)));
    }
  }

  _showProblem(...content) {
    fill(this._problem, notice("bad", content)).scrollIntoView({ block: "nearest" });
  }
}

function confirmationField(name, confirm) {
  confirm.disabled = true;
  const input = (event) => { confirm.disabled = event.target.value !== name; };
  return field({ name: "typed", label: `Type ${name} to confirm`, on: { input } }).element;
}

// Hints that refer to CLI commands or flags are omitted.
function explain({ message, hint = "", problems = [] }) {
  const lines = problems.map((problem) => [problem.field, problem.message].filter(Boolean).join(": "));
  const hints = hint && !/`(cloudless |--)/.test(hint) ? [hint] : [];
  return [...(lines.length ? lines : [message]), ...hints].map((line) => h("p", {}, formatMessage(line)));
}
