"""Find the reason why a group of protected volumes must leave its node, and define the policy for each reason.

An evacuation is an ordinary move (`incremental_moves`). It loses no data, does not wait for the fence, and takes its
final snapshot only after the agent has confirmed that the tasks have exited. A node that cannot take that snapshot
causes a failover instead (`pool_failures`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from cloudless.core.model import ExecutorKind, WorkloadRecord
from cloudless.core.model.node_condition import RUNTIME_DOWN, RUNTIME_GRACE_S, SHUTTING_DOWN, find_shutdown
from cloudless.core.orchestration.condition_evictions import is_run_once_job, is_widespread
from cloudless.core.orchestration.status_summary import summarize_workload
from cloudless.core.orchestration.volumes.colocation import find_dependent_workloads
from cloudless.core.standbys.failover import is_automatic
from cloudless.core.standbys.groups import VolumeGroup, find_complete_standby, is_stopped_for_shutdown, list_group_tasks
from cloudless.core.standbys.pool_failures import is_serving
from cloudless.core.standbys.standby_choice import check_disk
from cloudless.core.state.cluster_view import Task, View, find_runtime_failure


class EvacuationCause(Enum):
    """Each value completes the reason of a move after "because"."""

    SHUTDOWN = "its host is shutting down"
    DRAIN = "its node is being drained"
    RUNTIME_FAILURE = "Docker has failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class EvacuationPolicy:
    """How a group leaves its node.

    - `delay_s`: how long the cause must have lasted.
    - `needs_standby`: only the node of a complete standby can be the target. Otherwise, that node is only preferred.
    - `is_fault`: the group's own tasks may be the cause. The departure is therefore recorded, and the group does not
      go to a node that it has recently left (`evacuation_history`). For the other causes, that node is the last resort.
    - `retry_s`, `retry_max_s`: the first and the longest backoff after a failed move, or 0 for a single attempt.
    """

    delay_s: float = 0.0
    needs_standby: bool = True
    is_fault: bool = False
    retry_s: float = 0.0
    retry_max_s: float = 0.0


POLICIES: Mapping[EvacuationCause, EvacuationPolicy] = {
    EvacuationCause.SHUTDOWN: EvacuationPolicy(),
    EvacuationCause.DRAIN: EvacuationPolicy(needs_standby=False, retry_s=2.0, retry_max_s=60.0),
    EvacuationCause.RUNTIME_FAILURE: EvacuationPolicy(
        delay_s=RUNTIME_GRACE_S, is_fault=True, retry_s=10.0, retry_max_s=300.0
    ),
}
INTERRUPTION_RETRIES_S = (10.0, 60.0, 300.0, 1_800.0)
"""The delays after successive moves that stopped working tasks and then failed. The last delay repeats."""


def find_evacuation(view: View, group: VolumeGroup) -> EvacuationCause | None:
    """Return why a group must leave its node, or None if it stays. Only a drain affects a manual failover."""
    if check_disk(view, group.node_id, group.agent_id):
        return None
    if is_automatic(group) and _is_leaving_for_shutdown(view, group):
        return EvacuationCause.SHUTDOWN
    if view.nodes[group.node_id].spec.draining:
        return EvacuationCause.DRAIN
    if is_automatic(group) and has_runtime_failed(view, group):
        return EvacuationCause.RUNTIME_FAILURE
    return None


def should_stay(view: View, group: VolumeGroup, target_id: str) -> bool:
    """Return whether a move for a shutdown would give up a complete standby without keeping the tasks available.

    That is the case if the group's host has already booted again, or if the target or most nodes shut down too.
    """
    source, target = view.nodes.get(group.node_id), view.nodes.get(target_id)
    if source is None or source.info is None or target is None or target.info is None:
        return False
    has_booted = find_shutdown(source.info.conditions) is None
    return has_booted or find_shutdown(target.info.conditions) is not None or is_widespread(view, SHUTTING_DOWN)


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


def _is_leaving_for_shutdown(view: View, group: VolumeGroup) -> bool:
    """The agent stops the tasks itself, and then delays the shutdown until the move is complete."""
    if not is_stopped_for_shutdown(view, group):
        return False
    standby = find_complete_standby(view, group)
    return standby is not None and not should_stay(view, group, standby.node_id)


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
