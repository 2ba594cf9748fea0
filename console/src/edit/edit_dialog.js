// Plan and apply an edit of a workload's variables, image, replicas or routes.

import { call } from "../api.js";
import { openChangeDialog } from "../changes/change_dialog.js";
import { noticeList, workloadPlan } from "../changes/plan.js";
import { RISK_CHECK, withRisks } from "../changes/risks.js";
import { liveRollout } from "../changes/rollout.js";
import { isComposeService, pathOf, readWorkload } from "../changes/workloads.js";
import { h } from "../dom.js";
import { withHiddenPasswords } from "../ui/passwords.js";

const CONCURRENT_EDIT = "The service has changed since you opened this form. The plan compares your edit with the " +
  "current values, and keeps all other changes.";
const SAVED_NOTE = "This edit is also saved in the project's stored files, so the next deployment from the console " +
  "keeps it.";
const SHARED_NOTE = "Several services share this value in the Compose file, so all of them will change.";

// `buildForm(record)` returns {element, read()}, where `read` returns the fields of an EditWorkloadRequest.
export function openEditDialog(context, target, title, buildForm) {
  return openChangeDialog({
    title: `${title} ${target.namespace}/${target.name}`,
    loadForm: async () => {
      const workload = await readWorkload(target);
      return { ...buildForm(workload.record), workload };
    },
    loadPlan: (form) => planEdit(context, target, form.workload, form.read()),
  });
}

export async function planEdit(context, target, workload, edit) {
  const preview = await previewEdit(context, target, edit, { isCompose: isComposeService(workload.record) });
  if (!preview) return { content: h("p", {}, "The service already has these settings.") };
  const { revision, otherPlans = [] } = preview.response;
  const content = [
    noticeList([revision !== workload.revision && CONCURRENT_EDIT, otherPlans.length && SHARED_NOTE], "warning"),
    preview.content,
    isComposeService(workload.record) && describeComposeFile(preview.response, edit),
  ];
  return { ...preview, content, verb: "Apply" };
}

// Return a plan for `openChangeDialog` with the `response` of the dry run, or null if nothing would change.
// `options` are those of `workloadPlan`.
export async function previewEdit(context, target, edit, options) {
  const path = `${pathOf(target)}/edit`;
  const response = await call("POST", path, { body: { ...edit, dryRun: true }, ...RISK_CHECK });
  const { plan, otherPlans = [], revision, planToken } = response;
  const plans = [plan, ...otherPlans].filter((planned) => planned.action !== "unchanged");
  if (!plans.length) return null;
  return withRisks({
    response,
    content: plans.map((planned) => workloadPlan(planned, options)),
    request: { path, body: { ...edit, planToken }, revision },
    showResult: ({ generation, release, releaseTooLarge }) => {
      // A start creates its generation later.
      const edited = { ...target, generation: edit.running ? 0 : generation };
      const workloads = [edited, ...otherPlans.map(({ namespace, name }) => ({ namespace, name }))];
      const { element, end } = liveRollout(context, { workloads, release, reversible: !("running" in edit) });
      const warning = releaseTooLarge && `Release ${release} is too large to store, so you cannot restore it later.`;
      return { element: [element, noticeList([warning], "warning")], end };
    },
  }, response.risks, target.name);
}

function describeComposeFile({ updatesSource, composeFragment }, { removeEnv = [], route }) {
  const saved = updatesSource && h("p", { class: "dim" }, SAVED_NOTE);
  if (saved && !composeFragment) return saved;
  return [
    saved,
    h("p", {}, saved ? "The Compose file in your checkout" : "The Compose file", " is not changed. Make the same ",
      "change there, or the next deployment of the file will overwrite this edit.",
      removeEnv.length > 0 && ` Remove ${removeEnv.join(", ")} from the service's environment.`,
      composeFragment && ` Add these settings${route ? ", and replace any existing ingress list" : ""}:`),
    composeFragment && withHiddenPasswords(h("pre", { tabindex: "0" }, composeFragment), ""),
  ];
}
