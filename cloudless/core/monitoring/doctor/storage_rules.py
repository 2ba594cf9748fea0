"""Diagnostic rules for the etcd storage quota and for free disk space.

An etcd database has two sizes: the file size, which counts against the quota, and the size of the data in use. Only
defragmentation shrinks the file. Compaction and deletion reduce the data in use.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.monitoring.doctor.facts import ClusterFacts, CoordinatorFacts, DiskFacts, StoreFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.monitoring.problems.coordinator_checks import (
    FORECAST_MAX_H,
    INODES_LOW,
    NEAR_QUOTA,
    classify_free_space,
)
from cloudless.core.unit_formatting import duration, size

FRAGMENTED = 0.5
FRAGMENTED_MIN_BYTES = 64 << 20
FSYNC_SLOW_MS = 25.0
FSYNC_STALL_MS = 250.0
"""The fsync thresholds are half of the heartbeat interval and half of the election timeout of the default profile.

A higher median delays every heartbeat, and a higher p99 occasionally causes a leader election. A single 60 ms write on
a busy disk exceeds neither threshold.
"""


def check_store_space(cluster: ClusterFacts) -> Iterator[Finding]:
    alarms = sorted(
        {alarm for coordinator in cluster.answering if coordinator.store for alarm in coordinator.store.alarms}
    )
    for kind, code in (("NOSPACE", "nospace"), ("CORRUPT", "corrupt")):
        raised = [alarm for alarm in alarms if alarm.startswith(kind)]
        if raised:
            yield create_finding(code, "", *raised, *_describe_sizes(cluster))
    refusing = [coordinator for coordinator in cluster.answering if coordinator.refuses_writes and coordinator.store]
    if refusing and not any(alarm.startswith("NOSPACE") for alarm in alarms):
        fullest = max(
            (coordinator.store for coordinator in refusing if coordinator.store), key=lambda store: store.in_use_bytes
        )
        yield create_finding(
            "writes-refused",
            "",
            *(f"{coordinator.id}: {coordinator.refuses_writes}" for coordinator in refusing),
            used=size(fullest.in_use_bytes),
            quota=size(fullest.quota_bytes),
        )
    for coordinator in cluster.answering:
        if coordinator.store and not refusing and not alarms:
            yield from _check_member_space(coordinator.id, coordinator.store)
    yield from _check_quota_forecast(cluster)


def _describe_sizes(cluster: ClusterFacts) -> Iterator[str]:
    for coordinator in cluster.answering:
        if coordinator.store:
            quota = size(coordinator.store.quota_bytes) if coordinator.store.quota_bytes else "unknown"
            yield (
                f"etcd database of coordinator {coordinator.id}: size {size(coordinator.store.size_bytes)} "
                f"({size(coordinator.store.in_use_bytes)} in use), quota {quota}"
            )


def _check_member_space(subject: str, store: StoreFacts) -> Iterator[Finding]:
    usage_ratio = store.size_bytes / store.quota_bytes if store.quota_bytes else 0.0
    evidence = (
        f"etcd database: size {size(store.size_bytes)} ({size(store.in_use_bytes)} in use), quota "
        f"{size(store.quota_bytes)}"
    )
    if usage_ratio >= NEAR_QUOTA:
        yield create_finding("near-quota", subject, evidence, percent=round(100 * usage_ratio))
    if store.size_bytes >= FRAGMENTED_MIN_BYTES and store.in_use_bytes < FRAGMENTED * store.size_bytes:
        yield create_finding(
            "fragmented", subject, evidence, size=size(store.size_bytes), used=size(store.in_use_bytes)
        )


def _check_quota_forecast(cluster: ClusterFacts) -> Iterator[Finding]:
    growing = [
        coordinator
        for coordinator in cluster.answering
        if 0 <= coordinator.quota_hours_left <= FORECAST_MAX_H and not coordinator.refuses_writes
    ]
    if growing:
        soonest = min(growing, key=lambda coordinator: coordinator.quota_hours_left)
        yield create_finding(
            "quota-forecast", "", *_describe_sizes(cluster), hours=duration(soonest.quota_hours_left * 3600)
        )


def check_disks(cluster: ClusterFacts) -> Iterator[Finding]:
    for coordinator in cluster.answering:
        if coordinator.disk:
            yield from check_disk(_display_name(coordinator), coordinator.disk)


def _display_name(coordinator: CoordinatorFacts) -> str:
    return coordinator.id or coordinator.address


def check_disk(subject: str, disk: DiskFacts) -> Iterator[Finding]:
    """Check the free space, free inodes and write latency of a disk."""
    if disk.writable is False:
        yield create_finding("read-only", subject, path=disk.path)
    if disk.total_bytes > 0 and (code := classify_free_space(disk.free_bytes, disk.total_bytes)):
        evidence = f"{100 * disk.free_bytes / disk.total_bytes:.1f} % free"
        sizes = {"free": size(disk.free_bytes), "total": size(disk.total_bytes)}
        yield create_finding(code, subject, evidence, path=disk.path or "that disk", **sizes)
    if disk.total_inodes > 0 and disk.free_inodes < INODES_LOW * disk.total_inodes:
        yield create_finding(
            "inodes-low", subject, free=disk.free_inodes, total=disk.total_inodes, path=disk.path or "that disk"
        )
    if disk.fsync_p50_ms > FSYNC_SLOW_MS or disk.fsync_p99_ms > FSYNC_STALL_MS:
        yield create_finding("slow-fsync", subject, p50=round(disk.fsync_p50_ms, 1), p99=round(disk.fsync_p99_ms, 1))
