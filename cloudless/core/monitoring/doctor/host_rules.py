"""Diagnostic rules that check whether a host is suitable for running a coordinator or an agent."""

from __future__ import annotations

from collections.abc import Iterator, Set

from cloudless.core.monitoring.doctor.facts import ClusterFacts, HostFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.monitoring.doctor.storage_rules import check_disk
from cloudless.core.unit_formatting import size
from cloudless.core.versions import find_version_conflict, parse_version

MEMORY_REQUIRED_BYTES = {"coordinator": 384 << 20, "agent": 96 << 20, "": 0}
OPEN_FILES_MIN = 4_096
SWAP_USED_MAX_BYTES = 512 << 20
THIS_HOST = "this host"
_ETCD_VERSION_FINDINGS = {"refused": "etcd-refused", "degraded": "etcd-degraded", "warn": "etcd-old"}


def check_host(host: HostFacts) -> Iterator[Finding]:
    """Check whether this host is suitable for its role as a coordinator or an agent, and yield the findings."""
    for problem in host.settings_problems:
        yield create_finding("settings-refused", THIS_HOST, problem=problem)
    for port in host.ports:
        if port.taken_by:
            yield create_finding(
                "port-taken", THIS_HOST, address=port.address, purpose=port.purpose, owner=port.taken_by
            )
    if host.identity_fault:
        yield create_finding("no-identity", THIS_HOST, role=host.role, problem=host.identity_fault)
    for name in host.names_unresolved:
        yield create_finding("name-unresolved", THIS_HOST, name=name)
    for name in host.advertises_loopback:
        yield create_finding("advertises-loopback", THIS_HOST, name=name)
    for pid, path in host.orphans:
        yield create_finding("orphaned-etcd", THIS_HOST, pid=pid, path=path)
    yield from _check_local_members(host)
    yield from _check_etcd_binary(host)
    yield from _check_memory(host)
    if 0 < host.open_files_max < OPEN_FILES_MIN:
        yield create_finding("open-files", THIS_HOST, limit=host.open_files_max)
    if host.clock_synchronised is False:
        yield create_finding("clock-unsynchronised", THIS_HOST, name=host.hostname or THIS_HOST)
    if host.disk:
        yield from check_disk(THIS_HOST, host.disk)


def check_new_node(host: HostFacts, cluster: ClusterFacts) -> Iterator[Finding]:
    """Check whether a host can join the cluster as a new coordinator or agent, and yield a finding for each problem."""
    if not cluster.answering and not host.founds:
        variable = "CLOUDLESS_COORDINATOR_ADDR" if host.role == "agent" else "CLOUDLESS_RAFT_JOIN_ADDR"
        yield create_finding(
            "nobody-to-join",
            THIS_HOST,
            *(f"{coordinator.address}: {coordinator.error}" for coordinator in cluster.coordinators),
            role=host.role,
            variable=variable,
        )
    if host.role == "coordinator" and any(coordinator.id == host.node_id for coordinator in cluster.answering):
        yield create_finding(
            "id-taken",
            host.node_id,
            *(coordinator.address for coordinator in cluster.answering if coordinator.id == host.node_id),
        )
    running = {coordinator.version for coordinator in cluster.answering if coordinator.version}
    stores = {coordinator.etcd_version for coordinator in cluster.answering if coordinator.etcd_version}
    newer = host.role == "agent" and any(_parse_minor(host.version) > _parse_minor(other) > (0, 0) for other in running)
    if newer or (host.role == "coordinator" and find_version_conflict(host.version, cluster.feature_level)):
        yield _report_version_mismatch("cloudless", host.version, running)
    if any(_exceeds_version_skew(host.etcd_version, other) for other in stores):
        yield _report_version_mismatch("etcd", host.etcd_version, stores)


def _report_version_mismatch(program: str, local_version: str, cluster_versions: Set[str]) -> Finding:
    return create_finding(
        "version-apart", THIS_HOST, what=program, version=local_version, others=", ".join(sorted(cluster_versions))
    )


def _parse_minor(version: str) -> tuple[int, int]:
    """Return (major, minor) for a version string, or (0, 0) if it cannot be parsed."""
    parsed = parse_version(version)
    return parsed[:2] if parsed else (0, 0)


def _exceeds_version_skew(version: str, other: str) -> bool:
    """Return whether two etcd versions are more than one minor version apart.

    Returns False if either version cannot be parsed.
    """
    first, second = parse_version(version), parse_version(other)
    return bool(first and second and (first[0] != second[0] or abs(first[1] - second[1]) > 1))


def _check_local_members(host: HostFacts) -> Iterator[Finding]:
    """Check the status of the etcd members on this host. The members are queried directly, because their coordinators
    may be down.
    """
    for path, store in host.stores:
        for alarm in store.alarms:
            if alarm.startswith("NOSPACE"):
                evidence = (
                    f"the etcd member with data directory {path} raised the {alarm} alarm (database size "
                    f"{size(store.size_bytes)})"
                )
                yield create_finding("nospace", "", evidence)
        if not store.leader_id:
            yield create_finding(
                "local-no-leader", THIS_HOST, f"raft term {store.raft_term}, member {store.member_id:x}", path=path
            )


def _check_etcd_binary(host: HostFacts) -> Iterator[Finding]:
    if host.etcd_missing:
        yield create_finding("no-etcd", THIS_HOST, reason=host.etcd_missing)
    elif host.etcd_verdict in _ETCD_VERSION_FINDINGS:
        yield create_finding(
            _ETCD_VERSION_FINDINGS[host.etcd_verdict],
            THIS_HOST,
            host.etcd_path,
            version=host.etcd_version,
            reason=host.etcd_reason,
        )


def _check_memory(host: HostFacts) -> Iterator[Finding]:
    required, role = MEMORY_REQUIRED_BYTES[host.role], host.role
    if required and 0 <= host.memory_free_bytes < required:
        yield create_finding(
            "memory-low", THIS_HOST, free=size(host.memory_free_bytes), role=role, wanted=size(required)
        )
    if required and 0 < host.memory_limit_bytes < required:
        yield create_finding(
            "memory-limit", THIS_HOST, limit=size(host.memory_limit_bytes), role=role, wanted=size(required)
        )
    if host.memory_unlimited:
        yield create_finding("memory-unlimited", THIS_HOST, reason=host.memory_unlimited)
    if host.swap_used_bytes > SWAP_USED_MAX_BYTES:
        yield create_finding("swapping", THIS_HOST, used=size(host.swap_used_bytes))
