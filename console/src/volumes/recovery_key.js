// Show the recovery key. The cluster withholds the key only after an admin has confirmed that it is saved.

import { ask, showInfo } from "../dialog.js";
import { h } from "../dom.js";
import { stack } from "../operations/elements.js";
import { callMethod, createWriter } from "../operations/requests.js";
import { prepare, secretField } from "../operations/steps.js";
import { buttonRow, notice } from "../ui/components.js";
import { actionButton, VOLUME_ACTIONS } from "./actions.js";

const CONSEQUENCE = "If you lose the cluster, you cannot restore any backup without the key.";

export function pendingKeyNotice(context) {
  return notice("odd", stack(
    h("p", {}, `An admin still has to save the recovery key. ${CONSEQUENCE}`),
    buttonRow(actionButton(context, "showRecoveryKey"))));
}

export function openKey({ announce }) {
  const title = "Save the recovery key";
  const write = createWriter("VolumeBackupService/ConfirmRecoveryKey");
  const reveal = () => callMethod(VOLUME_ACTIONS.showRecoveryKey.method, {}, { isRead: true });
  prepare(title, reveal, ({ recoveryKey }) => {
    if (!recoveryKey) return showInfo(title, h("p", {}, "An admin has already saved the recovery key."));
    return ask({
      title,
      text: `Store the key outside the cluster, for example in a password manager. ${CONSEQUENCE}`,
      content: stack(secretField("Recovery key", recoveryKey)),
      fields: [{ name: "saved", type: "checkbox", match: true, label: "I have saved the key. Never show it again." }],
      verb: "Confirm",
      run: () => write({ recoveryKey }).then(() => announce("The recovery key is saved")),
    });
  });
}
