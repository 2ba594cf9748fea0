// Plan and apply an edit of a workload's variables, image or replicas.

import { call } from "../api.js";
import { openChangeDialog } from "../changes/change_dialog.js";
import { noticeList, workloadPlan } from "../changes/plan.js";
import { liveRollout } from "../changes/rollout.js";
import { isComposeService, pathOf, readWorkload } from "../changes/workloads.js";
import { h } from "../dom.js";

const CONCURRENT_EDIT = "The workload has changed since you opened this form. The plan compares your edit with the " +
  "current values, and keeps all other changes.";
const COMPOSE_NOTE = "The Compose file is not changed. Make the same change there, or the next deployment of the " +
  "file will overwrite this edit.";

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

async function planEdit(context, target, workload, edit) {
  const path = `${pathOf(target)}/edit`;
  const { plan, revision } = await call("POST", path, { body: { ...edit, dryRun: true } });
  if (plan.action === "unchanged") return { content: h("p", {}, "The workload already has these settings.") };
  return {
    content: [
      noticeList([revision !== workload.revision && CONCURRENT_EDIT], "warning"),
      workloadPlan(plan),
      isComposeService(workload.record) && h("p", { class: "dim" }, COMPOSE_NOTE),
    ],
    verb: "Apply",
    request: { path, body: edit, revision },
    showResult: ({ generation, release, releaseTooLarge }) => {
      const { element, end } = liveRollout(context, { workloads: [{ ...target, generation }], release });
      const warning = releaseTooLarge && `Release ${release} is too large to store, so you cannot restore it later.`;
      return { element: [element, noticeList([warning], "warning")], end };
    },
  };
}
