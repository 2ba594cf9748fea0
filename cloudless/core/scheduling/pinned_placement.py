"""Schedule tasks that are pinned to a specific node, like the pods of a Kubernetes DaemonSet.

This module distinguishes permanent obstacles from temporary ones. A node that is full or unreachable is still eligible
for the workload.
"""

from __future__ import annotations

from cloudless.core.model.node import ARCH_LABEL, KERNEL_ARCH_LABEL
from cloudless.core.scheduling.filters import Obstacle, find_class_obstacle, find_obstacle
from cloudless.core.scheduling.free_capacity import FreeCapacity
from cloudless.core.scheduling.node_equivalence import node_class_of, referenced_label_keys
from cloudless.core.scheduling.placement import Placed, Unplaced
from cloudless.core.scheduling.placement_diagnosis import Diagnosis
from cloudless.core.scheduling.placement_request import PlacementRequest
from cloudless.core.state.cluster_view import Node

NON_EVICTING_CODES = frozenset(
    {"offline", "enrolling", "cordoned", "not-starting", "condition", "taint", "device", "32-bit"}
)
"""The obstacle codes that do not affect tasks that are already on the node. See `find_eviction_reason`."""
_IS_32_BIT = Obstacle("32-bit", "runs a 32-bit operating system", "run a 32-bit operating system")


def place_on(request: PlacementRequest, node_id: str, capacity: FreeCapacity) -> Placed | Unplaced:
    """Place a task on the given node without considering any other node."""
    capacity.index_labels([request])
    node = capacity.nodes[node_id]
    obstacle = find_obstacle(request, node, capacity.affinity_rules_for(request))
    if obstacle is not None:
        return Unplaced(request, Diagnosis(1, ((f"{obstacle.singular} ({node_id})", 1),), (obstacle.code,)))
    capacity.reserve(request, node)
    return Placed(request, node_id)


def find_static_obstacle(request: PlacementRequest, node: Node) -> Obstacle | None:
    """Return the first reason why a node is ineligible for a task, or None.

    Only obstacles that are independent of the node's current tasks are considered.

    A stored task may have been placed on a 32-bit system by the architecture of its 64-bit kernel. A task that matches
    only that label gets a non-evicting obstacle, so that it is not stopped and no volume is abandoned.
    """
    assert node.info is not None
    label_keys = tuple(sorted(referenced_label_keys(request)))
    labels = node.labels
    obstacle = find_class_obstacle(request, node_class_of(node, node.info, labels, label_keys))
    if obstacle is None or obstacle.code not in ("node-selector", "node-affinity") or KERNEL_ARCH_LABEL not in labels:
        return obstacle
    kernel_labels = {**labels, ARCH_LABEL: labels[KERNEL_ARCH_LABEL]}
    return find_class_obstacle(request, node_class_of(node, node.info, kernel_labels, label_keys)) or _IS_32_BIT
