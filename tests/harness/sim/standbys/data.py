"""Model the contents of directories and snapshots.

A running task writes continuously to every volume that it mounts. The content of a directory is therefore a set of
periods in true time, which lets checkers compare copies without trusting any ID, clock or record of the product.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from cloudless.coordinator.standbys.storage_interface import PoolSnapshot

Writer = tuple[str, int]
"""A task ID and an attempt."""


@dataclass(frozen=True, slots=True)
class Period:
    """The time during which one writer wrote."""

    start_s: float
    end_s: float = math.inf


NEVER = Period(0.0, 0.0)
Content = Mapping[Writer, Period]


@dataclass(frozen=True, slots=True)
class Capture:
    """A snapshot with its content and the true time at which it was taken."""

    snapshot: PoolSnapshot
    content: Content
    at_s: float


@dataclass(slots=True)
class Directory:
    """A writable directory. `origin` is the snapshot from which it was cloned."""

    periods: dict[Writer, Period] = field(default_factory=dict)
    origin: Capture | None = None

    def read(self, now_s: float) -> Content:
        return {writer: replace(period, end_s=min(period.end_s, now_s)) for writer, period in self.periods.items()}

    def list_writers(self) -> list[Writer]:
        return [writer for writer, period in self.periods.items() if period.end_s == math.inf]

    def close(self, writer: Writer, now_s: float) -> None:
        if writer in self.list_writers():
            self.periods[writer] = replace(self.periods[writer], end_s=now_s)


@dataclass(slots=True)
class Pool:
    """The data on one node. `captures` is keyed by volume ID and snapshot ID. A full pool receives no snapshots."""

    directories: defaultdict[str, Directory] = field(default_factory=lambda: defaultdict(Directory))
    captures: dict[tuple[str, str], Capture] = field(default_factory=dict)
    pooled_ids: set[str] = field(default_factory=set)
    is_full: bool = False
    send_delay_s: float = 0.0
    unwritable: Period = NEVER


def measure_loss_s(original: Content, copy: Content, unwritable: Period = NEVER) -> float:
    """Return the time from the first to the last write that a copy lacks, without the time of a disk failure."""
    missing = [
        Period(copy[writer].end_s if writer in copy else period.start_s, period.end_s)
        for writer, period in original.items()
        if writer not in copy or copy[writer].end_s < period.end_s
    ]
    if not missing:
        return 0.0
    start_s, end_s = min(period.start_s for period in missing), max(period.end_s for period in missing)
    return end_s - start_s - max(0.0, min(end_s, unwritable.end_s) - max(start_s, unwritable.start_s))
