"""Choose the owner of a new sidecar task, and detect sidecar tasks that have lost their owner.

A sidecar task is bound to one task of the owner workload for its whole life. It is created once that task is running,
on the same node, and is stopped after that task has terminated. A sidecar therefore never moves on its own: it follows
its owner through updates, drains and node failures. The agent handles restarts of the owner within one task
(`agent.tasks.sidecars`).

The replicas of a sidecar are divided evenly among the owner's replicas, because two replicas in one network namespace
would compete for the same ports.

A sidecar can use the privileges of its owner, so it joins a privileged task only with `privilegedOwner`, which is a
privilege itself. This is checked for each task, because the owner can gain privileges after the sidecar was deployed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PENDING_START_ANNOTATION
from cloudless.core.identity.privileges import find_privileges
from cloudless.core.model import NodeOperator, NodeTerm, SidecarOf, TaskState, WorkloadMode, WorkloadRecord
from cloudless.core.model.node import NODE_LABEL
from cloudless.core.orchestration.task_inventory import Occupant, tasks_of
from cloudless.core.scheduling import PlacementRequest
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.task_binding import VolumeLocation
from cloudless.core.waits import NO_WAIT, Wait, WaitReason


class OwnerChoice(NamedTuple):
    """The task that a new sidecar task joins, or the reason why the sidecar must wait."""

    task: Task | None = None
    wait_reason: Wait = NO_WAIT


def _wait(reason: WaitReason, message: str) -> OwnerChoice:
    return OwnerChoice(wait_reason=reason.describe(message))


def choose_owner(
    view: View,
    record: WorkloadRecord,
    sidecar: SidecarOf,
    volume: VolumeLocation | None,
    planned: Iterable[Task],
    *,
    for_run: bool = False,
) -> OwnerChoice:
    """Choose the owner for a new task of the workload `record`.

    `volume` is the location of the new task's volumes. `planned` lists the owners that the current plan has already
    chosen for other tasks of the workload. A run uses no ports, so it may join any replica of the owner.
    """
    own_tasks = [task for task in tasks_of(view, record.namespace, record.name) if not task.desired.run]
    if ONE_OFF_ANNOTATION in record.annotations and own_tasks:
        return _wait(
            WaitReason.REMAINING_WORK, "the task of `compose run` is not replaced, because its command would run twice"
        )
    owner = view.workloads.get((record.namespace, sidecar.workload))
    if owner is None:
        return _wait(
            WaitReason.DEPENDENCY_STOPPED, f"waiting for workload {sidecar.workload}, which does not exist yet"
        )
    active = [
        task for task in tasks_of(view, record.namespace, sidecar.workload) if task.active and not task.desired.run
    ]
    replicas = len(active) if owner.record.spec.mode is WorkloadMode.PER_NODE else owner.record.spec.replicas
    share = -(-record.spec.replicas // max(1, replicas))
    counts = Counter([*(task.desired.owner_task_id for task in own_tasks if not task.ended), *(t.id for t in planned)])
    candidates = [
        task for task in active if (for_run or counts[task.id] < share) and _can_be_joined(view, task, sidecar)
    ]
    if not candidates:
        state = "ready" if sidecar.when_ready else "running"
        reason = WaitReason.DEPENDENCY_STOPPED if stays_stopped(owner.record) else WaitReason.DEPENDENCY
        return _wait(reason, f"the sidecar is waiting for a {state} task of workload {sidecar.workload}")
    candidates = [task for task in candidates if sidecar.privileged_owner or not _has_privileges(task)]
    if not candidates:
        return _wait(
            WaitReason.SIDECAR_CONFLICT,
            f"the sidecar cannot join workload {sidecar.workload}, because that workload has privileges; "
            "set `sidecarOf.privilegedOwner: true`, or run `cloudless compose up` for the whole Compose project",
        )
    if volume is not None and all(task.desired.node_id != volume.node_id for task in candidates):
        node_id = candidates[0].desired.node_id
        return _wait(
            WaitReason.SIDECAR_CONFLICT,
            f"the sidecar must run on node {node_id} with workload {sidecar.workload}, but its volume "
            f"{volume.volume} is on node {volume.node_id}; give both workloads the same `placement.group`, or run "
            f"`cloudless volume move {qualified(record.namespace, volume.volume)} --to {node_id}`",
        )
    candidates = [task for task in candidates if volume is None or task.desired.node_id == volume.node_id]
    generation = owner.record.task_generation
    return OwnerChoice(
        min(candidates, key=lambda task: (task.desired.task_generation != generation, counts[task.id], task.id))
    )


def pin_to_owner(request: PlacementRequest, owner: Task) -> PlacementRequest:
    """Restrict a placement request to the owner's node. The sidecar's own placement rules still apply."""
    term = NodeTerm(key=NODE_LABEL, operator=NodeOperator.IN, values=(owner.desired.node_id,))
    placement = replace(request.placement, node_affinity=(term, *request.placement.node_affinity))
    return replace(request, placement=placement, accepts_last_resort=True)


def find_lost_owner(view: View, occupant: Occupant) -> str:
    """Return why a sidecar task must stop because of its owner, or "" if the task can stay.

    A sidecar keeps serving while its owner drains connections. The agent then stops the sidecar before the owner.
    """
    owner_id = occupant.task.desired.owner_task_id
    if not owner_id:
        return ""
    owner = view.tasks.get(owner_id)
    if owner is None or owner.ended or (occupant.unknown and not owner.wanted):
        return f"the sidecar's owner, task {owner_id}, has stopped"
    return ""


def stays_stopped(record: WorkloadRecord) -> bool:
    """Return whether a workload gets no task unless a user starts it."""
    is_scaled_down = record.spec.mode is not WorkloadMode.PER_NODE and not record.spec.replicas
    return is_scaled_down and PENDING_START_ANNOTATION not in record.annotations


def _has_privileges(task: Task) -> bool:
    return bool(find_privileges(task.desired.spec))


def _can_be_joined(view: View, task: Task, sidecar: SidecarOf) -> bool:
    node = view.nodes.get(task.desired.node_id)
    if node is None or not node.reachable or task.observed is None or task.state is not TaskState.RUNNING:
        return False
    return task.observed.ready or not sidecar.when_ready
