"""Keep tasks from starting too early in a cluster that was restored from a backup target."""

from __future__ import annotations

from cloudless.core.backups.drill_isolation import find_isolation_obstacle
from cloudless.core.model import WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.waits import NO_WAIT, Wait, WaitReason

LOST_NODE_PREFIX = "lost_"
"""Marks the nodes of the original cluster in task and volume records. No real node can have such a name."""


def is_lost_node(node_id: str) -> bool:
    return node_id.startswith(LOST_NODE_PREFIX)


def describe_recovery_wait(view: View, record: WorkloadRecord) -> Wait:
    """Return why a workload must not be scheduled yet, or ""."""
    if view.cluster is None or not view.cluster.automation_paused:
        return NO_WAIT
    if view.cluster.recovering:
        return WaitReason.CLUSTER_CHANGING.describe(
            "waiting for `cloudless node add --restore` to restore the cluster's images and volumes"
        )
    if view.cluster.drill and (obstacle := find_isolation_obstacle(record.spec)):
        return WaitReason.AUTOMATION_PAUSED.describe(
            f"not started in a drill, because {obstacle}, so its outbound access cannot be blocked"
        )
    if any(volume.on_drive and not volume.read_only for volume in record.spec.volumes):
        state = "not started in a drill" if view.cluster.drill else "waiting for `cloudless cluster resume`"
        return WaitReason.AUTOMATION_PAUSED.describe(
            f"{state}, because the original cluster may use the same network drive"
        )
    return NO_WAIT
