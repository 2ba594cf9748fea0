// Deploy pasted manifests, or edit the manifest of a workload.

import { call, get } from "../api.js";
import { noticeList, workloadPlan } from "../changes/plan.js";
import { RISK_CHECK, withRisks } from "../changes/risks.js";
import { isComposeService, pathOf } from "../changes/workloads.js";
import { panel } from "../ui/components.js";
import { CodeEditor } from "./code_editor.js";
import { showDeployment } from "./compose_plan.js";
import { drafts } from "./drafts.js";
import { addNamespace, findLine } from "./manifest_lines.js";
import { PLAN_TIMEOUT_S, reviewForm } from "./review_form.js";

const FILE = "manifest.yaml";

// `namespace` is empty for a new project, and `workload` is empty for a new manifest.
export async function loadManifestEditor(context, { namespace, workload: name, reload }) {
  const stored = name ? await get(pathOf({ namespace, name }), { withManifest: true }) : {};
  const draftKey = `manifest/${namespace}/${name}`;
  const { text, revision } = drafts.get(draftKey) ?? { text: stored.manifest, revision: stored.workload?.revision };
  const placeholder = buildExample(namespace || context.access.namespaces[0] || "shop");
  const editor = new CodeEditor({ label: FILE, value: text, placeholder });

  async function loadPlan() {
    const project = namespace || (context.access.namespaces.length === 1 && context.access.namespaces[0]);
    const manifest = project ? addNamespace(editor.text, project) : editor.text;
    editor.input.value = manifest;
    const { workloads, problems } = await planManifest(manifest, namespace);
    const locate = (problem) => ({ ...problem, file: FILE, line: findLine(manifest, problem) });
    if (problems) return { problems: problems.map(locate) };
    const warning = name && describeEditConflict(workloads.find((plan) => plan.name === name), name, revision);
    const plannedRevisions = Object.fromEntries(workloads.map((plan) => [fullName(plan), plan.revision ?? 0]));
    const body = { manifest, plannedRevisions, recordEdits: true };
    const request = { path: "/v1/WorkloadService/ApplyWorkload", body };
    const showResult = ({ results, ...response }) => {
      if (editor.text === manifest) drafts.delete(draftKey);
      if (name) reload();
      return showDeployment(context, results[0].namespace, { ...response, workloads: results });
    };
    const cards = workloads.map((plan) => workloadPlan(plan, { title: fullName(plan) }));
    return withRisks({
      title: "Deploy the manifest", verb: "Deploy", danger: Boolean(warning), typedName: warning && name, showResult,
      content: [noticeList([warning], "warning"), cards],
      request: workloads.some(({ action }) => action !== "unchanged") ? request : null,
    }, await findRisks(manifest), name || workloads[0]?.name);
  }

  function onDiscard() {
    drafts.delete(draftKey);
    reload();
  }

  const onInput = () => drafts.set(draftKey, { text: editor.text, revision });
  return panel({ title: name ? `Manifest of ${name}` : "Manifest", description: describeEditor(stored.workload) },
    reviewForm({ editors: new Map([[FILE, editor]]), loadPlan, onInput, onDiscard }, editor.element));
}

const fullName = ({ namespace, name }) => `${namespace}/${name}`;

// Return {workloads} or {problems}. On the page of a project, all workloads must belong to that project.
async function planManifest(manifest, namespace) {
  try {
    const options = { body: { manifest, recordEdits: true }, isRead: true, timeoutS: PLAN_TIMEOUT_S };
    const { workloads } = await call("POST", "/v1/WorkloadService/PlanWorkload", options);
    const problems = workloads.filter((plan) => namespace && plan.namespace !== namespace).map((plan) =>
      ({ workload: fullName(plan), field: "metadata.namespace", message: `must be \`${namespace}\` in this project` }));
    return problems.length ? { problems } : { workloads };
  } catch (error) {
    if (!error.problems?.length) throw error;
    return { problems: error.problems.map((problem, index) => ({ ...problem, hint: index ? "" : error.hint })) };
  }
}

async function findRisks(manifest) {
  const options = { body: { manifest, recordEdits: true }, isRead: true, ...RISK_CHECK };
  return (await call("POST", "/v1/WorkloadService/FindRisks", options)).risks;
}

function describeEditConflict(plan, name, revision) {
  if (!plan) return `A workload cannot be renamed. \`${name}\` stays deployed and keeps its volumes.`;
  return plan.revision !== revision
    && `\`${name}\` was changed or deleted after you opened the manifest. Your manifest would revert that change.`;
}

function describeEditor(workload) {
  if (!workload) return "Paste one or more manifests, separated by ---. You review the plan before you deploy.";
  return isComposeService(workload.record) && "The next deployment of the Compose file overwrites your changes.";
}

function buildExample(namespace) {
  return `apiVersion: cloudless/v1
kind: Workload
metadata:
  name: web
  namespace: ${namespace}
spec:
  image: nginx:1.27`;
}
