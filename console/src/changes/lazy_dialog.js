// Open a dialog whose code is loaded on first use.

import { showInfo } from "../dialog.js";
import { errorState } from "../ui/components.js";
import { loadExport } from "../ui/lazy.js";

// Call the function that a reference such as "edit/restart.js#openRestart" names, and show any error.
export async function openLazily(reference, ...args) {
  try {
    await (await loadExport(reference))(...args);
  } catch (error) {
    showInfo("The action could not be opened", errorState(error));
  }
}
