"""Derive the problems that a coordinator can detect only on its own host or in its own process."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from cloudless.core.cluster.clock_comparison import CLOCK_FIX
from cloudless.core.cluster.seeds.host_address import AddressChange
from cloudless.core.identity.certificate_renewal import Validity, overdue_at_ms
from cloudless.core.model.node_condition import ADDRESS_CHANGED
from cloudless.core.monitoring.cluster_problem import ERROR, WARNING, ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem, join_names
from cloudless.core.text.quantities import format_size
from cloudless.core.unit_formatting import duration, size

NEAR_QUOTA = 0.7
FORECAST_MAX_H = 72.0
FORECAST_USAGE_MIN = 0.1
"""A series of deployments makes a nearly empty database grow quickly until the next compaction."""
DISK_FULL, DISK_FULL_BYTES = 0.03, 512 << 20
DISK_LOW, DISK_LOW_BYTES = 0.10, 5 << 30
INODES_LOW = 0.05
ETCD_RESTARTS_MIN = 3
ETCD_RESTARTS_WINDOW_S = 900.0
FAILURES_MIN = 3
_ERROR_LENGTH_MAX = 300


@dataclass(frozen=True, slots=True, kw_only=True)
class Measurements:
    """What a coordinator has measured about itself. A total of 0 means that the value is unknown.

    `etcd_restarts` covers `ETCD_RESTARTS_WINDOW_S`. `failures` maps the operations that keep failing to their errors.
    `agent_obstacle` is the reason why the agent on the same host cannot start, and `agent_fix` is the remedy.
    """

    coordinator_id: str
    free_bytes: int = 0
    total_bytes: int = 0
    free_inodes: int = 0
    total_inodes: int = 0
    etcd_used_bytes: int = 0
    etcd_quota_bytes: int = 0
    quota_hours_left: float | None = None
    etcd_restarts: int = 0
    etcd_last_exit: str = ""
    certificate: Validity | None = None
    clock_skew: str = ""
    address_change: AddressChange | None = None
    failures: Mapping[str, str] = field(default_factory=dict)
    agent_obstacle: str = ""
    agent_fix: str = ""


def check_coordinator(measured: Measurements, now_ms: int) -> Iterator[ClusterProblem]:
    yield from _check_disk(measured)
    yield from _check_quota(measured)
    yield from _check_processes(measured)
    yield from _check_time(measured, now_ms)
    if (change := measured.address_change) and change.needs_repair:
        name = measured.coordinator_id
        message = f"coordinator {name}: {change.message}"
        yield build_problem(ADDRESS_CHANGED, name, message, change.fix, coordinators=[name])
    if measured.agent_obstacle:
        yield build_problem("node-offline", measured.coordinator_id, measured.agent_obstacle, measured.agent_fix)


def classify_free_space(free_bytes: int, total_bytes: int) -> str:
    """Return "disk-full", "disk-low" or "". A percentage alone misleads for large disks, and bytes for small disks."""
    if free_bytes < min(DISK_FULL * total_bytes, DISK_FULL_BYTES):
        return "disk-full"
    return "disk-low" if free_bytes < min(DISK_LOW * total_bytes, DISK_LOW_BYTES) else ""


def _check_disk(measured: Measurements) -> Iterator[ClusterProblem]:
    name = measured.coordinator_id
    if shortage := classify_free_space(measured.free_bytes, measured.total_bytes):
        free, total = format_size(measured.free_bytes), format_size(measured.total_bytes)
        yield build_problem(
            "coordinator-disk-low",
            name,
            f"the disk of coordinator {name} has only {free} of {total} free",
            "Free up space on the disk that contains the coordinator's data directory. etcd stops on a full disk.",
            severity=ERROR if shortage == "disk-full" else WARNING,
            reason=shortage,
            coordinators=[name],
        )
    if measured.free_inodes < INODES_LOW * measured.total_inodes:
        yield build_problem(
            "coordinator-inodes-low",
            name,
            f"the disk of coordinator {name} has only {measured.free_inodes} of {measured.total_inodes} inodes free",
            "Delete files that you no longer need. `du --inodes -x` shows which directories have the most.",
            coordinators=[name],
        )


def _check_quota(measured: Measurements) -> Iterator[ClusterProblem]:
    usage = measured.etcd_used_bytes / measured.etcd_quota_bytes if measured.etcd_quota_bytes else 0.0
    hours_left = measured.quota_hours_left
    if usage >= NEAR_QUOTA:
        reason, outlook = "near-quota", "rejects writes at 90%"
    elif usage >= FORECAST_USAGE_MIN and hours_left is not None and hours_left <= FORECAST_MAX_H:
        reason, outlook = "quota-forecast", f"will reject writes in {duration(hours_left * 3600)} at this growth rate"
    else:
        return
    yield build_problem(
        "etcd-filling",
        "",
        f"etcd uses {usage:.0%} of its {size(measured.etcd_quota_bytes)} quota, and {outlook}",
        "Run `cloudless cluster maintenance run`. If that is not enough, find the source of the writes with "
        "`cloudless events`, or raise CLOUDLESS_ETCD_QUOTA_MB on all coordinators.",
        reason=reason,
        coordinators=[measured.coordinator_id],
    )


def _check_processes(measured: Measurements) -> Iterator[ClusterProblem]:
    name = measured.coordinator_id
    if measured.etcd_restarts >= ETCD_RESTARTS_MIN:
        yield build_problem(
            "etcd-restarting",
            name,
            f"the etcd process of coordinator {name} was restarted {measured.etcd_restarts} times in "
            f"{duration(ETCD_RESTARTS_WINDOW_S)} (last exit: {measured.etcd_last_exit})",
            "Read the last lines of etcd.log in the coordinator's data directory.",
            coordinators=[name],
        )
    if failing := sorted(measured.failures):
        yield build_problem(
            "controller-failing",
            "",  # The ID must stay the same when the next leader fails in the same way.
            f"coordinator {name} keeps failing to process {join_names(failing)}: "
            f"{measured.failures[failing[0]][:_ERROR_LENGTH_MAX]}",
            "Read the coordinator's log, and correct or delete the object that it names. Report the error with the "
            "archive that `cloudless cluster debug` creates.",
            coordinators=[name],
        )


def _check_time(measured: Measurements, now_ms: int) -> Iterator[ClusterProblem]:
    name, certificate = measured.coordinator_id, measured.certificate
    if measured.clock_skew:
        message = f"the clock of coordinator {name} is {measured.clock_skew} the other coordinators"
        yield build_problem("coordinator-clock-skew", name, message, CLOCK_FIX, coordinators=[name])
    if certificate is not None and now_ms >= overdue_at_ms(certificate):
        yield build_problem(
            "coordinator-certificate-expiring",
            name,
            f"coordinator {name} has not renewed its certificate, which "
            f"{describe_expiry(certificate.not_after_ms, now_ms)}",
            "Read the coordinator's log for the cause, and check its clock and that its data directory is writable.",
            since_ms=overdue_at_ms(certificate),
            coordinators=[name],
        )


def describe_expiry(not_after_ms: int, now_ms: int) -> str:
    return f"expires in {duration((not_after_ms - now_ms) / 1000)}" if now_ms < not_after_ms else "has expired"
