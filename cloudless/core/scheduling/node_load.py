"""Estimate how much more work a node can take, which is its *headroom*.

Reservations alone say little, because few Compose services declare them. The measured memory alone is not enough
either, because it rises only after a task has started. The headroom therefore also shrinks with each task.
"""

from __future__ import annotations

from typing import NamedTuple

HALVING_TASKS = 8
"""The number of tasks that halves the headroom, as does a host whose memory is half used."""


class NodeLoad(NamedTuple):
    """The load of a node beyond its reservations."""

    tasks: int
    memory_used_percent: int

    def compute_headroom(self, free_share: int) -> int:
        """Reduce a node's unreserved share (see `node_groups.share`) by this load."""
        available_percent = max(1, 100 - self.memory_used_percent)
        return free_share * available_percent * HALVING_TASKS // (100 * (HALVING_TASKS + self.tasks))
