"""Find what happened together with a slowdown: a busy neighbor, a backup, the first copy of a standby or a release."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from cloudless.core.model import (
    BackupOperation,
    BackupRepository,
    Bottleneck,
    Coincidence,
    CoincidenceKind,
    Verdict,
    VolumeRecord,
    VolumeStandby,
    WorkloadRecord,
)
from cloudless.core.monitoring.problems.slow_routes.readings import Readings
from cloudless.core.monitoring.problems.slow_routes.slow_period import SlowPeriod
from cloudless.core.monitoring.problems.workloads.recent_releases import RECENT_MS
from cloudless.core.monitoring.usage_history.series import CPU, MEMORY, MINUTE_MS, NODE
from cloudless.core.monitoring.usage_history.shortages import DISK_BYTES
from cloudless.core.state.cluster_view import View, find_record, list_records
from cloudless.core.state.releases import find_project, is_compose_service

_SHARED_RESOURCES: dict[str, tuple[str, float]] = {
    Verdict.HOST_CPU: (CPU, 200),
    Verdict.HOST_MEMORY: (MEMORY, 100 * 2**20),
    Verdict.DISK: (DISK_BYTES, 1e6),
}
"""The series that shows who uses a resource of the host, and the least usage that is worth naming."""
HOST_SHARE_MIN = 0.25
"""A neighbor that accounts for less of the host's usage, or of its rise, does not explain it."""
BUSY_NEIGHBOR_MILLICORES = 600
"""A neighbor that uses this much is named even if the route's own services or the host's other processes use more."""


def list_coincidences(
    view: View, record: WorkloadRecord, bottleneck: Bottleneck, readings: Readings, own_services: Collection[str]
) -> tuple[Coincidence, ...]:
    """Return at most one of each kind. `own_services` serve the route, so they are no neighbors."""
    node_id = bottleneck.node_id if bottleneck.verdict in _SHARED_RESOURCES else ""
    names = {
        CoincidenceKind.NEIGHBOR: _find_neighbor(readings, bottleneck, (bottleneck.service, *own_services)),
        CoincidenceKind.BACKUP: next(_list_backups(view, record.namespace, node_id, readings.period), ""),
        CoincidenceKind.FIRST_COPY: next(_list_first_copies(view, record.namespace, node_id), ""),
        CoincidenceKind.RELEASE: _find_release(view, record, readings.period.since_ms),
    }
    return tuple(Coincidence(kind=kind.value, name=name) for kind, name in names.items() if name)


def _find_neighbor(readings: Readings, bottleneck: Bottleneck, own_services: Collection[str]) -> str:
    consumer = find_top_consumer(readings, bottleneck)
    if consumer and consumer not in own_services:
        return consumer
    if bottleneck.verdict != Verdict.HOST_CPU:
        return ""
    neighbors = (owner for owner in readings.list_owners(bottleneck.node_id) if owner not in own_services)
    usages = {owner: readings.read(bottleneck.node_id, owner, CPU).value for owner in neighbors}
    busy = (owner for owner, usage in usages.items() if usage >= BUSY_NEIGHBOR_MILLICORES)
    return max(busy, key=usages.__getitem__, default="")


def find_top_consumer(readings: Readings, bottleneck: Bottleneck) -> str:
    """Return the workload whose use of the host's short resource has risen most, or else is the highest, or ""."""
    if bottleneck.verdict not in _SHARED_RESOURCES:
        return ""
    metric, usage_min = _SHARED_RESOURCES[bottleneck.verdict]
    usages = {
        owner: readings.read(bottleneck.node_id, owner, metric) for owner in readings.list_owners(bottleneck.node_id)
    }
    host = readings.read(bottleneck.node_id, NODE, metric)
    rise_min = max(usage_min, HOST_SHARE_MIN * host.rise)
    if risen := {owner: usage.rise for owner, usage in usages.items() if usage.has_risen(rise_min)}:
        return max(risen, key=risen.__getitem__)
    if not host.is_known:  # Without the host's total, steady usage may be a negligible part of it.
        usages = {owner: usage for owner, usage in usages.items() if not usage.is_steady(rise_min)}
    level_min = max(usage_min, HOST_SHARE_MIN * host.value)
    levels = {owner: usage.value for owner, usage in usages.items() if usage.value >= level_min}
    return max(levels, key=levels.__getitem__, default="")


def _list_backups(view: View, namespace: str, node_id: str, period: SlowPeriod) -> Iterator[str]:
    """Search the node if a resource of its host is short. Otherwise, only the project's own backups can interfere."""
    for repository in list_records(view, BackupRepository):
        if node_id:
            operations = [other for other in (repository.backup, repository.verification) if other.node_id == node_id]
        else:
            operations = [repository.backup] if repository.namespace == namespace else []
        if any(_ran_during(operation, period) for operation in operations):
            yield f"{repository.namespace}/{repository.volume}"


def _ran_during(operation: BackupOperation, period: SlowPeriod) -> bool:
    is_running = operation.attempt is not None and 0 < operation.attempt.started_at_ms < period.end_ms
    return is_running or period.start_ms <= operation.finished_at_ms <= period.end_ms + MINUTE_MS


def _list_first_copies(view: View, namespace: str, node_id: str) -> Iterator[str]:
    for standby in list_records(view, VolumeStandby):
        volume = find_record(view, VolumeRecord, standby.namespace, standby.name)
        if volume is None or volume.protection is None:
            continue
        is_copying = standby.node_id and not standby.snapshot_id and not standby.error
        is_near = node_id in (volume.node_id, standby.node_id) if node_id else standby.namespace == namespace
        if is_copying and is_near:
            yield f"{standby.namespace}/{standby.name}"


def _find_release(view: View, record: WorkloadRecord, since_ms: int) -> str:
    """`since_ms` is the start of a minute, which may contain the release. A first release has changed nothing."""
    project = find_project(view, record.namespace) if is_compose_service(record) and since_ms else None
    for release in reversed(project.releases[1:] if project else ()):
        if release.changes and -MINUTE_MS < since_ms - release.created_at_ms <= RECENT_MS:
            return str(release.number)
    return ""
