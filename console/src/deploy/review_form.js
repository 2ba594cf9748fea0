// The form around the editors. It shows problems at their lines, and opens the plan if there are no problems.

import { InputError, openChangeDialog } from "../changes/change_dialog.js";
import { formatMessage } from "../changes/plan.js";
import { ask } from "../dialog.js";
import { fill, h, say } from "../dom.js";
import { count } from "../format.js";
import { adaptHint, adaptReferences } from "../messages.js";
import { button, buttonRow, notice } from "../ui/components.js";

export const PLAN_TIMEOUT_S = 25;

// `editors` maps file names to editors. `loadPlan()` returns a plan for `openChangeDialog` with a `title`, or
// {problems}, where a problem is {file, line, field, message, hint}.
export function reviewForm({ editors, loadPlan, onInput, onDiscard }, ...content) {
  const report = h("div", { tabindex: "-1", hidden: true });
  const review = h("button", { type: "submit", class: "primary" }, "Review changes");
  const discard = button("Discard changes", () => ask({
    title: "Discard your changes?", text: "The text that you have not deployed will be lost.",
    verb: "Discard", danger: true, run: onDiscard,
  }));
  const form = h("form", { class: "deploy-form", on: { submit, input: onInput } },
    content, h("div", { class: "stack" }, report, buttonRow(review, discard)));

  async function submit(event) {
    event.preventDefault();
    if (review.ariaDisabled === "true") return;
    say(review, "Checking…").ariaDisabled = "true";
    const plan = await check();
    say(review, "Review changes").ariaDisabled = "false";
    if (plan.problems) {
      if (document.activeElement === review) report.focus();
    } else if (form.isConnected) {
      const unused = [plan];
      openChangeDialog({ title: plan.title, loadPlan: () => unused.pop() ?? checkAgain() });
    }
  }

  async function check() {
    const plan = await loadPlan().catch(({ message, hint }) =>
      ({ problems: [{ message: `The plan could not be created: ${message}`, hint }] }));
    showProblems(plan.problems ?? []);
    return plan;
  }

  async function checkAgain() {
    const plan = await check();
    if (plan.problems) throw new InputError(plan.problems.map((problem) => problem.message).join("; "));
    return plan;
  }

  function showProblems(problems) {
    for (const [name, editor] of editors) {
      editor.markLines(problems.filter(({ file }) => file === name).map(({ line }) => line));
    }
    report.hidden = !problems.length;
    fill(report, problems.length > 0 && notice("bad",
      h("p", {}, `Fix ${count(problems.length, "problem")} before you deploy.`),
      h("ul", { class: "deploy-problems" }, problems.map((item) => problemItem(item, editors.get(item.file))))));
  }

  return form;
}

function problemItem({ file, line, field, message, hint }, editor) {
  return h("li", {},
    editor && line > 0 && [button(`${file}, line ${line}`, () => editor.selectLine(line)), " "],
    field && [h("code", {}, field), ": "],
    formatMessage([message, adaptHint(hint)].filter(Boolean).join("; "), adaptReferences));
}
