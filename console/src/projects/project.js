// The project page. A project is a namespace with its workloads, routes, volumes and secrets.

import { h } from "../dom.js";
import { Page, heading } from "../facts.js";
import { to } from "../router.js";
import { PROJECT_TABS } from "../routes.js";
import { tabbedPage } from "../shell/tabbed_page.js";
import { emptyState } from "../ui/components.js";

export function project(context, parts, values) {
  const { namespace } = parts;
  const header = heading(namespace, h("a", { href: "#/" }, "Projects"));
  const permitted = context.access.namespaces;
  if (permitted.length && !permitted.includes(namespace)) {
    return new Page(namespace, header, emptyState(`You can only access these projects: ${permitted.join(", ")}.`));
  }
  const hrefOf = (tab) => to("projects", namespace, tab.id);
  return tabbedPage({ title: namespace, header, tabs: PROJECT_TABS, hrefOf }, context, parts, values);
}
