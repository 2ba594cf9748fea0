// Use or delete a copy of a volume, and undelete a volume.

import { ask } from "../dialog.js";
import { bytes } from "../format.js";
import { callMethod, createWriter, rejection } from "../operations/requests.js";
import { prepare } from "../operations/steps.js";
import { VOLUME_ACTIONS } from "./actions.js";
import { createVolumeWriter, findVolume, listVolumes } from "./queries.js";

// Return the volumes of the namespace, and fail if the copy has since been deleted or become the volume's data.
async function requireCopy({ namespace, name, id, nodeId }) {
  const volumes = await listVolumes(namespace);
  if (volumes.some((volume) => volume.id === id && volume.nodeId === nodeId && volume.state === "COPY")) return volumes;
  throw rejection(`Directory ${id} is no longer a copy of volume ${name}.`);
}

export function openAdopt({ announce }, copy) {
  const { namespace, name, id, nodeId } = copy;
  const title = `Use a copy of ${namespace}/${name}`;
  prepare(title, () => requireCopy(copy), (volumes) => {
    const write = createVolumeWriter(VOLUME_ACTIONS.adopt, copy, volumes);
    const text = [`The volume will use copy ${id} on node ${nodeId}. Any current data is kept as a copy.`];
    if (findVolume(volumes, name)?.state === "IN_USE") text.push("First scale the volume's services to 0 replicas.");
    if (findVolume(volumes, name)?.protection) text.push("The volume's snapshots may no longer be available.");
    const run = () => write({ id, nodeId }).then(() => announce(`Volume ${name} uses the copy`));
    ask({ title, text, verb: "Use copy", danger: true, run });
  });
}

export function openDelete({ announce }, copy) {
  const { namespace, name, id, nodeId } = copy;
  const title = `Delete a copy of ${namespace}/${name}`;
  const inspect = () => callMethod("VolumeService/InspectVolumes", { namespace, ids: [id] });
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
      fields: [{ name: "confirmation", label: `Type ${name} to confirm`, match: name }],
      verb: "Delete copy",
      danger: true,
      run: () => write({ id, nodeId }).then(() => announce("The copy is deleted")),
    });
  });
}

export function openUndelete({ announce }, { namespace, name, id, nodeId }) {
  const write = createWriter(VOLUME_ACTIONS.undelete.method);
  ask({
    title: `Undelete ${namespace}/${name}`,
    text: `The deleted data on node ${nodeId} becomes a volume again.`,
    fields: [{ name: "newName", label: "Name", value: name, hint: "No other volume may have this name." }],
    verb: "Undelete",
    run: ({ newName }) => write({ namespace, name, id, nodeId, newName }).then(() => announce(`Undeleted ${newName}`)),
  });
}
