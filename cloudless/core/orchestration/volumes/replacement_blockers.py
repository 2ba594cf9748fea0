"""Check whether the node that stores a task's volumes could start the task's replacement.

The old task must terminate first, so stopping it without this check could cause an outage.
"""

from __future__ import annotations

from cloudless.core.orchestration.pressure_rules import describe_full_disk
from cloudless.core.orchestration.task_inventory import Occupant
from cloudless.core.scheduling import FreeCapacity, PlacementRequest, find_static_obstacle
from cloudless.core.waits import NO_WAIT, OBSTACLE_REASONS, Wait, WaitReason


def find_volume_blocker(request: PlacementRequest, old: Occupant, capacity: FreeCapacity) -> Wait:
    """Return why `request` could not be placed next to its volumes after `old` has terminated, or "" if it could."""
    location = request.volume_location
    node = capacity.nodes.get(location.node_id) if location is not None else None
    if location is None or node is None:
        return NO_WAIT
    if full_disk := describe_full_disk(node.records):
        return WaitReason.NODE_CONDITION.describe(f"{full_disk} and stores the container's volume {location.volume}")
    prefix = f"node {node.id} stores the container's volume {location.volume}, but the node"
    if (obstacle := find_static_obstacle(request, node.records)) is not None:
        return OBSTACLE_REASONS[obstacle.code].describe(f"{prefix} {obstacle.singular}")
    lacks = request.requests.lacking(capacity.get_free_without(node, [old.task]))
    if not lacks:
        return NO_WAIT
    return WaitReason.NO_CAPACITY.describe(f"{prefix} lacks {' and '.join(lacks)} for the replacement")
