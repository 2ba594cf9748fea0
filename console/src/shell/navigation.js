// The main navigation, and the tabs of the cluster section.

import { fill, h } from "../dom.js";
import { to } from "../router.js";
import { CLUSTER_TABS, SETTINGS_TABS } from "../routes.js";
import { tabBar } from "../ui/components.js";

export function showNavigation(access, route) {
  const link = (section, title, href) =>
    h("a", { href, "aria-current": route.section === section ? "true" : null }, title);
  fill(document.getElementById("tabs"),
    link("projects", "Projects", "#/"),
    link("cluster", "Cluster", "#/topology"),
    access.selectPermitted(SETTINGS_TABS).length > 0 && link("settings", "Settings", "#/settings"));
  fill(document.getElementById("section-tabs"),
    route.section === "cluster" && tabBar("Cluster tabs", CLUSTER_TABS, route.path.split("/")[1], (tab) => to(tab.id)));
}
