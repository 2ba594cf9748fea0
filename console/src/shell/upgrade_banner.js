// Warn the user that parts of the console are unavailable until the cluster's upgrade is finished.

import { h } from "../dom.js";
import { notice } from "../ui/components.js";
import { redraw } from "../ui/live.js";

const REQUIRED_LEVEL = "0.11";

export const hasReached = (level, required) => level.localeCompare(required, "en", { numeric: true }) >= 0;

export function showUpgradeBanner(element, status) {
  const level = status?.featureLevel || REQUIRED_LEVEL;
  redraw(element, !hasReached(level, REQUIRED_LEVEL) && notice("odd", h("p", {},
    `The cluster is at feature level ${level}, so Compose deployments, sign-in and some pages are unavailable. `,
    "Upgrade all hosts, run ", h("code", {}, "cloudless cluster upgrade --finish"), ", and reload this page.")));
}
