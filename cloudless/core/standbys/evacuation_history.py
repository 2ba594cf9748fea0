"""Record the nodes that a volume has left because of a fault, so that it does not alternate between two nodes."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import VolumeRecord
from cloudless.core.standbys.groups import VolumeGroup

RETURN_AFTER_S = 900.0
"""How long a group does not return to a node that it has left. Its own tasks may have caused the fault."""


def record_departure(record: VolumeRecord, now_ms: int) -> VolumeRecord:
    """Add the volume's current node to its history, and remove the expired entries."""
    recent = {node_id: at_ms for node_id, at_ms in record.evacuated_at_ms.items() if is_recent(at_ms, now_ms)}
    return replace(record, evacuated_at_ms={**recent, record.node_id: now_ms})


def list_left_nodes(group: VolumeGroup, now_ms: int) -> set[str]:
    """Return the nodes that the group has recently left. A stored volume may list only its failovers."""
    departures: list[tuple[str, int]] = []
    for record in group.records:
        departures += record.evacuated_at_ms.items()
        failovers = (past for past in record.failovers if not past.node_was_offline)
        departures += ((past.from_node_id, past.completed_at_ms) for past in failovers)
    return {node_id for node_id, at_ms in departures if is_recent(at_ms, now_ms)}


def is_recent(at_ms: int, now_ms: int) -> bool:
    return abs(now_ms - at_ms) < RETURN_AFTER_S * 1000
