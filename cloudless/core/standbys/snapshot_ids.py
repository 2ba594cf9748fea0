"""Build snapshot IDs that are unique and sort in the order of capture, across leaders and without wall clocks."""

from __future__ import annotations

CYCLE = "cycle"


def build_snapshot_id(term: int, monotonic_s: float, purpose: str = CYCLE) -> str:
    """Return an ID from the leader's term and clock. `purpose` is a lowercase word, such as "move" or "undo"."""
    return f"{term:016x}-{int(monotonic_s * 1_000_000):014x}-{purpose}"


def is_cycle_snapshot(snapshot_id: str) -> bool:
    """Return whether a snapshot was taken to update a standby."""
    return snapshot_id.endswith(f"-{CYCLE}")
