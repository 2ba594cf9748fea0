// The plan and the progress of a rollback that restores the data too. The leader carries it out without the browser.

import { get } from "../api.js";
import { describeDataProgress } from "../changes/release_failure.js";
import { h } from "../dom.js";
import { count, duration, moment } from "../format.js";
import { factList, sentence } from "../operations/elements.js";
import { buttonRow, notice } from "../ui/components.js";
import { live } from "../ui/live.js";

/**
 * A RestoredData message.
 * @typedef {{order: string, volumes: string[], capturedAtMs: string, revertedS: string, stoppedServices: string[]}} Data
 * @typedef {{element: HTMLElement, end: () => void}} Progress
 */

const POLL_MS = 700;
const MINUTES_MAX = 180;

/**
 * Return whether a release has a point that is still stored.
 * @param {{restorePoint?: {snapshotId: string, volumes: string[]}}} release
 */
export function hasPoint({ restorePoint: point }) {
  return Boolean(point?.snapshotId && point.volumes.length);
}

/** @param {Data} data */
export function describeData({ volumes, capturedAtMs, revertedS, stoppedServices }) {
  const minutes = Math.max(1, Math.ceil(Number(revertedS) / 60));
  const period = minutes > MINUTES_MAX ? duration(Number(revertedS)) : count(minutes, "minute");
  return [
    factList(
      ["Restored volumes", volumes.join(", ")],
      ["Restore point", moment(capturedAtMs)],
      ["Stopped for the restore", stoppedServices.join(", ")]),
    notice("odd", `The writes of the last ${period} are reverted; they stay in a copy, so you can undo this rollback.`),
  ];
}

/**
 * Follow a request until the volumes have been switched, and then show `followServices()` and the `undo` button.
 * @param {string} namespace
 * @param {Data} data
 * @param {() => Progress} followServices
 * @param {HTMLElement} undo
 * @returns {Progress}
 */
export function followDataRollback(namespace, { order, volumes }, followServices, undo) {
  /** @type {Progress | undefined} */
  let services;
  /** @param {AbortSignal} signal */
  const load = (signal) => get(`/v1/releases/${encodeURIComponent(namespace)}`, {}, { signal });
  const progress = live(load, render, { everyMs: POLL_MS });
  const element = h("div", { class: "stack" }, h("div", { role: "status" }, progress.element));

  /** @param {{dataRollback?: {order: string, phase: string, message: string}}} history */
  function render({ dataRollback }) {
    const activity = dataRollback?.order === order && describeDataProgress(dataRollback);
    if (activity) {
      return [notice("busy", sentence(activity)), h("p", { class: "dim" }, "It continues if you close this dialog.")];
    }
    progress.end();
    if (dataRollback?.order !== order) {
      return notice("bad", "The result is unknown, because another request has changed the project.");
    }
    if (dataRollback.phase === "DATA_ROLLBACK_PHASE_FAILED") {
      return notice("bad", sentence(`neither the code nor the data was restored: ${dataRollback.message}`));
    }
    services = followServices();
    element.append(services.element, buttonRow(undo));
    return h("p", {}, `These volumes have been restored: ${volumes.join(", ")}`);
  }

  return { element, end: () => [progress, services].forEach((part) => part?.end()) };
}
