// Edit and deploy the Compose file of a project.

import { call, get } from "../api.js";
import { openLazily } from "../changes/lazy_dialog.js";
import { byActor } from "../changes/plan.js";
import { h } from "../dom.js";
import { button, notice, panel, timeAgo } from "../ui/components.js";
import { field, readFields } from "../ui/fields.js";
import { PasswordMask, passwordToggle } from "../ui/passwords.js";
import { CodeEditor } from "./code_editor.js";
import { describePlan, showDeployment } from "./compose_plan.js";
import { drafts } from "./drafts.js";
import { PLAN_TIMEOUT_S, reviewForm } from "./review_form.js";

const EXAMPLE = `services:
  web:
    image: nginx:\${TAG}
    restart: unless-stopped
    ports: ["8000:80"]`;
const DAMAGED_PASSWORD = { message: "A hidden password was only partly overwritten", hint: "replace all of its dots" };

const composePath = (namespace, action) => `/v1/compose/${encodeURIComponent(namespace)}/${action}`;

// `namespace` is empty for a new project.
export async function loadComposeEditor(context, { namespace, reload }) {
  const source = namespace ? await get(composePath(namespace, "source")) : {};
  const draftKey = `compose/${namespace}`;
  const initial = drafts.get(draftKey) ?? { ...source, sourceVersion: source.version ?? 0 };
  const compose = new CodeEditor({ label: "compose.yaml", value: initial.composeFile, placeholder: EXAMPLE });
  const variables = new CodeEditor({
    label: "Variables (.env)", value: initial.envFile, required: false, rows: 8, placeholder: "TAG=1.27",
    hint: "Enter one NAME=value per line. The value of a secret is shown as [redacted] after the deployment. "
      + "Leave [redacted] unchanged to keep that value.",
  });
  const mask = new PasswordMask();
  const showPasswords = (isShown) => [compose, variables].forEach((editor) => editor.showPasswords(isShown, mask));
  showPasswords(false);
  const option = namespace ? orphansField(initial.removeOrphans) : nameField(context.access, initial.project);
  let deployed = { project: namespace, version: initial.sourceVersion };

  function read() {
    const { project = namespace, removeOrphans = false } = readFields([option]);
    const sourceVersion = project === deployed.project ? deployed.version : 0;
    return { project, removeOrphans, sourceVersion, composeFile: compose.text, envFile: variables.text };
  }

  async function loadPlan() {
    if (compose.hasDamagedPassword || variables.hasDamagedPassword) return { problems: [DAMAGED_PASSWORD] };
    const { project, ...body } = read();
    const path = composePath(project, "deploy");
    const planned = await call("POST", path, { body: { ...body, dryRun: true }, timeoutS: PLAN_TIMEOUT_S });
    if (planned.plan.problems?.length) return { problems: planned.plan.problems };
    const showResult = (response) => {
      deployed = { project, version: response.sourceVersion };
      if (compose.text === body.composeFile && variables.text === body.envFile) {
        drafts.delete(draftKey);
        if (namespace) reload(); // A new project keeps its text, so that the user can correct a failed release.
      }
      return showDeployment(context, project, response);
    };
    const request = { path, body: { ...body, planToken: planned.planToken, confirmed: true } };
    return { ...describePlan(planned, body.removeOrphans), request, showResult };
  }

  function discard() {
    drafts.delete(draftKey);
    reload();
  }

  const editors = new Map([["compose.yaml", compose], [".env", variables]]);
  const files = [h("div", { class: "deploy-files" }, compose.element, variables.element), passwordToggle(showPasswords)];
  const form = reviewForm({ editors, loadPlan, onInput: () => drafts.set(draftKey, read()), onDiscard: discard },
    namespace ? [files, option.element] : [option.element, files]);
  const remove = () => openLazily("deploy/removal.js#openRemoval", context, { namespace, onRemoved: reload });
  const actions = [source.projectExists && button("Remove project", remove)];
  return panel({ title: "Compose file", description: describeSource(source), actions }, sourceWarning(source), form);
}

function nameField({ namespaces }, value) {
  const common = { name: "project", label: "Project name", value };
  if (namespaces.length) return field({ ...common, type: "select", options: namespaces });
  const hint = "Use lowercase letters, digits and hyphens.";
  return field({ ...common, hint, maxlength: 63, pattern: "[a-z0-9]+(-[a-z0-9]+)*" });
}

function orphansField(value) {
  return field({ name: "removeOrphans", type: "checkbox", label: "Remove services that are not in the file", value });
}

function describeSource({ composeFile, updatedBy, updatedAtMs }) {
  if (!composeFile) return "Paste a Compose file that needs no local files. You review the plan before you deploy.";
  return ["This file was deployed ", timeAgo(updatedAtMs), byActor(updatedBy), "."];
}

function sourceWarning({ checkout, outdated }) {
  if (checkout) {
    return notice("odd", "This project was last deployed from ", h("code", {}, checkout),
      ". The console does not have those files. To make a permanent change, edit them there.");
  }
  return outdated && notice("odd",
    "The project was edited or rolled back after this file was deployed. Deploying the file reverts those changes.");
}
