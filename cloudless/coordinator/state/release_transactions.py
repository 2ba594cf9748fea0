"""Add a history update to the transaction that changes the services of a project.

The history must not make a large project undeployable. A release record that does not fit in the transaction is
therefore omitted. The release still appears in the history, but it cannot be restored.
"""

from __future__ import annotations

from collections.abc import Callable

from cloudless.coordinator.state.group_commit import CommitSettings, exceeds_limits
from cloudless.core import keys
from cloudless.core.compose.releases.history import HistoryUpdate
from cloudless.core.compose.releases.rollback import RollbackPlan
from cloudless.core.compose.releases.services import list_services
from cloudless.core.model import ReleaseKind
from cloudless.core.plan import Change, Precondition, PutRecord, merge_changes
from cloudless.core.state import View
from cloudless.core.workload_transactions import build_transaction, guard_updates
from cloudless.errors import TooLarge
from cloudless.rpc.codec import encode_record

RESERVED_BYTES = 64 * 1024
"""The space that is reserved for the request record."""
RESERVED_OPERATIONS = 2
_BYTES_PER_OPERATION = 200
BuildEvent = Callable[[str, str, str], PutRecord]
"""Builds an audit event from its kind, subject and message. The leader records its events separately instead."""


def add_history(
    build_event: BuildEvent | None, view: View, change: Change, update: HistoryUpdate
) -> tuple[Change, bool]:
    """Return the extended change, and whether it contains the record of the newest release."""
    namespace, newest = update.project.namespace, update.newest
    message = f"created release {newest.number}"
    if newest.kind is ReleaseKind.ROLLBACK:
        message += f", which restores release {newest.restored_number}"
    events = (build_event("ReleaseCreated", f"namespace/{namespace}", message),) if build_event else ()
    change = merge_changes(change, update.build_change(view), Change(puts=events))
    stored_numbers = []
    for release in update.added:
        extended = merge_changes(change, Change(puts=(PutRecord(keys.release(namespace, release.number), release),)))
        if fits(extended):
            change = extended
            stored_numbers.append(release.number)
    return change, newest.number in stored_numbers


def build_rollback(
    build_event: BuildEvent | None,
    view: View,
    namespace: str,
    plan: RollbackPlan,
    may_see: Callable[[str], bool],
    *extra: Change,
) -> Change:
    """Return the transaction of a rollback, including the `extra` changes. Raises Conflict, InvalidSpec or TooLarge."""
    message = f"rolled back to release {plan.target.number}"
    events = [
        build_event(
            "WorkloadDeleted" if update.record.deleted_at_ms else "WorkloadApplied",
            f"workload/{namespace}/{name}",
            message,
        )
        for name, update in plan.updates.items()
        if build_event
    ]
    updates = list(plan.updates.values())
    change = build_transaction(
        view, updates, guard_updates(view, updates, may_see), events, f"namespace {namespace}: {message}"
    )
    # The services that already match the release must still match it when the transaction is committed.
    unchanged = (
        Precondition(keys.workload(namespace, name), view.workloads[namespace, name].mod_revision)
        for name in list_services(view, namespace)
    )
    change = merge_changes(change, Change(preconditions=tuple(unchanged)), *plan.data_switches, *extra)
    if plan.history is not None:
        change = add_history(build_event, view, change, plan.history)[0]
    for promotion in plan.promotions:
        if fits(promoted := merge_changes(change, promotion)):
            change = promoted
    _require_rollback_fits(change, plan.target.number)
    return change


def fits(change: Change) -> bool:
    limits, writes = CommitSettings(), len(change.puts) + len(change.deletes) + len(change.touches)
    size_bytes = sum(len(encode_record(put.record)) for put in change.puts)
    size_bytes += _BYTES_PER_OPERATION * (writes + len(change.preconditions))
    operations = max(writes, len(change.preconditions)) + RESERVED_OPERATIONS
    return size_bytes + RESERVED_BYTES <= limits.batch_bytes_max and operations <= limits.batch_ops_max


def _require_rollback_fits(change: Change, number: int) -> None:
    """Raise TooLarge if the rollback to a release cannot be committed, so that its dry run fails too."""
    if exceeds_limits(change, CommitSettings()):
        raise TooLarge(
            f"cannot restore release {number}, because its changes do not fit in one transaction",
            hint="deploy the earlier Compose files with `cloudless compose up SERVICE`, a few services at a time",
        )
