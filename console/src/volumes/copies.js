// Use or delete a copy of a volume, and undelete a volume.

import { ask, showInfo } from "../dialog.js";
import { bytes } from "../format.js";
import { link } from "../operations/elements.js";
import { callMethod, createWriter, rejection } from "../operations/requests.js";
import { prepare } from "../operations/steps.js";
import { notice } from "../ui/components.js";
import { VOLUME_ACTIONS } from "./actions.js";
import { createVolumeWriter, findVolume, formatVolume, listVolumes } from "./queries.js";

// Return the volumes of the namespace, and fail if the copy has since been deleted or become the volume's data.
async function requireCopy({ namespace, name, id, nodeId }) {
  const volumes = await listVolumes(namespace);
  if (volumes.some((volume) => volume.id === id && volume.nodeId === nodeId && volume.state === "COPY")) return volumes;
  throw rejection(`Directory ${id} is no longer a copy of volume ${formatVolume(name)}.`);
}

export function openAdopt({ announce }, copy) {
  const { namespace, name, id, nodeId } = copy;
  const title = `Use a copy of ${namespace}/${formatVolume(name)}`;
  prepare(title, () => requireCopy(copy), (volumes) => {
    const write = createVolumeWriter(VOLUME_ACTIONS.adopt, copy, volumes);
    const { matchingVolumes, relatedVolumes } = volumes.find((volume) => volume.id === id && volume.nodeId === nodeId);
    const unchanged = relatedVolumes.filter((other) => !matchingVolumes.includes(other));
    const text = [
      `The volume will use copy ${id} on node ${nodeId}. Any current data is kept as a copy.`,
      matchingVolumes.length > 0 && `These volumes switch to their matching copies too: ${matchingVolumes.join(", ")}.`,
      findVolume(volumes, name)?.state === "IN_USE" && "First stop the services that use the volume.",
      findVolume(volumes, name)?.protection && "The volume's snapshots may no longer be available.",
    ].filter(Boolean);
    const content = unchanged.length > 0 && notice("odd",
      `These related volumes keep their current data, which may not match the copy: ${unchanged.join(", ")}.`);
    const request = { id, nodeId, withMatching: matchingVolumes.length > 0 };
    const run = () => write(request).then(() => announce(`Volume ${formatVolume(name)} uses the copy`));
    ask({ title, text, content, verb: "Use copy", danger: true, run });
  });
}

export function openDelete({ announce }, copy) {
  const { namespace, name, id, nodeId } = copy;
  const title = `Delete a copy of ${namespace}/${formatVolume(name)}`;
  const inspect = () => callMethod("VolumeService/InspectVolumes", { namespace, ids: [id] }, { isRead: true });
  prepare(title, () => Promise.all([requireCopy(copy), inspect()]), ([volumes, inspected]) => {
    // If only copies of the volume exist, there is no revision to compare.
    const write = createVolumeWriter(VOLUME_ACTIONS.deleteCopy, copy, volumes, { check: () => requireCopy(copy) });
    const details = inspected.volumes.find((volume) => volume.nodeId === nodeId);
    ask({
      title,
      text: [
        `Copy ${id} on node ${nodeId} (size: ${bytes(details?.sizeBytes)}) will be deleted, including any writes `
          + "that exist only in this copy.",
        details?.undoable ? "You can undelete it on the Volumes tab for up to 24 hours." : "You cannot undo this.",
      ],
      fields: [{ name: "confirmation", label: `Type ${formatVolume(name)} to confirm`, match: formatVolume(name) }],
      verb: "Delete copy",
      danger: true,
      run: () => write({ id, nodeId }).then(() => announce("The copy is deleted")),
    });
  });
}

export function openUndelete(context, { namespace, name, id, nodeId }) {
  const title = `Undelete ${namespace}/${formatVolume(name)}`;
  const write = createWriter(VOLUME_ACTIONS.undelete.method);
  async function run({ newName }) {
    const { volume } = await write({ namespace, name, id, nodeId, newName, allowCopy: true });
    const page = link(formatVolume(newName), "volumes", namespace, newName);
    showInfo(title, notice("good", volume?.state === "COPY"
      ? ["The data is back as a copy of volume ", page, ", whose current data is unchanged."]
      : ["The data is back as volume ", page, "."]));
  }
  const hint = "If the volume exists, the data returns as one of its copies. Enter another name for a new volume.";
  ask({
    title,
    text: `The deleted data on node ${nodeId} returns. No existing data is replaced.`,
    fields: [{ name: "newName", label: "Name", value: name, hint }],
    verb: "Undelete",
    run,
  });
}
