"""Combine changes to workloads into one transaction, for an apply and for a project rollback."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from cloudless.core import keys
from cloudless.core.artifacts.references import with_artifact_preconditions
from cloudless.core.model import WorkloadRecord
from cloudless.core.network.external_access.endpoint_reservations import guard_claims
from cloudless.core.orchestration import SpecChange
from cloudless.core.orchestration.start_order.cycles import guard_against_cycles
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.secrets import with_secret_preconditions
from cloudless.core.state import View


def guard_updates(view: View, updates: Sequence[SpecChange], may_see: Callable[[str], bool]) -> Change:
    """Check the dependencies and the reserved names and ports. Raises InvalidSpec or Conflict.

    Return the writes and preconditions that keep the result valid until it is committed.
    """
    pairs = pair_records(view, updates)
    return guard_claims(view, guard_against_cycles(view, Change(), pairs), pairs, may_see)


def build_transaction(
    view: View, updates: Sequence[SpecChange], guard: Change, events: Sequence[PutRecord], reason: str
) -> Change:
    """Return the change that stores checked updates, provided that the records that they depend on are unchanged."""
    puts: list[PutRecord] = []
    preconditions = []
    for update in updates:
        ref = update.record.namespace, update.record.name
        key, existing = keys.workload(*ref), view.workloads.get(ref)
        puts += [PutRecord(key, update.record), *update.puts]
        preconditions.append(Precondition(key, existing.mod_revision if existing else 0))
    change = Change(
        puts=(*puts, *events, *guard.puts),
        deletes=tuple(key for update in updates for key in update.deletes),
        preconditions=tuple(dict.fromkeys((*preconditions, *guard.preconditions))),
        reason=reason,
    )
    pairs = pair_records(view, updates)
    return with_artifact_preconditions(view, with_secret_preconditions(view, change, pairs), pairs)


def pair_records(view: View, updates: Sequence[SpecChange]) -> list[tuple[WorkloadRecord | None, WorkloadRecord]]:
    """Return the stored record and the new record of each updated workload."""
    stored = (view.workloads.get((update.record.namespace, update.record.name)) for update in updates)
    return [
        (existing.record if existing else None, update.record) for existing, update in zip(stored, updates, strict=True)
    ]
