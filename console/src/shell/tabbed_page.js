// A page that consists of a header, a row of tabs and the view of the selected tab.

import { Page } from "../facts.js";
import { emptyState, tabBar } from "../ui/components.js";
import { LazyView } from "../ui/lazy.js";

export function tabbedPage({ title, header, tabs, hrefOf }, context, parts, values) {
  const offered = context.access.selectPermitted(tabs, parts.namespace);
  const current = parts.tab ? offered.find((tab) => tab.id === parts.tab) : offered[0];
  const navigation = tabBar(`${title} tabs`, offered, current?.id, hrefOf);
  if (!current) {
    return new Page(title, header, navigation, emptyState("This page does not exist, or your role cannot access it."));
  }
  const view = new LazyView(current.view, context, parts, values);
  const page = new Page(`${current.title} – ${title}`, header, navigation, view.element);
  page.take = (next) => view.take(next);
  page.getLeaveWarning = () => view.getLeaveWarning();
  return page.also(() => view.end());
}
