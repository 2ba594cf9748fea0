"""Decide how disk and memory pressure affect the replacement of a replica, as in an update or a restart.

Neither kind of pressure may turn a replacement into an outage:

- A node under memory pressure can still start tasks, and a restart often frees the memory. It gets no new replicas, but
  it gets the next task of an existing replica if no other node fits.
- A node with a full disk cannot start tasks. An outdated task therefore keeps running there until some node can start
  its replacement, unless its own container fills the disk (`disk_reclaim`).
"""

from __future__ import annotations

from cloudless.core.model.node_condition import DISK_PRESSURE, INODE_PRESSURE, LAST_RESORTS, DiskDiagnosis
from cloudless.core.orchestration.condition_evictions import describe_condition
from cloudless.core.orchestration.task_inventory import Occupant
from cloudless.core.scheduling import FreeCapacity, PlacementRequest
from cloudless.core.scheduling.filters import find_obstacle
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.tasks.node_features import START
from cloudless.core.waits import Wait, WaitReason


def has_last_resort(capacity: FreeCapacity) -> bool:
    return any(LAST_RESORTS.intersection(node_class.conditions) for node_class in capacity.groups_by_class)


def fits_any_node(request: PlacementRequest, capacity: FreeCapacity) -> bool:
    """Return whether a task could be placed now. No resources are reserved."""
    capacity.index_labels([request])
    affinity = capacity.affinity_rules_for(request)
    return any(find_obstacle(request, node, affinity) is None for node in capacity.nodes.values())


def describe_full_disk(node: Node) -> str:
    """Describe the disk problem that prevents a node from starting tasks, or return "" if there is none.

    A node may also report that it cannot start tasks without having a disk condition.
    """
    if node.info is None or not node.reachable or node.info.restarting:
        return ""
    for condition in node.conditions:
        if condition.kind in (DISK_PRESSURE, INODE_PRESSURE):
            return describe_condition(node.id, condition)
    return f"node {node.id} cannot start containers ({node.info.unable[START]})" if START in node.info.unable else ""


def describe_full_disk_of(view: View, occupant: Occupant) -> Wait:
    """Describe the disk problem of the node on which a task is running. Return "" for a task that is not running."""
    full_disk = describe_full_disk(view.nodes[occupant.task.desired.node_id]) if occupant.running else ""
    return WaitReason.NODE_CONDITION.describe(full_disk)


def find_disk_diagnosis(node: Node) -> DiskDiagnosis | None:
    """Return the measurements of a reachable node whose disk is full or has a warning."""
    conditions = node.info.conditions if node.info is not None and node.reachable else ()
    return next((condition.disk for condition in conditions if condition.kind == DISK_PRESSURE), None)
