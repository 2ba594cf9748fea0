"""Detect changes to a project that the cluster state in a backup target does not contain yet."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core.artifacts.artifact_catalog import list_artifacts
from cloudless.core.backups.volumes.catalog import list_repositories
from cloudless.core.keys import Kind
from cloudless.core.model import NamespaceRecord, StateBackupStatus
from cloudless.core.state.cluster_view import View, list_records
from cloudless.core.volumes.inherited_protection import list_project_workloads, map_protected_namespaces

QUIET_PERIOD_MS = 60_000
"""How long a project must be unchanged before its state is stored, so that one deployment causes one upload."""
DEFERRAL_MS = 300_000
"""Limits how long the first backups of a project cannot be recovered if `cloudless protect` is slow or interrupted."""


def defer_state(view: View, record: NamespaceRecord, now_ms: int) -> NamespaceRecord:
    """Defer the upload only if no stored state has backups of the project, so that none can become outdated."""
    if record.state_deferred_until_ms or any(other.snapshots for other in list_repositories(view, record.name)):
        return record
    return replace(record, state_deferred_until_ms=now_ms + DEFERRAL_MS)


def list_deferred_namespaces(view: View, now_ms: int) -> list[str]:
    records = list_records(view, NamespaceRecord)
    return [record.name for record in records if 0 < record.state_deferred_until_ms - now_ms <= DEFERRAL_MS]


def find_last_change_ms(view: View, namespace: str) -> int:
    return max(_list_change_times_ms(view, namespace), default=0)


def has_due_project(view: View, status: StateBackupStatus, now_ms: int) -> bool:
    """Return whether a protected project needs a new state. Only `cloudless protect` ends the backoff of a failure."""
    for name, record in map_protected_namespaces(view).items():
        if (status.attempted_at_ms if status.failures else status.saved_at_ms) < record.protected_at_ms <= now_ms:
            return True
        if not status.failures and status.saved_at_ms < find_last_change_ms(view, name) <= now_ms - QUIET_PERIOD_MS:
            return True
    return False


def _list_change_times_ms(view: View, namespace: str) -> Iterator[int]:
    if (settings := map_protected_namespaces(view).get(namespace)) is not None:
        yield settings.protected_at_ms
    yield from (max(record.created_at_ms, record.updated_at_ms) for record in list_project_workloads(view, namespace))
    for artifact in list_artifacts(view, namespace):
        yield from (version.pushed_at_ms for version in artifact.record.versions)
    for kind in (Kind.SECRET, Kind.CONFIG):
        for record in (entry.record for entry in view.entries_of(kind.declaration.record_class).values()):
            if record.namespace == namespace:
                yield from (version.created_at_ms for version in record.versions)
