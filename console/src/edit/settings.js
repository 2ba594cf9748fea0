// Dialogs that change the image or the number of replicas of a workload.

import { field } from "../ui/fields.js";
import { openEditDialog } from "./edit_dialog.js";

export function openImage(context, target) {
  return openEditDialog(context, target, "Change the image of", ({ spec }) => {
    const hint = "Enter an image in a registry, such as nginx:1.27, or an image that was pushed to the cluster.";
    const image = field({ name: "image", label: "Image", value: spec.image, hint });
    return { element: image.element, read: () => ({ image: image.read().trim() }) };
  });
}

export function openScale(context, target) {
  return openEditDialog(context, target, "Scale", ({ spec }) => {
    const hint = spec.schedule
      ? "Enter 0 to suspend the schedule, or 1 to resume it."
      : "Enter 0 to stop all containers. Persistent volumes are kept.";
    const replicas = field({ name: "replicas", label: "Replicas", type: "number", min: 0, value: spec.replicas, hint });
    return { element: replicas.element, read: () => ({ replicas: Number(replicas.read()) }) };
  });
}
