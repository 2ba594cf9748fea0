// Live content that also updates when a dialog closes, so that the effect of an action appears immediately.

import { live } from "../ui/live.js";

export function liveStatus(load, render, options) {
  const content = live(load, render, options);
  const dialog = document.getElementById("dialog");
  dialog.addEventListener("close", content.refresh);
  function end() {
    dialog.removeEventListener("close", content.refresh);
    content.end();
  }
  return { ...content, end };
}
