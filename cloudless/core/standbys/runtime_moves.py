"""Move a group with automatic failover to its standby if Docker has failed and the group's tasks no longer serve.

The agent can still read the data, so the move loses nothing. Like every move, it takes its final snapshot only after
the agent has confirmed that the containers have exited.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from cloudless.core.model import ExecutorKind, WorkloadRecord
from cloudless.core.model.node_condition import RUNTIME_DOWN
from cloudless.core.orchestration.condition_evictions import is_run_once_job, is_widespread
from cloudless.core.orchestration.status_summary import summarize_workload
from cloudless.core.orchestration.volumes.colocation import find_dependent_workloads
from cloudless.core.orchestration.volumes.move_requests import can_move_incrementally, plan_volume_move
from cloudless.core.plan import Change
from cloudless.core.standbys.failover import check_primary, is_automatic
from cloudless.core.standbys.groups import (
    VolumeGroup,
    find_complete_standby,
    find_volume_group,
    is_moving,
    list_group_tasks,
)
from cloudless.core.standbys.pool_failures import is_serving
from cloudless.core.standbys.switch_records import build_directory_id
from cloudless.core.state.cluster_view import Task, View, find_runtime_failure
from cloudless.errors import Conflict, NotFound


def has_runtime_failed(view: View, group: VolumeGroup) -> bool:
    node = view.nodes.get(group.node_id)
    return node is not None and node.runtime_failure is not None


def is_out_of_service(view: View, group: VolumeGroup) -> bool:
    """Return whether a failure of Docker on the group's node alone keeps all of the group's tasks from serving."""
    if not has_runtime_failed(view, group) or is_widespread(view, RUNTIME_DOWN):
        return False
    if view.nodes[group.node_id].in_planned_reboot:
        return False
    if tasks := list_group_tasks(view, group):
        return all(_is_down(view, task) for task in tasks)
    # A release or an earlier attempt may have stopped the tasks, whose replacements cannot start.
    workloads = find_dependent_workloads(view, group.namespace, group.names)
    return any(_needs_container(view, record) for record, _ in workloads)


def plan_runtime_move(view: View, group: VolumeGroup, now_ms: int, avoid: Collection[str]) -> Change | None:
    """Return the change that starts the move, or None if the standby cannot take over or is on a node in `avoid`."""
    standby = find_complete_standby(view, group)
    if not is_automatic(group) or standby is None or standby.node_id in avoid:
        return None
    if check_primary(view, group) or not can_move_incrementally(view, group.volumes):
        return None
    order = build_directory_id(*group.ids, view.revision)
    try:
        change = plan_volume_move(view, group.namespace, group.names[0], standby.node_id, order, now_ms, {}).change
    except (Conflict, NotFound):
        return None
    return None if change is None else replace(change, reason=f"{change.reason}, because Docker has failed")


def describe_runtime_move(view: View, namespace: str, name: str) -> str:
    """Return the advice for a volume that can leave its node because Docker has failed, or ""."""
    group = find_volume_group(view, namespace, name)
    if group is None or not has_runtime_failed(view, group) or check_primary(view, group):
        return ""
    can_move = is_out_of_service(view, group) and plan_runtime_move(view, group, 0, avoid=()) is not None
    if not can_move and not any(map(is_moving, group.records)):
        return ""
    return f"Keep {group.node_id} running, so that the cluster can try to move the volume without loss."


def _needs_container(view: View, record: WorkloadRecord) -> bool:
    if record.spec.executor is not ExecutorKind.DOCKER or record.spec.schedule:
        return False
    summary = summarize_workload(view, record.namespace, record.name)
    return summary.completed + summary.ended_failed < record.spec.replicas


def _is_down(view: View, task: Task) -> bool:
    """A job may have finished and must not be repeated, and a task that is still stopping would block the move."""
    if task.desired.run or is_run_once_job(task) or not task.wanted:
        return False
    return not is_serving(task) and find_runtime_failure(view, task) is not None
