// A dialog that leads through a change in up to three steps: a form, the plan, and the live progress.
//
// Each plan has one idempotency key, so a retry takes effect once. The form keeps its input until the change has been
// applied, so the user can return to it after an error or a concurrent edit.

import { ApiError, call, newKey } from "../api.js";
import { describe, describeViolation, DialogFlow } from "../dialog.js";
import { h } from "../dom.js";
import { button, notice } from "../ui/components.js";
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
  let form, result;
  const flow = new DialogFlow({ title, wide: true, review: true, onClose: () => result?.end?.() });
  const review = () => flow.run(showPlan, explainLoadError);
  const showForm = () => flow.show({ step: "form", content: form.element, verb: "Review changes", onSubmit: review });

  async function load() {
    if (!loadForm) return showPlan();
    form = await loadForm();
    return showForm();
  }

  async function showPlan() {
    const plan = await loadPlan(form);
    const { content, request, danger, typedName } = plan;
    const key = newKey();
    const onSubmit = () =>
      flow.run(() => apply(plan, key), (error) => explainApplyError(error, review), { isChange: true });
    const fields = typedName ? [{ name: "typed", label: `Type ${typedName} to confirm`, match: typedName }] : [];
    const confirmation = request ? { fields, verb: plan.verb, danger, onSubmit } : { closeText: "Close" };
    flow.show({ step: "plan", content, onBack: form && showForm, ...confirmation });
  }

  async function apply({ request: { method = "POST", path, body, revision }, showResult }, key) {
    const headers = { "Idempotency-Key": key, ...(revision ? { "If-Match": `"${revision}"` } : {}) };
    result = showResult(await call(method, path, { headers, body }));
    if (flow.isOpen()) flow.show({ step: "result", content: result.element, closeText: "Close" });
    else result.end?.();
  }

  flow.show({ step: "loading", content: h("p", { class: "dim" }, "Loading…") });
  return flow.run(load, (error) => {
    const onSubmit = () => flow.run(load, explainLoadError);
    flow.show({ step: "error", closeText: "Close", verb: "Try again", onSubmit });
    return explainLoadError(error);
  });
}

function explainLoadError(error) {
  const isExplained = error instanceof ApiError || error instanceof InputError;
  return notice("bad", isExplained ? explain(error) : h("p", {}, `The data could not be loaded: ${error.message}`));
}

function explainApplyError(error, reviewAgain) {
  if (error.code === "conflict") {
    const changed = /^revision-mismatch\/(.+)/.exec(error.reasonCode)?.[1];
    return notice("bad",
      h("p", {}, "Your change was not applied, because it conflicts with another change or the current state."),
      h("p", {}, changed ? `The ${changed.replace(/^workload /, "service ")} has changed since this plan.` : formatMessage(error.message)),
      button("Review again", reviewAgain));
  }
  if (!(error instanceof ApiError)) return notice("bad", h("p", {}, describe(error)));
  const advice = error.status >= 500 && h("p", {}, "The change may have been applied. You can safely try again.");
  return notice("bad", explain(error), advice);
}

function explain({ message, hint, problems = [] }) {
  const lines = problems.length ? problems.map(describeViolation) : [message];
  return [...lines, hint].filter(Boolean).map((line) => h("p", {}, formatMessage(line)));
}
