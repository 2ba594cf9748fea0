// The terminal as a project tab, where the user selects a task, and as a page for one task.

import { fill, h } from "../dom.js";
import { heading } from "../facts.js";
import { stateOf } from "../fold.js";
import { to } from "../router.js";
import { notice, panel } from "../ui/components.js";
import { field } from "../ui/fields.js";
import { useStyles } from "../ui/lazy.js";
import { setOptions } from "../ui/options.js";
import { TERMINAL_OPERATION } from "./permission.js";
import { TerminalSession } from "./session.js";

useStyles(import.meta.resolve("./terminal.css"));

const title = "Terminal";
const description = "Each connection is recorded under your name. Your commands stop when you leave this page.";

export function terminalTab({ store }, { namespace }, { workload } = {}) {
  const select = field({ label: "Container", type: "select" });
  const session = new TerminalSession(select);

  function updateTasks() {
    const tasks = [...store.tasks.values()]
      .filter((task) => task.desired.namespace === namespace && stateOf(store, task) === "RUNNING")
      .map((task) => task.desired)
      .sort((first, second) => first.workload.localeCompare(second.workload) || first.slot - second.slot);
    const options = tasks.map((task) => [task.id, `${task.workload}/${task.slot ?? 0} on ${task.nodeId}`]);
    // The selection never moves by itself, so that a command cannot run in the wrong task.
    const selected = select.read() || tasks.find((task) => !workload || task.workload === workload)?.id || "";
    if (!tasks.some((task) => task.id === selected)) {
      const placeholder = store.listed ? `No running containers in ${workload || namespace}` : "Loading…";
      options.unshift([selected, selected ? `${selected} (not running)` : placeholder]);
    }
    setOptions(select.input, options, selected);
  }

  const unsubscribe = store.on(["tasks", "nodes", "listed"], updateTasks);
  updateTasks();
  const end = () => {
    unsubscribe();
    session.end();
  };
  const element = panel({ title, description }, session.element);
  return { title, element, end, getLeaveWarning: () => session.getLeaveWarning() };
}

export function terminalPage({ access }, { id }) {
  const header = heading(title, h("a", { href: "#/tasks" }, "Tasks"), h("a", { href: to("tasks", id) }, id));
  const element = h("div", { class: "stack" });
  // A role applies to all of a user's namespaces. The coordinator checks the namespace of the task.
  if (!access.may(TERMINAL_OPERATION, access.namespaces[0])) {
    return { title, element: fill(element, header, notice("odd", "Your role does not allow you to run commands.")) };
  }
  const session = new TerminalSession({ read: () => id });
  fill(element, header, h("p", { class: "dim" }, description), session.element);
  return { title: `${title} – ${id}`, element, end: () => session.end(), getLeaveWarning: () => session.getLeaveWarning() };
}
