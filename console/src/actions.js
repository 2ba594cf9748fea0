// Actions on workloads, nodes and coordinators. Each action defines its API operation, which `Access` uses to check the
// user's permissions, and the condition under which it is offered. It also has one of these properties:
//
//   dialog      a reference to a function that is loaded on first use and receives the context and the path parameters
//   question    a function that returns a simple confirmation, after which the operation is called
//   page        a function that returns the address of a page

import { ApiError, call, newKey, query } from "./api.js";
import { openLazily } from "./changes/lazy_dialog.js";
import { isComposeService, isStopped, readWorkload } from "./changes/workloads.js";
import { ask } from "./dialog.js";
import { h } from "./dom.js";
import { to } from "./router.js";

const WORKLOAD_PATH = "/v1/workloads/{namespace}/{name}";
const EDIT = `POST ${WORKLOAD_PATH}/edit`;

export const WORKLOAD = [
  { id: "variables", label: "Variables", operation: EDIT, dialog: "edit/variables.js#openVariables" },
  {
    id: "image", label: "Image", operation: EDIT, dialog: "edit/settings.js#openImage",
    offered: ({ record }) => record.spec?.executor === "EXECUTOR_KIND_DOCKER",
  },
  {
    id: "scale", label: "Scale", operation: EDIT, dialog: "edit/settings.js#openScale",
    offered: ({ record }) => record.spec?.mode !== "WORKLOAD_MODE_PER_NODE",
  },
  {
    id: "manifest", label: "Edit manifest", operation: "PUT /v1/workloads",
    page: ({ namespace, name }) => to("projects", namespace, "deploy") + query({ workload: name }),
  },
  {
    id: "restart", label: "Restart", operation: `POST ${WORKLOAD_PATH}/restart`,
    dialog: "edit/restart.js#openRestart",
  },
  {
    id: "stop", label: "Stop", operation: EDIT, dialog: "edit/lifecycle.js#openStop",
    offered: ({ record }) => isComposeService(record) && !isStopped(record),
  },
  {
    id: "start", label: "Start", operation: EDIT, dialog: "edit/lifecycle.js#openStart",
    offered: ({ record }) => isComposeService(record) && isStopped(record),
  },
  { id: "domain", label: "Add domain", operation: EDIT, dialog: "domains/dialogs.js#openDomain" },
  {
    ...rolloutAction("pause", "Pause rollout", "No more containers will be replaced until you resume the rollout."),
    offered: (_, rollout) => ["ROLLOUT_PHASE_PROGRESSING", "ROLLOUT_PHASE_AWAITING_PROMOTION"].includes(rollout?.phase),
  },
  {
    ...rolloutAction("resume", "Resume rollout", "The rollout will continue to replace containers."),
    offered: ({ record }, rollout) => rollout?.phase === "ROLLOUT_PHASE_PAUSED" || isPaused(record),
  },
  {
    ...rolloutAction("promote", "Promote rollout", "The rollout will update the remaining containers."),
    offered: (_, rollout) => rollout?.phase === "ROLLOUT_PHASE_AWAITING_PROMOTION",
  },
  {
    id: "undo", label: "Undo rollout", operation: `POST ${WORKLOAD_PATH}/rollout/undo`,
    dialog: "releases/rollback.js#openUndo",
    offered: ({ record }) => record.history?.length > 0 && !Number(record.rollbackOf ?? 0),
  },
  {
    id: "delete", label: "Delete", danger: true, operation: `DELETE ${WORKLOAD_PATH}`,
    dialog: "edit/delete.js#openDelete",
  },
].map(unlessDeleted);

export const NODE = [
  {
    id: "cordon", label: "Cordon", operation: "POST /v1/nodes/{nodeId}/cordon",
    offered: (node) => !node.spec?.cordoned,
    question: (node) => ({
      title: `Cordon ${node.id}`, verb: "Cordon",
      text: "No new tasks will be scheduled on this node. Running tasks are not affected.",
    }),
  },
  {
    id: "drain", label: "Drain", operation: "POST /v1/nodes/{nodeId}/drain", dialog: "drain/dialog.js#openDrain",
    offered: () => true,
  },
  {
    id: "uncordon", label: "Uncordon", operation: "POST /v1/nodes/{nodeId}/uncordon",
    offered: (node) => node.spec?.cordoned || node.spec?.draining,
    question: (node) => ({
      title: `Uncordon ${node.id}`, verb: "Uncordon", text: "New tasks can be scheduled on this node again.",
    }),
  },
];

export const MEMBER = [
  {
    id: "lead", label: "Make leader", operation: "POST /v1/cluster/transfer-leader",
    offered: (member) => !member.leads && member.answers,
    question: (member) => ({
      title: `Make ${member.name} the leader`, verb: "Transfer leadership",
      text: "The current leader will transfer leadership to this coordinator. Running tasks are not affected.",
      body: { toCoordinatorId: member.name }, acceptsKey: false,
    }),
  },
];

function rolloutAction(id, label, text) {
  return {
    id, label, operation: `POST ${WORKLOAD_PATH}/rollout/${id}`,
    question: ({ record }) => ({
      title: `${label} of ${record.namespace}/${record.name}`, verb: label, text,
      loadBody: async () => ({ options: { ifRevision: await readRolloutRevision(record) } }),
    }),
  };
}

// An action must not affect a rollout that starts while the dialog is open. The page's own copy of the revision cannot
// detect this, because it may not include the user's previous action yet.
async function readRolloutRevision(shown) {
  const { record, revision } = await readWorkload(shown);
  if (record.uid === shown.uid && record.rolloutGeneration === shown.rolloutGeneration) return revision;
  throw new ApiError({ detail: "Another rollout has started. Close the dialog, and review the new rollout." }, 409);
}

function unlessDeleted({ offered = () => true, ...action }) {
  const isDeleted = ({ record }) => Number(record.deletedAtMs ?? 0) > 0;
  return { ...action, offered: (workload, rollout) => !isDeleted(workload) && offered(workload, rollout) };
}

function isPaused(record) {
  return Number(record.pausedGeneration ?? 0) > 0 && record.pausedGeneration === record.rolloutGeneration;
}

// A row of buttons for the actions that the user can currently perform on an object. `names` contains the path
// parameters that identify the object.
export class ActionBar {
  constructor(access, actions, names, announce) {
    Object.assign(this, { _context: { access, announce }, _names: names });
    this._buttons = actions
      .filter((action) => access.may(action.operation, names.namespace))
      .map((action) => [action, this._buildButton(action)]);
    this.element = h("div", { class: "actions" }, this._buttons.map(([, button]) => button));
    this.element.hidden = !this._buttons.length;
  }

  update(object, ...more) {
    this._object = object;
    for (const [action, button] of this._buttons) {
      const offered = Boolean(object) && Boolean(action.offered(object, ...more));
      if (button.hidden === offered) button.hidden = !offered;
    }
    this.element.hidden = this._buttons.every(([, button]) => button.hidden);
  }

  _buildButton(action) {
    const attributes = { type: "button", class: action.danger ? "danger" : null, "data-action": action.id };
    return h("button", { ...attributes, on: { click: () => this._open(action) } }, action.label);
  }

  _open(action) {
    if (action.dialog) openLazily(action.dialog, this._context, this._names);
    else if (action.page) location.hash = action.page(this._names);
    else this._confirmAndRun(action);
  }

  _confirmAndRun(action) {
    const { body = {}, loadBody, acceptsKey = true, ...question } = action.question(this._object);
    const [verb, template] = action.operation.split(" ");
    const path = template.replace(/\{(\w+)\}/g, (_, name) => encodeURIComponent(this._names[name]));
    // All attempts from this dialog share an idempotency key, so a double click or a retry after a lost response
    // applies the change only once.
    const headers = acceptsKey ? { "Idempotency-Key": newKey() } : {};
    ask({
      ...question,
      run: async () => {
        await call(verb, path, { headers, body: await loadBody?.() ?? body });
        this._context.announce(`${question.title}: done`);
      },
    });
  }
}
