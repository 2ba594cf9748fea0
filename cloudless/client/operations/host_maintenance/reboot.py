"""Prepare a node for a reboot, and return it to service.

One write cordons the node and records its previous cordon state in `REBOOT_LABEL`, and one write reverts both, so an
interruption cannot lose that state. While the label is set, the leader moves the stateless tasks and keeps all others.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cloudless.client.operations.host_maintenance.evacuation import list_live_tasks, move_volumes_away
from cloudless.client.operations.host_maintenance.health import Baseline, list_workload_defects, select_new
from cloudless.client.operations.monitoring.what_if import predict_drain, predict_losses
from cloudless.client.operations.network.public_dns import wait_withdrawn
from cloudless.client.operations.nodes import get_node
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.operations.workloads.queries import list_workloads
from cloudless.client.operations.workloads.rollouts import get_rollout
from cloudless.client.operations.workloads.wait_causes import WaitCauses
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import LIST_NODES, UPDATE_NODE
from cloudless.client.transport.sync_client import Client
from cloudless.core.model.node import REBOOT_LABEL
from cloudless.core.model.node_condition import RUNTIME_FAILURES, SHUTTING_DOWN, TUNNEL_DOWN
from cloudless.core.monitoring.loss_report import MOVES, LossReport
from cloudless.core.orchestration.condition_evictions import stays_for_reboot
from cloudless.core.state.cluster_view import Task
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1.node_pb2 import ListNodesRequest, Node, UpdateNodeRequest
from cloudless.rpc.v1.what_if_pb2 import VolumeOutcome

WAS_CORDONED, WAS_SCHEDULABLE = "was-cordoned", "was-schedulable"


@dataclass(frozen=True, slots=True, kw_only=True)
class RebootEffects:
    """The protected volumes and the tasks that leave a node before its reboot, and the tasks that stay."""

    volumes: Sequence[VolumeOutcome] = ()
    moving: Sequence[Task] = ()
    staying: Sequence[Task] = ()


def is_marked(node: Node | None) -> bool:
    return node is not None and REBOOT_LABEL in node.spec.labels


def check_quorum(client: Client, names: Sequence[str]) -> LossReport:
    """Predict the absence of a host's services. Raises Conflict if it would cause an avoidable loss of the quorum."""
    (report,) = predict_losses(client, names)
    quorum = report.quorum
    if not quorum.survives and quorum.voters > quorum.required:
        raise Conflict(
            f"cannot reboot host {names[0]}, because only {quorum.remaining} of {quorum.voters} coordinators would "
            f"be running, and a quorum requires {quorum.required}",
            hint="repair the other coordinators first; `cloudless cluster members` shows their state",
        )
    return report


def predict_effects(client: Client, node_id: str) -> RebootEffects:
    drain = predict_drain(client, node_id)
    movable = {task.task_id for task in drain.tasks if task.outcome == MOVES}
    tasks = [task for task in list_live_tasks(client, node_id) if task.wanted and not task.desired.run]
    groups = {(w.record.namespace, w.record.name): w.record.spec.placement.group for w in list_workloads(client)}
    by_id = {task.id: task for task in tasks}

    def find_unit(task: Task) -> tuple[str, str]:
        """Identify the tasks that share a node: a placement group, or a task and its sidecars."""
        owner = by_id.get(task.desired.owner_task_id, task).desired
        return owner.namespace, groups.get((owner.namespace, owner.workload)) or owner.id

    def is_bound(task: Task) -> bool:
        follows = task.desired.protected_volume_ids or task.desired.owner_task_id
        return task.id not in movable or (stays_for_reboot(task) and not follows)

    bound = {find_unit(task) for task in tasks if is_bound(task)}
    return RebootEffects(
        volumes=[volume for volume in drain.volumes if volume.outcome == MOVES],
        moving=[task for task in tasks if find_unit(task) not in bound],
        staying=[task for task in tasks if find_unit(task) in bound],
    )


def evacuate_node(client: Client, node_id: str, baseline: Baseline, timeout_s: float) -> None:
    """Cordon a node, and wait until its stateless tasks and protected volumes are in service on other nodes."""
    _mark_node(client, node_id)
    volumes = predict_effects(client, node_id).volumes
    candidates = {(volume.namespace, volume.name): [volume.to_node_id] for volume in volumes}
    move_volumes_away(client, node_id, candidates, timeout_s)
    leaving = {task.id for task in predict_effects(client, node_id).moving if task.observed and task.observed.ready}
    causes = WaitCauses(timeout_s, outlook=f"node {node_id} has not been rebooted")

    def poll() -> tuple[bool, None, Mapping[str, str]]:
        pending = _list_pending_work(client, node_id, leaving, causes)
        pending = pending or select_new(list_workload_defects(client), baseline)
        return not pending, None, pending

    wait_for(poll, timeout_s, f"ready for the reboot: node {node_id}")
    wait_withdrawn(client, node_id, timeout_s)


def wait_for_agent(client: Client, node_id: str, previous_incarnation: int, timeout_s: float) -> None:
    """Wait for a new agent process. The phase is not enough, because a cluster without a quorum does not update it."""

    def poll() -> tuple[bool, None, str]:
        node = get_node(client, node_id)
        if node.phase == "OFFLINE" or node.info.incarnation == previous_incarnation:
            return False, None, f"the agent of node {node_id} has not connected yet"
        failures = [
            c.message or c.kind
            for c in node.info.conditions
            if c.kind in (*RUNTIME_FAILURES, SHUTTING_DOWN, TUNNEL_DOWN)
        ]
        if not failures and _awaits_tunnel(client, node):
            failures = [f"the tunnel of node {node_id} has not connected yet"]
        return not failures, None, "; ".join(failures)

    wait_for(poll, timeout_s, f"online: node {node_id}")


def _awaits_tunnel(client: Client, node: Node) -> bool:
    tunnel = node.info.network.tunnel
    if not tunnel.stage or tunnel.vpn or tunnel.connected:
        return False
    nodes = (other for page in pages(client, LIST_NODES, ListNodesRequest()) for other in page.nodes)
    return any(other.id != node.id and other.phase != "OFFLINE" and other.info.network.tunnel.stage for other in nodes)


def restore_cordon(client: Client, node_id: str) -> None:
    """End a node's planned reboot, and uncordon the node unless it was cordoned before."""
    node = get_node(client, node_id)
    if is_marked(node):
        cordoned = node.spec.labels[REBOOT_LABEL] != WAS_SCHEDULABLE
        client.call(UPDATE_NODE, UpdateNodeRequest(node_id=node_id, cordoned=cordoned, remove_labels=[REBOOT_LABEL]))


def _mark_node(client: Client, node_id: str) -> None:
    node = get_node(client, node_id)
    if not is_marked(node):
        labels = {REBOOT_LABEL: WAS_CORDONED if node.spec.cordoned else WAS_SCHEDULABLE}
        client.call(UPDATE_NODE, UpdateNodeRequest(node_id=node_id, cordoned=True, set_labels=labels))


def _list_pending_work(client: Client, node_id: str, leaving: set[str], causes: WaitCauses) -> dict[str, str]:
    pending = {}
    for task in list_live_tasks(client, node_id):
        if task.desired.run:
            pending[f"task {task.id}"] = "its run has not finished"
        elif task.id in leaving:
            pending[f"task {task.id}"] = _explain_delay(client, task, causes)
    for volume in list_volumes(client):
        if volume.state in ("MOVING", "RESTORING") and node_id in (volume.node_id, volume.move.node_id):
            pending[f"volume {qualified(volume.namespace, volume.name)}"] = f"its state is {volume.state}"
    return pending


def _explain_delay(client: Client, task: Task, causes: WaitCauses) -> str:
    """Raises WaitTimeout if the task cannot leave its node unless a user acts."""
    progress = f"it has not left node {task.desired.node_id} yet"
    try:
        rollout = get_rollout(client, task.desired.namespace, task.desired.workload)
    except NotFound:  # The workload was deleted.
        return progress
    return causes.check(rollout, progress)
