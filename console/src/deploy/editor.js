// The page for a new project, and the project tab that edits a Compose file or a manifest.

import { fill, h } from "../dom.js";
import { heading } from "../facts.js";
import { keep } from "../router.js";
import { button, emptyState, errorState } from "../ui/components.js";
import { useStyles } from "../ui/lazy.js";
import { loadComposeEditor } from "./compose_editor.js";
import { loadManifestEditor } from "./manifest_editor.js";

useStyles(import.meta.resolve("./deploy.css"));

const FORMATS = { compose: "Compose file", manifest: "Manifest" };

export function editor(context, parts, values) {
  const { access } = context;
  const view = access.may("PUT /v1/workloads", access.namespaces[0])
    ? deployTab(context, {}, values)
    : { element: emptyState("Your role cannot deploy projects.") };
  const header = heading("New project", h("a", { href: "#/" }, "Projects"));
  return { ...view, title: "New project", element: h("div", { class: "page" }, header, view.element) };
}

export function deployTab(context, { namespace = "" }, values) {
  const body = h("div", {});
  const buttons = Object.entries(FORMATS).map(([format, title]) => button(title, () => {
    keep({ format });
    show({ format });
  }));

  async function show({ format, workload = "" }) {
    const isManifest = format === "manifest" || Boolean(workload);
    for (const choice of buttons) choice.ariaPressed = (choice.textContent === FORMATS.manifest) === isManifest;
    // A late response fills an element that is no longer on the page.
    const outlet = h("div", { class: "stack" }, h("p", { class: "dim" }, "Loading…"));
    const reload = () => show({ format, workload });
    const load = isManifest ? loadManifestEditor : loadComposeEditor;
    fill(body, outlet);
    try {
      fill(outlet, await load(context, { namespace, workload, reload }));
    } catch (error) {
      fill(outlet, errorState(error), h("div", {}, button("Try again", reload)));
    }
  }

  show(values);
  const formats = h("div", { class: "button-row deploy-formats", role: "group", "aria-label": "Format" }, buttons);
  return { title: "Deploy", element: h("div", { class: "stack" }, formats, body), take: show };
}
