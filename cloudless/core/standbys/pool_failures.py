"""Decide whether a node that is still online gives up a group because its pool or disk has failed.

No final snapshot is possible, so the group fails over. The node still has its lease, and therefore the agent must
confirm that the tasks have exited or are cut off. They are stopped only after the standby has been cloned.
"""

from __future__ import annotations

from cloudless.core.model import TaskState
from cloudless.core.model.node_condition import DISK_FAILED, DISK_PRESSURE, POOL_BROKEN
from cloudless.core.orchestration.condition_evictions import UNWRITABLE_GRACE_S, is_widespread
from cloudless.core.standbys.evacuation_history import RETURN_AFTER_S, list_left_nodes
from cloudless.core.standbys.groups import VolumeGroup, find_complete_standby, list_group_tasks
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.volumes.volume_fencing import FenceWait, NodeOutage, WaitState, build_timed_wait

UNAVAILABLE_GRACE_S = 45.0
"""The time in which a pool may still be mounted after a boot."""


def find_pool_wait(view: View, group: VolumeGroup, outage: NodeOutage, now_ms: int) -> FenceWait:
    """Return the wait before the tasks on a reachable node may be stopped for an automatic failover."""
    failure = view.nodes[group.node_id].pool_failure
    if failure is None:
        return FenceWait(WaitState.DECLINED, f"node {group.node_id} is reachable")
    if not failure.unwritable_ms and any(map(is_serving, list_group_tasks(view, group))):
        return FenceWait(WaitState.DECLINED, "a container that uses the volume still works")
    if cause := _find_shared_cause(view, group, now_ms):
        return FenceWait(WaitState.DECLINED, cause)
    grace_s = UNWRITABLE_GRACE_S if failure.unwritable_ms else UNAVAILABLE_GRACE_S
    failed_s = outage.pool_failed_s
    if not failure.unwritable_ms:  # A task that is briefly unready still works.
        reports = filter(None, (task.observed for task in list_group_tasks(view, group)))
        failed_s = min([failed_s, *(abs(now_ms - report.down_since_ms) / 1000 for report in reports)])
    return build_timed_wait(grace_s - failed_s, f"waiting {grace_s:g} s for the pool to recover")


def is_serving(task: Task) -> bool:
    return task.state is TaskState.RUNNING and task.observed is not None and task.observed.ready


def _find_shared_cause(view: View, group: VolumeGroup, now_ms: int) -> str:
    """Return why the standby's node would probably get the same fault, or ""."""
    if is_widespread(view, POOL_BROKEN) or is_widespread(view, DISK_FAILED):
        return "most nodes have a fault"
    kinds = {condition.kind for condition in view.nodes[group.node_id].conditions}
    if DISK_PRESSURE in kinds and DISK_FAILED not in kinds:
        return f"the disk of node {group.node_id} is full, and the volume may fill the standby's disk too"
    if (standby := find_complete_standby(view, group)) and standby.node_id in list_left_nodes(group, now_ms):
        return f"the volume left node {standby.node_id} after a fault less than {RETURN_AFTER_S / 60:g} minutes ago"
    return ""
