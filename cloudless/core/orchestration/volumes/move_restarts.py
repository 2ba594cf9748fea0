"""Keep the tasks of a protected volume running on a cordoned or draining node until the volume has moved.

A move stops the tasks for its final transfer. If that transfer fails, no other node can run the tasks.
"""

from __future__ import annotations

from cloudless.core.state.cluster_view import Task, View
from cloudless.core.volumes.task_binding import Binding


def may_restart_in_place(view: View, binding: Binding, owner: Task | None, now_ms: int) -> bool:
    """Return whether a stopped replica may ignore its node's cordon. `owner` is set if the replica is a sidecar."""
    moves = (stored.record.move for _, _, stored in binding.volumes if stored is not None)
    if binding.place is not None and any(move is not None and move.incremental for move in moves):
        node = view.nodes.get(binding.place.node_id)
    elif owner is not None and owner.desired.protected_volume_ids:
        node = view.nodes.get(owner.desired.node_id)
    else:
        return False
    return node is not None and not (node.spec.draining and 0 < node.spec.drain_until_ms <= now_ms)


def follows_protected_volume(view: View, task: Task) -> bool:
    """Return whether a task, or the owner of a sidecar task, leaves its node only together with a protected volume."""
    owner = view.tasks.get(task.desired.owner_task_id, task)
    return bool(task.desired.protected_volume_ids or owner.desired.protected_volume_ids)
