"""Decide whether a task must leave its node because of a condition that the node reports.

::

    condition               affected tasks                     they are replaced
    ──────────────────────  ─────────────────────────────────  ─────────────────────────────────────────────
    runtime down or hung    container tasks                    after `RUNTIME_GRACE_S`, or a longer `lostAfter`
    disk failed             container tasks                    after `UNWRITABLE_GRACE_S`, or a longer `lostAfter`
    shutting down           all tasks, unless `lostAfter`      immediately
                            is set
    disk or inode pressure  tasks that are waiting to start    immediately
    memory pressure         tasks that are waiting to restart  immediately
    Docker's firewall       containers that are waiting to     immediately
    rules are missing       start

A run-once job is not replaced after a runtime failure, because it may have finished in the meantime. A shutdown does
not evict such a job either, because the job may still finish. It is replaced only once its node is lost.

Two rules apply to every condition. A task stays on the node that stores its data, because the node is still reachable
and will probably recover. Nothing is evicted while most nodes have the same condition, because the cause is then
probably shared and the remaining nodes would be overloaded. `core.standbys.evacuations` may move the data.

During `node reboot`, the node's conditions are ignored. All tasks are replaced except for those that `stays_for_reboot`
selects, and those of per-node workloads.

This module only selects the tasks. `slot_reconciler` moves them as it does for a drain, so the old task is stopped when
its replacement is available. Unlike a drain, a condition never stops a task for which no other node is found.

After a runtime failure, a task that must not overlap with its replacement is replaced only if it no longer serves. A
task with `stopAfter`, or the only writer of a network drive, is replaced once the agent confirms its exit.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import NamedTuple

from cloudless.core.model import (
    ExecutorKind,
    NodeCondition,
    RestartCondition,
    TaskState,
    Volume,
    WorkloadMode,
    WorkloadRecord,
)
from cloudless.core.model.node_condition import (
    DISK_FAILED,
    DOCKER_FIREWALL_MISSING,
    MEMORY_PRESSURE,
    PRESSURES,
    RUNTIME_FAILURES,
    RUNTIME_GRACE_S,
    SHUTTING_DOWN,
)
from cloudless.core.orchestration.node_downtime import runtime_downtime_s
from cloudless.core.state.cluster_view import Node, Task, View

UNWRITABLE_GRACE_S = 15.0
"""The time in which the other nodes report a failure of shared storage."""
_NETWORK_FILE_SYSTEMS = frozenset({"nfs", "nfs4", "cifs", "smb3"})
_VIRTUAL_DIRS = ("/dev/", "/proc/", "/run/", "/sys/", "/var/run/")
"""Host paths in these directories contain no lasting data. An example is the Docker socket."""


class Eviction(NamedTuple):
    """The effect of a node's conditions on one task.

    `reason` is set if the task must be replaced now. Otherwise `waiting` explains why an affected task stays, and
    `due_s` is the number of seconds until its grace period ends.
    """

    reason: str = ""
    waiting: str = ""
    due_s: float | None = None


UNAFFECTED = Eviction()


def plan_eviction(view: View, record: WorkloadRecord, task: Task, unreachable_s: Mapping[str, float]) -> Eviction:
    """Return the effect of a node's conditions on an active task. An unreachable node has no current conditions."""
    node = view.nodes.get(task.desired.node_id)
    if node is not None and node.in_planned_reboot:
        # A task with `stopAfter` may still run on an unreachable node, and must never run twice.
        may_overlap = not node.reachable and task.desired.spec.stop_after_s
        stays = record.spec.mode is WorkloadMode.PER_NODE or stays_for_reboot(task) or may_overlap
        return UNAFFECTED if stays else Eviction(reason=f"node {node.id} is being rebooted")
    if node is None or not node.conditions:
        return UNAFFECTED
    evictions = [
        _plan_for_condition(view, record, task, condition, unreachable_s)
        for condition in node.conditions
        if _is_affected(record, task, condition)
    ]
    return min(evictions, key=lambda eviction: (not eviction.reason, eviction.due_s or math.inf), default=UNAFFECTED)


def runtime_grace_s(record: WorkloadRecord) -> float:
    """Return how long the container runtime of a node may be unavailable before a workload's tasks are replaced."""
    return max(RUNTIME_GRACE_S, record.spec.lost_after_s)


def is_widespread(view: View, kind: str) -> bool:
    """Return whether more than half of the reachable nodes have a condition.

    All kinds of runtime failure count as the same condition, and only nodes that have a container runtime are counted
    for them. In a cluster of two nodes, the condition of one node is therefore not widespread.
    """
    kinds = RUNTIME_FAILURES if kind in RUNTIME_FAILURES else {kind}
    nodes = [node for node in view.nodes.values() if node.reachable]
    if kind in RUNTIME_FAILURES:
        nodes = [node for node in nodes if _has_runtime(node)]
    affected = sum(any(condition.kind in kinds for condition in node.conditions) for node in nodes)
    return 2 * affected > len(nodes)


def is_run_once_job(task: Task) -> bool:
    """Return whether a task must not run twice.

    Compose services are never restarted by default, so the restart policy alone does not identify a job. A task that
    has ports is treated as a server.
    """
    has_ports = task.desired.spec.ports or (task.observed is not None and task.observed.ports)
    return task.desired.spec.restart_policy.condition is RestartCondition.NEVER and not has_ports


def has_unmanaged_data(task: Task) -> bool:
    """Return whether a task stores data on its node in a writable host path or an anonymous Docker volume.

    Unlike a persistent volume, this data does not restrict where the scheduler places the task's replacement.
    """
    if task.observed is not None and task.observed.ephemeral_paths:
        return True
    return any(map(is_writable_host_path, task.desired.spec.volumes))


def is_writable_host_path(volume: Volume) -> bool:
    is_local = bool(volume.host_path) and not volume.on_drive
    return is_local and not volume.read_only and not f"{volume.host_path}/".startswith(_VIRTUAL_DIRS)


def has_docker_data(task: Task) -> bool:
    """Return whether a task mounts a Docker volume that may be empty or missing on other nodes."""
    return any(map(is_local_docker_volume, task.desired.spec.volumes))


def is_local_docker_volume(volume: Volume) -> bool:
    return bool(volume.volume_name or volume.driver) and volume.driver_options.get("type") not in _NETWORK_FILE_SYSTEMS


def stays_for_reboot(task: Task) -> bool:
    """Return whether a replacement on another node would lack the task's data, or run a job twice concurrently."""
    has_data = task.desired.volume_ids or has_unmanaged_data(task) or has_docker_data(task)
    return bool(has_data or task.desired.run or is_run_once_job(task))


def describe_condition(node_id: str, condition: NodeCondition) -> str:
    return f"node {node_id} reports {condition.kind}" + (f" ({condition.message})" if condition.message else "")


def _is_affected(record: WorkloadRecord, task: Task, condition: NodeCondition) -> bool:
    if condition.kind in RUNTIME_FAILURES:
        return task.desired.spec.executor is ExecutorKind.DOCKER
    if condition.kind == SHUTTING_DOWN:
        return not record.spec.lost_after_s and not is_run_once_job(task)
    if condition.kind == DOCKER_FIREWALL_MISSING:
        return task.desired.spec.executor is ExecutorKind.DOCKER and _is_waiting_to_start(task)
    if condition.kind == MEMORY_PRESSURE:
        # The agent still starts tasks, and the scheduler may have chosen this node despite the pressure.
        return task.state is TaskState.BACKOFF or _is_retrying_start(task)
    return condition.kind in PRESSURES and (_is_waiting_to_start(task) or _is_retrying_start(task))


def _plan_for_condition(
    view: View, record: WorkloadRecord, task: Task, condition: NodeCondition, unreachable_s: Mapping[str, float]
) -> Eviction:
    node_id = task.desired.node_id
    cause = describe_condition(node_id, condition)
    if obstacle := _find_reason_to_stay(view, record, task, condition):
        return Eviction(waiting=f"{cause}; task {task.id} is not replaced because {obstacle}")
    if condition.kind in RUNTIME_FAILURES:
        grace_s = UNWRITABLE_GRACE_S if condition.kind == DISK_FAILED else RUNTIME_GRACE_S
        remaining_s = max(grace_s, record.spec.lost_after_s) - runtime_downtime_s(node_id, unreachable_s)
        if remaining_s > 0:
            waiting = f"{cause}; task {task.id} will be replaced in {remaining_s:.0f} s unless the node recovers"
            return Eviction(waiting=waiting, due_s=remaining_s)
    return Eviction(reason=cause)


def _find_reason_to_stay(view: View, record: WorkloadRecord, task: Task, condition: NodeCondition) -> str:
    if record.spec.mode is WorkloadMode.PER_NODE:
        return "the workload runs one task on each node"
    if task.desired.fence is not None and condition.kind in RUNTIME_FAILURES:
        return "its volume has not moved to the standby"
    # After a shutdown, the node is lost, and a task with only unmanaged data would be replaced anyway.
    if task.desired.volume_ids or (has_unmanaged_data(task) and condition.kind != SHUTTING_DOWN):
        return "the node stores its data"
    if condition.kind in RUNTIME_FAILURES and is_run_once_job(task) and not _is_waiting_to_start(task):
        return "it must run only once and may already have finished"
    return "most nodes have the same condition" if is_widespread(view, condition.kind) else ""


def _is_waiting_to_start(task: Task) -> bool:
    return task.state in (None, TaskState.ACCEPTED, TaskState.BACKOFF)


def _is_retrying_start(task: Task) -> bool:
    """Return whether a task is between two backoffs. Each retry would otherwise cancel the task's replacement."""
    is_retry = task.observed is not None and task.observed.attempt > 1
    return task.state is TaskState.STARTING and is_retry and not is_run_once_job(task)


def _has_runtime(node: Node) -> bool:
    offered = node.info is not None and ExecutorKind.DOCKER.value in node.info.executors
    return offered or node.runtime_failure is not None
