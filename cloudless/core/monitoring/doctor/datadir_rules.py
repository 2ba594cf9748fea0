"""Diagnostic rules for the ownership and integrity of a coordinator's data directory.

The directory is inspected directly, so the coordinator does not have to be running.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.monitoring.doctor.facts import DataDirFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.monitoring.doctor.storage_rules import check_disk
from cloudless.core.unit_formatting import size
from cloudless.core.versions import parse_version

GROUP_AND_OTHER_BITS = 0o077
FATAL_LOG_PHRASES = ("panic", "crc mismatch", "no space left", "fatal", "corrupt", "conflict with committed entry")


def check_datadir(data: DataDirFacts) -> Iterator[Finding]:
    """Yield all findings for a data directory."""
    if not data.exists:
        yield create_finding("datadir-missing", data.node_id, path=data.path)
        return
    if data.error:
        yield create_finding("datadir-unreadable", data.node_id, path=data.path, reason=data.error)
    yield from _check_identity(data)
    yield from _check_integrity(data)
    yield from _check_permissions(data)
    yield from _check_processes(data)
    for path, count_bytes in data.asides:
        yield create_finding("put-aside", data.node_id, path=path, size=size(count_bytes))
    if data.strays:
        yield create_finding("strays", data.node_id, path=data.path, names=", ".join(data.strays[:8]))
    yield from check_disk(data.node_id or data.path, data.disk)


def _check_identity(data: DataDirFacts) -> Iterator[Finding]:
    if data.marker_error:
        yield create_finding("marker-unreadable", data.node_id, path=data.path, reason=data.marker_error)
    elif data.state == "foreign":
        yield create_finding(
            "data-foreign",
            data.node_id,
            f"the directory contains an etcd write-ahead log (size {size(max(0, data.wal_bytes))})",
            path=data.path,
        )
    elif data.expected_id and data.node_id and data.expected_id != data.node_id:
        yield create_finding(
            "data-of-another",
            data.node_id,
            f"member {data.member_id} of cluster {data.cluster_id}",
            path=data.path,
            expected=data.expected_id,
        )


def _check_integrity(data: DataDirFacts) -> Iterator[Finding]:
    name = data.node_id or "this node"
    if data.removed:
        yield create_finding("member-removed", name, data.log_last_words)
    if data.state == "lost":
        yield create_finding("data-lost", name, f"member {data.member_id} of cluster {data.cluster_id}")
    elif data.doubt:
        yield create_finding("data-doubted", name, reason=data.doubt)
    elif data.shortfall:
        yield create_finding("data-outdated", name, reason=data.shortfall)
    if (
        data.log_last_words
        and not data.removed
        and any(word in data.log_last_words.lower() for word in FATAL_LOG_PHRASES)
    ):
        yield create_finding("etcd-said", name, path=data.path, words=data.log_last_words)
    installed, writer = parse_version(data.etcd_version), parse_version(data.last_etcd_version)
    if installed and writer and installed[:2] < writer[:2]:
        yield create_finding(
            "etcd-older-than-data", name, version=data.etcd_version, writer=data.last_etcd_version, path=data.path
        )


def _check_permissions(data: DataDirFacts) -> Iterator[Finding]:
    if data.mode & GROUP_AND_OTHER_BITS:
        yield create_finding("permissions", data.node_id, path=data.path, mode=f"{data.mode:04o}", wanted="700")
    for entry in data.loose:
        path, _, mode = entry.rpartition(" ")
        yield create_finding("permissions", data.node_id, path=path, mode=mode, wanted="go=")
    if data.owned_by:
        yield create_finding("wrong-owner", data.node_id, path=data.path, owner=data.owned_by)


def _check_processes(data: DataDirFacts) -> Iterator[Finding]:
    if data.owner:
        yield create_finding("in-use", data.node_id, path=data.path, owner=data.owner)
    elif data.orphan_pid:
        yield create_finding("orphaned-etcd", data.node_id, path=data.path, pid=data.orphan_pid)
