// The project page. A project is a namespace with its workloads, routes, volumes and secrets.

import { h } from "../dom.js";
import { heading } from "../facts.js";
import { to } from "../router.js";
import { PROJECT_TABS } from "../routes.js";
import { tabbedPage } from "../shell/tabbed_page.js";

export function project(context, parts, values) {
  const { namespace } = parts;
  const header = heading(namespace, h("a", { href: "#/" }, "Projects"));
  const hrefOf = (tab) => to("projects", namespace, tab.id);
  return tabbedPage({ title: namespace, header, tabs: PROJECT_TABS, hrefOf }, context, parts, values);
}
