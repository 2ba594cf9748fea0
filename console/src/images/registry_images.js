// The registry tags of a project, and whether each points to a new digest.

import { get } from "../api.js";
import { openLazily } from "../changes/lazy_dialog.js";
import { h } from "../dom.js";
import { detail, sentence } from "../operations/elements.js";
import { Table } from "../table.js";
import { badge, button, panel, timeAgo } from "../ui/components.js";
import { live } from "../ui/live.js";

/**
 * @typedef {object} DeployedImage
 * @property {string} namespace
 * @property {string} image
 * @property {string[]} workloads
 * @property {string} state
 * @property {string[]} notes
 * @property {string} checkedAtMs
 */

const UPDATE_OPERATION = "POST /v1/deployed-images/{namespace}/update";
const INTERVAL_MS = 10_000; // The coordinator responds from its cache.
const TITLE = "Registry images";
/** @type {Record<string, [string, string]>} */
const BADGES = {
  outdated: ["update available", "busy"],
  current: ["current", "good"],
  unknown: ["unknown", "odd"],
  unpinned: ["not pinned", "idle"],
  fixed: ["fixed digest", "idle"],
};

/**
 * @param {Context} context
 * @param {string} namespace
 * @returns {{element: HTMLElement, end: () => void}}
 */
export function registryImageSection(context, namespace) {
  let refresh = false;
  const list = live(load, render, { everyMs: INTERVAL_MS });

  /** @param {AbortSignal} signal */
  function load(signal) {
    const query = { namespace, refresh, consistency: "CONSISTENCY_STALE" };
    refresh = false;
    return get("/v1/deployed-images", query, { signal });
  }

  function checkNow() {
    refresh = true;
    list.refresh();
  }

  /** @param {{images?: DeployedImage[]}} response */
  function render({ images = [] }) {
    const rows = images.filter((image) => image.state in BADGES);
    const isCheckable = rows.some((image) => !["unpinned", "fixed"].includes(image.state));
    const mayUpdate = context.access.may(UPDATE_OPERATION, namespace);
    /** @type {{title: string, kind?: string, cell: (image: DeployedImage) => unknown}[]} */
    const columns = [
      { title: "Image", cell: ({ image }) => h("code", { title: image }, image.split("@")[0]) },
      { title: "State", cell: stateCell },
      { title: "Used by", cell: ({ workloads }) => workloads.join(", ") },
      { title: "Checked", cell: ({ checkedAtMs }) => timeAgo(checkedAtMs) },
      { title: "Actions", kind: "controls", cell: (image) => mayUpdate && updateButton(context, image, list.refresh) },
    ];
    const actions = [mayUpdate && button("Check now", checkNow)];
    return isCheckable && panel({ title: TITLE, actions }, new Table({ name: TITLE, columns, rows }).element);
  }

  return list;
}

/** @param {DeployedImage} image */
function stateCell({ state, notes }) {
  return [badge(...BADGES[state]), notes.map((note) => detail(sentence(note)))];
}

/**
 * @param {Context} context
 * @param {DeployedImage} deployed
 * @param {() => void} onOutcome
 */
function updateButton(context, { namespace, image, state }, onOutcome) {
  const open = () => openLazily("images/update_dialog.js#openTagUpdate", context, { namespace, image }, onOutcome);
  return state === "outdated" && button("Deploy update", open, { label: `Deploy update of ${image}` });
}
