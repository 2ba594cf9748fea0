"""Authorize changes to workloads and build their writes. API handlers build no workload write elsewhere.

A project rollback is the exception: the leader shares its transaction, so `state.release_transactions` builds it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from cloudless.coordinator.identity.caller import may_see, require_allowed
from cloudless.core import keys
from cloudless.core.identity.privileges import authorize_workload_change
from cloudless.core.model import WorkloadRecord
from cloudless.core.network.external_access.endpoint_reservations import guard_claims
from cloudless.core.orchestration import SpecChange
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.previews.confinement import require_confined
from cloudless.core.state import View, Workload
from cloudless.core.workload_transactions import build_transaction, guard_updates, pair_records


def authorize_change(view: View, before: WorkloadRecord | None, after: WorkloadRecord) -> None:
    """Raise Denied if the caller may not use the privileges or the priority of a workload.

    Raises InvalidSpec if the workload is in a preview and breaks its rules.
    """
    require_confined(view, before, after)
    require_allowed(partial(authorize_workload_change, view, before=before, after=after))


def authorize_updates(view: View, updates: Sequence[SpecChange]) -> None:
    for before, after in pair_records(view, updates):
        authorize_change(view, before, after)


def check_updates(view: View, updates: Sequence[SpecChange]) -> Change:
    """Check the caller's permissions, the dependencies and the reserved names and ports, and return the guard.

    Raises Denied, InvalidSpec or Conflict.
    """
    authorize_updates(view, updates)
    return guard_updates(view, updates, may_see)


def admit_updates(view: View, updates: Sequence[SpecChange], events: Sequence[PutRecord], reason: str) -> Change:
    """Run all checks of `check_updates`, and return the write."""
    return build_write(view, updates, events, reason, check_updates(view, updates))


def build_write(
    view: View, updates: Sequence[SpecChange], events: Sequence[PutRecord], reason: str, guard: Change | None = None
) -> Change:
    """Return the write for updates that the handler has checked. `guard` keeps those checks valid until the commit."""
    return build_transaction(view, updates, guard or Change(), events, reason)


def build_rollout_write(view: View, update: SpecChange, reason: str) -> Change:
    """Return the write for an authorized rollout action. Raises Conflict if it needs a reserved name or port."""
    return build_write(view, [update], (), reason, guard_claims(view, Change(), pair_records(view, [update]), may_see))


def build_lifecycle_write(view: View, existing: Workload, record: WorkloadRecord, reason: str) -> Change:
    """Return the write that scales or deletes a workload. It adds no reference, so it depends on no other record."""
    if not record.deleted_at_ms:
        require_confined(view, existing.record, record)
    key = keys.workload(record.namespace, record.name)
    return Change(
        puts=(PutRecord(key, record),), preconditions=(Precondition(key, existing.mod_revision),), reason=reason
    )
