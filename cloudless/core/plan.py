"""Data types for plans, which are lists of atomic changes to the cluster store.

A `Plan` is a list of atomic `Change`s, together with the revision of the view that it was computed from. Each change
lists the revisions of the objects that it depends on (`Precondition`). The store rejects the change if any of these
objects was modified, and the planner then plans again from a newer view. Applying a plan twice is therefore harmless.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from cloudless.core.model import Record


class Precondition(NamedTuple):
    """A requirement that `key` is still at `mod_revision`. Revision 0 means that the key must not exist."""

    key: str
    mod_revision: int


class PutRecord(NamedTuple):
    """A write that stores `record` under `key`.

    The key is attached to the lease `lease_id`. If `lease_id` is 0, the key exists until it is deleted.
    """

    key: str
    record: Record
    lease_id: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """A set of writes that are committed atomically.

    `touches` lists keys that are rewritten with their current values, so that concurrent decisions that depend on them
    fail and are retried. A touch is cheap regardless of the size of the record. Each touched key needs a precondition
    that the key exists.

    `reason` is a human-readable explanation of the change. It is logged unless the change is `routine`, which marks
    frequent bookkeeping changes that only record information that was already reported.
    """

    puts: tuple[PutRecord, ...] = ()
    deletes: tuple[str, ...] = ()
    touches: tuple[str, ...] = ()
    preconditions: tuple[Precondition, ...] = ()
    reason: str = ""
    routine: bool = False

    def keys(self) -> frozenset[str]:
        """Return the store keys that this change writes."""
        return frozenset(put.key for put in self.puts) | frozenset((*self.deletes, *self.touches))


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The changes that a planner computed from the view at `revision`.

    The changes are independent of each other and may be committed in the same transaction.
    """

    revision: int
    changes: tuple[Change, ...] = ()


def merge_changes(*changes: Change) -> Change:
    """Combine changes that write different keys into one atomic change. A written key is not also touched."""
    puts = tuple(put for change in changes for put in change.puts)
    deletes = tuple(key for change in changes for key in change.deletes)
    written = {*(put.key for put in puts), *deletes}
    touches = (key for change in changes for key in change.touches if key not in written)
    preconditions = (precondition for change in changes for precondition in change.preconditions)
    return Change(
        puts=puts,
        deletes=deletes,
        touches=tuple(dict.fromkeys(touches)),
        preconditions=tuple(dict.fromkeys(preconditions)),
        reason="; ".join(change.reason for change in changes if change.reason),
        routine=bool(changes) and changes[0].routine,
    )
