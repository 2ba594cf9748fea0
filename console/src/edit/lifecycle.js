// Dialogs that stop and start a Compose service.

import { openChangeDialog } from "../changes/change_dialog.js";
import { h } from "../dom.js";
import { previewEdit } from "./edit_dialog.js";

/** @typedef {{verb: string, running: boolean, note: string, unchanged: string}} Transition */

/** @type {(context: Context, target: Target) => Promise<void>} */
export const openStop = (context, target) => openTransition(context, target, {
  verb: "Stop", running: false, unchanged: "The service is already stopped.",
  note: "The service keeps its persistent volumes and its number of replicas. It stays stopped until you start it or " +
    "deploy the project again.",
});

/** @type {(context: Context, target: Target) => Promise<void>} */
export const openStart = (context, target) => openTransition(context, target, {
  verb: "Start", running: true, unchanged: "The service is not stopped. If it has no replicas, use Scale.",
  note: "The services that it depends on start first.",
});

/**
 * @param {Context} context
 * @param {Target} target
 * @param {Transition} transition
 */
function openTransition(context, target, { verb, running, note, unchanged }) {
  async function loadPlan() {
    const options = { action: running ? "start" : "stop", isCompose: true };
    const preview = await previewEdit(context, target, { running }, options);
    if (!preview) return { content: h("p", {}, unchanged) };
    return { danger: !running, ...preview, verb, content: [preview.content, h("p", { class: "dim" }, note)] };
  }
  return openChangeDialog({ title: `${verb} ${target.namespace}/${target.name}`, loadPlan });
}
