// Review and deploy the registry's current digest of a tag.

import { openChangeDialog } from "../changes/change_dialog.js";
import { noticeList, workloadPlan } from "../changes/plan.js";
import { withRisks } from "../changes/risks.js";
import { liveRollout } from "../changes/rollout.js";
import { readWorkload } from "../changes/workloads.js";
import { h } from "../dom.js";
import { callMethod } from "../operations/requests.js";

/**
 * @typedef {{namespace: string, image: string}} Tag
 * @typedef {{generations: Record<string, string>, release: string, releaseTooLarge: boolean}} UpdateResult
 */

const METHOD = "ImageService/UpdateImage";
const NOTE = "The tag stays the same, so your files need no change. The next deployment keeps this update.";

/**
 * Update the tag that a workload uses.
 * @param {Context} context
 * @param {Target} target
 */
export async function openImageUpdate(context, target) {
  const { record } = await readWorkload(target);
  return openTagUpdate(context, { namespace: target.namespace, image: record.spec.image });
}

/**
 * @param {Context} context
 * @param {Tag} tag
 * @param {() => void} [onOutcome]
 */
export function openTagUpdate(context, tag, onOutcome) {
  return openChangeDialog({ title: `Update ${tag.image}`, loadPlan: () => planUpdate(context, tag, onOutcome) });
}

/**
 * @param {Context} context
 * @param {Tag} tag
 * @param {() => void} [onOutcome]
 */
async function planUpdate(context, tag, onOutcome) {
  /** @type {{plans: object[], digest: string, plannedRevisions: Record<string, string>, risks?: any[]}} */
  const { plans, digest, plannedRevisions, risks } = await callMethod(METHOD, { ...tag, dryRun: true });
  if (!plans.length) return { content: h("p", {}, "The registry's current version is already deployed.") };
  return withRisks({
    content: [plans.map((plan) => workloadPlan(plan)), h("p", { class: "dim" }, NOTE)],
    verb: "Deploy",
    request: { path: `/v1/${METHOD}`, body: { ...tag, digest, plannedRevisions } },
    showResult: (/** @type {UpdateResult} */ { generations, release, releaseTooLarge }) => {
      const { namespace } = tag;
      const workloads = Object.keys(generations).sort()
        .map((name) => ({ namespace, name, generation: generations[name] }));
      const { element, end } = liveRollout(context, { workloads, namespace, release, onOutcome });
      const warning = releaseTooLarge && `Release ${release} is too large to store, so you cannot restore it later.`;
      return { element: [element, noticeList([warning], "warning")], end };
    },
  }, risks, tag.namespace);
}
