"""Detect changes to a project that the cluster state in a backup target does not contain yet."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.artifacts.artifact_catalog import list_artifacts
from cloudless.core.keys import Kind
from cloudless.core.model import StateBackupStatus
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.inherited_protection import list_project_workloads, map_protected_namespaces

QUIET_PERIOD_MS = 60_000
"""How long a project must be unchanged before its state is stored, so that one deployment causes one upload."""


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
