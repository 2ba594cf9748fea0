"""Find the tasks that wait for an automatic failover, so that their resources are reserved on the standby's node.

The other tasks of a lost node are replaced before the fence expires, and could otherwise use up these resources.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from cloudless.core.model import VolumeRecord, VolumeStandby
from cloudless.core.state.cluster_view import Task, View, find_record


def map_pending_failovers(view: View, unreachable_node_ids: Collection[str]) -> dict[str, dict[str, Task]]:
    """Return the waiting replicas by the node of their standby and by task ID."""
    pending: dict[str, dict[str, Task]] = {}
    for volume, standby in _list_complete_standbys(view) if unreachable_node_ids else ():
        node = view.nodes.get(volume.node_id)
        has_failed = volume.node_id in unreachable_node_ids or (node is not None and node.runtime_failure)
        for task_id in view.tasks_on(volume.node_id) if has_failed else ():
            task = view.tasks[task_id]
            is_fenced_replica = task.active and task.desired.fence is not None and not task.desired.run
            if is_fenced_replica and volume.id in task.desired.volume_ids.values():
                pending.setdefault(standby.node_id, {})[task_id] = task
    return pending


def has_failed_over(view: View, namespace: str, workload: str) -> bool:
    """Return whether a failover has stopped a task of a workload on a node that has not returned."""
    tasks = (view.tasks[task_id] for task_id in view.tasks_of(namespace, workload))
    return any(task.desired.given_up and task.desired.fence is not None and not task.ended for task in tasks)


def _list_complete_standbys(view: View) -> Iterator[tuple[VolumeRecord, VolumeStandby]]:
    for ref, entry in view.entries_of(VolumeStandby).items():
        volume, standby = find_record(view, VolumeRecord, *ref), entry.record
        if volume is not None and standby.snapshot_id and standby.source_id == volume.id:
            yield volume, standby
