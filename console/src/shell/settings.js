// The settings page, which shows the tabs that the user is permitted to use.

import { h } from "../dom.js";
import { to } from "../router.js";
import { SETTINGS_TABS } from "../routes.js";
import { tabbedPage } from "./tabbed_page.js";

export function settings(context, parts, values) {
  const header = h("h1", {}, "Settings");
  const hrefOf = (tab) => to("settings", tab.id);
  return tabbedPage({ title: "Settings", header, tabs: SETTINGS_TABS, hrefOf }, context, parts, values);
}
