// Actions on workloads, nodes and coordinators. Each action defines its API operation, the condition under which it is
// available, and its confirmation dialog. `Access` checks the user's permissions by operation name.

import { call, newKey } from "./api.js";
import { ask } from "./dialog.js";
import { h } from "./dom.js";

const ROLLOUT = "/v1/workloads/{namespace}/{name}/rollout";

export const WORKLOAD = [
  {
    id: "scale", label: "Scale", operation: "PUT /v1/workloads/{namespace}/{name}/scale",
    offered: (workload) => workload.record.spec?.mode !== "WORKLOAD_MODE_PER_NODE" && !deleted(workload),
    question: (workload) => ({
      title: `Scale ${nameOf(workload)}`, verb: "Scale",
      fields: [{ name: "replicas", label: "Replicas", type: "number", min: 0, max: 100000, value: workload.record.spec?.replicas ?? 0 }],
      body: (values) => ({ replicas: Number(values.replicas) }),
    }),
  },
  {
    id: "restart", label: "Restart", operation: "POST /v1/workloads/{namespace}/{name}/restart",
    offered: (workload) => !deleted(workload),
    question: (workload) => ({
      title: `Restart ${nameOf(workload)}`, verb: "Restart",
      text: "All tasks will be replaced with new tasks, as in a rollout. A finished job will run again.",
    }),
  },
  rollout("pause", "Pause rollout", "No more tasks will be replaced until you resume the rollout.", (w, r) => moving(r) && r.phase !== "ROLLOUT_PHASE_PAUSED"),
  rollout("resume", "Resume rollout", "The rollout will continue to replace tasks.", (w, r) => r?.phase === "ROLLOUT_PHASE_PAUSED" || paused(w)),
  rollout("promote", "Promote rollout", "The rollout will update the remaining tasks.", (w, r) => r?.phase === "ROLLOUT_PHASE_AWAITING_PROMOTION"),
  rollout("undo", "Undo rollout", "The workload will be rolled back to its previous template, and its tasks will be replaced.", (w) => Number(w.record.rolloutGeneration ?? 0) > 0 || (w.record.history ?? []).length > 0),
  {
    id: "delete", label: "Delete", danger: true, operation: "DELETE /v1/workloads/{namespace}/{name}",
    offered: (workload) => !deleted(workload),
    question: (workload) => ({
      title: `Delete ${nameOf(workload)}`, verb: "Delete",
      text: "All tasks of this workload will be stopped, and then the workload will be deleted. This cannot be undone.",
      fields: [{ name: "typed", label: `Type ${workload.record.name} to confirm`, match: workload.record.name }],
    }),
  },
];

export const NODE = [
  {
    id: "cordon", label: "Cordon", operation: "POST /v1/nodes/{nodeId}/cordon", offered: (node) => !node.spec?.cordoned,
    question: (node) => ({ title: `Cordon ${node.id}`, verb: "Cordon", text: "No new tasks will be scheduled on this node. Running tasks are not affected." }),
  },
  {
    id: "drain", label: "Drain", operation: "POST /v1/nodes/{nodeId}/drain", offered: (node) => !node.spec?.draining,
    question: (node) => ({ title: `Drain ${node.id}`, verb: "Drain", text: "The tasks on this node will be moved to other nodes. Their workloads remain available." }),
  },
  {
    id: "uncordon", label: "Uncordon", operation: "POST /v1/nodes/{nodeId}/uncordon", offered: (node) => node.spec?.cordoned || node.spec?.draining,
    question: (node) => ({ title: `Uncordon ${node.id}`, verb: "Uncordon", text: "New tasks can be scheduled on this node again." }),
  },
];

export const MEMBER = [
  {
    id: "lead", label: "Make leader", operation: "POST /v1/cluster/transfer-leader",
    offered: (member) => !member.leads && member.answers,
    question: (member) => ({
      title: `Make ${member.name} the leader`, verb: "Transfer leadership",
      text: "The current leader will transfer leadership to this coordinator. Running tasks are not affected.", body: () => ({ toCoordinatorId: member.name }),
      plain: true,
    }),
  },
];

function rollout(id, label, text, offered) {
  return {
    id, label, operation: `POST ${ROLLOUT}/${id}`, offered: (workload, record) => !deleted(workload) && offered(workload, record),
    question: (workload) => ({ title: `${label} of ${nameOf(workload)}`, verb: label, text }),
  };
}

const nameOf = (workload) => `${workload.record.namespace}/${workload.record.name}`;
const deleted = (workload) => Number(workload.record.deletedAtMs ?? 0) > 0;
const paused = (workload) => Number(workload.record.pausedGeneration ?? 0) > 0 && workload.record.pausedGeneration === workload.record.rolloutGeneration;
const moving = (record) => ["ROLLOUT_PHASE_PROGRESSING", "ROLLOUT_PHASE_AWAITING_PROMOTION"].includes(record?.phase);

// A row of buttons for the actions that the user can currently perform on an object. `names` contains the path
// parameters that identify the object.
export class ActionBar {
  constructor(access, actions, names, announce) {
    Object.assign(this, { _access: access, _names: names, _announce: announce });
    this._buttons = actions
      .filter((action) => access.may(action.operation, names.namespace))
      .map((action) => [action, h("button", { type: "button", class: action.danger ? "danger" : null, "data-action": action.id, on: { click: () => this._confirmAndRun(action) } }, action.label)]);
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

  _confirmAndRun(action) {
    const { body, plain, ...question } = action.question(this._object);
    // All attempts from this dialog share an idempotency key, so a double click or a retry after a lost response
    // applies the change only once.
    const key = newKey();
    ask({
      ...question, danger: action.danger,
      run: async (values) => {
        const [verb, template] = action.operation.split(" ");
        const path = template.replace(/\{(\w+)\}/g, (_, name) => encodeURIComponent(this._names[name]));
        const headers = plain ? {} : { "Idempotency-Key": `${key}-${JSON.stringify(body?.(values) ?? "").replace(/\W/g, "")}`.slice(0, 120) };
        await call(verb, path, { headers, body: verb === "DELETE" ? undefined : body?.(values) ?? {} });
        this._announce(`${question.title}: done`);
      },
    });
  }
}
