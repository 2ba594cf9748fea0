"""Create the debug bundle, a size-limited archive of diagnostic data with all secrets redacted.

Every entry passes through `redact` when it is added, and there is no other way to add an entry. Only the end of each
log is included. If some data cannot be collected, the bundle contains an entry with the error instead.
"""

from __future__ import annotations

import dataclasses
import io
import json
import platform
import tarfile
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cloudless import __version__
from cloudless.cli.doctor.coordinator_facts import map_concurrently
from cloudless.cli.doctor.fact_collection import CollectedFacts
from cloudless.cli.doctor.http_client import fetch_text
from cloudless.cli.doctor.output import findings_to_dict
from cloudless.cli.output.serialization import to_plain
from cloudless.client.transport.rpc_catalog import (
    GET_DIGEST,
    GET_STATUS,
    INSPECT_COORDINATOR,
    LIST_EVENTS,
    LIST_MEMBERS,
    LIST_NODES,
    Method,
)
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.doctor import CoordinatorFacts, diagnose
from cloudless.core.redaction import redact, redact_mapping
from cloudless.errors import CloudlessError
from cloudless.ports import Credentials
from cloudless.rpc.v1.cluster_pb2 import GetDigestRequest, GetStatusRequest, ListMembersRequest
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions
from cloudless.rpc.v1.event_pb2 import ListEventsRequest
from cloudless.rpc.v1.maintenance_pb2 import InspectCoordinatorRequest
from cloudless.rpc.v1.node_pb2 import ListNodesRequest

ENTRY_BYTES_MAX = 512 << 10
BUNDLE_BYTES_MAX = 16 << 20
LOG_BYTES = 256 << 10
QUERY_TIMEOUT_S = 3.0
_TRUNCATION_NOTICE = "[truncated: the beginning is missing]\n"
_DATADIR_TEXTS = ("member.json", "progress.json", "lock", "etcd.pid")
_DATADIR_LOGS = ("etcd.log", "etcd.log.1")


@dataclass(slots=True)
class Bundle:
    """The contents of a debug bundle, keyed by file name. Entries are redacted and truncated when they are added."""

    entries: dict[str, bytes] = field(default_factory=dict)
    omitted: list[str] = field(default_factory=list)

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.entries.values()))

    def put(self, name: str, text: str) -> None:
        """Add a file to the debug bundle, with its secrets redacted.

        If the entry is too long, only its end is kept. If the bundle is full, only the entry's name is recorded.
        """
        content = redact(text).encode(errors="replace")
        if len(content) > ENTRY_BYTES_MAX:
            content = _TRUNCATION_NOTICE.encode() + content[-ENTRY_BYTES_MAX:]
        if self.size_bytes + len(content) > BUNDLE_BYTES_MAX:
            self.omitted.append(name)
        else:
            self.entries[name] = content

    def put_json(self, name: str, value: Any) -> None:
        self.put(name, json.dumps(value, indent=1, ensure_ascii=False, default=str) + "\n")

    def write(self, path: Path) -> None:
        """Write the debug bundle to an archive file that only its owner can read. Raises OSError."""
        now_s = int(time.time())
        with open(path, "xb", opener=_open_private) as file, tarfile.open(fileobj=file, mode="w:gz") as archive:
            for name, content in self.entries.items():
                entry = tarfile.TarInfo(f"{path.name.removesuffix('.tar.gz')}/{name}")
                entry.size = len(content)
                entry.mtime = now_s
                entry.mode = 0o600
                archive.addfile(entry, io.BytesIO(content))


def _open_private(path: str, flags: int) -> int:
    import os

    return os.open(path, flags, 0o600)


def collect_bundle(
    examined: CollectedFacts,
    environ: Mapping[str, str],
    data_dir: Path | None,
    timeout_s: float,
    credentials: Credentials | None = None,
) -> Bundle:
    """Collect the diagnostic files for a debug bundle. It contains the data from `cluster doctor` and the results of
    additional coordinator queries.
    """
    bundle = Bundle()
    facts, query_timeout_s = examined.facts, min(QUERY_TIMEOUT_S, timeout_s)
    bundle.put_json("doctor.json", findings_to_dict(diagnose(facts), examined.looked_at))
    bundle.put_json("facts.json", dataclasses.asdict(facts))
    bundle.put_json("versions.json", _versions())
    settings = {name: value for name, value in environ.items() if name.startswith("CLOUDLESS_")}
    bundle.put_json("environment.json", redact_mapping(settings))
    if facts.cluster:
        answering = facts.cluster.answering
        responses = map_concurrently(
            lambda coordinator: list(_query_coordinator(coordinator, query_timeout_s, credentials)), answering
        )
        for coordinator, entries in responses.items():
            for name, text in entries:
                bundle.put(f"coordinators/{coordinator.id or coordinator.address}/{name}", text)
    if data_dir:
        for name, text in _read_datadir(data_dir):
            bundle.put(f"data-dir/{name}", text)
    bundle.put("README.txt", describe_bundle(bundle))
    return bundle


def describe_bundle(bundle: Bundle) -> str:
    """Return a table that lists the size and name of each entry in the bundle."""
    lines = [f"{len(content):>9}  {name}" for name, content in sorted(bundle.entries.items())]
    lines += [f"{'omitted':>9}  {name}" for name in bundle.omitted]
    return "Tokens, keys, PEM blocks and secret settings are redacted in all files.\n    bytes  file\n" + "\n".join(
        lines
    )


def _versions() -> dict[str, str]:
    import grpc

    return {
        "cloudless": __version__,
        "python": platform.python_version(),
        "platform": platform.platform(),
        "grpc": grpc.__version__,
        "at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
    }


def _query_coordinator(
    coordinator: CoordinatorFacts, timeout_s: float, credentials: Credentials | None
) -> Iterator[tuple[str, str]]:
    """Fetch diagnostic data from a coordinator. Yield a file name and the file content for each response. A failed call
    yields its error.
    """
    stale = ReadOptions(consistency=CONSISTENCY_STALE)
    calls: tuple[tuple[str, Method[Any, Any], Any], ...] = (
        ("inspect", INSPECT_COORDINATOR, InspectCoordinatorRequest()),
        ("status", GET_STATUS, GetStatusRequest()),
        ("members", LIST_MEMBERS, ListMembersRequest()),
        ("digest", GET_DIGEST, GetDigestRequest()),
        ("nodes", LIST_NODES, ListNodesRequest(read=stale)),
        ("events", LIST_EVENTS, ListEventsRequest(read=stale, limit=500)),
    )
    metrics_address = ""
    with Client((coordinator.address,), timeout_s, credentials) as client:
        for name, method, request in calls:
            try:
                response = client.call(method, request)
            except CloudlessError as error:
                yield f"{name}.error", f"{type(error).__name__}: {error}\n"
                continue
            if name == "status":
                records = (status.record for status in response.coordinators if status.record.id == coordinator.id)
                metrics_address = next((record.metrics_address for record in records), "")
            yield f"{name}.json", json.dumps(to_plain(response), indent=1, ensure_ascii=False) + "\n"
    if metrics_address:
        yield _read_or_error(
            "metrics",
            ".txt",
            lambda: fetch_text(metrics_address, "/metrics", timeout_s, ENTRY_BYTES_MAX, credentials),
        )


def _read_or_error(name: str, suffix: str, read: Callable[[], str]) -> tuple[str, str]:
    try:
        return name + suffix, read()
    except (OSError, ValueError) as error:
        return f"{name}.error", f"{error}\n"


def _read_datadir(path: Path) -> Iterator[tuple[str, str]]:
    """Yield the debug bundle entries for a data directory. They are the small metadata files, the last lines of the
    logs, and a file listing.

    Keys and the etcd database are never included.
    """
    for name in _DATADIR_TEXTS:
        if (path / name).is_file():
            yield _read_or_error(name, "", lambda name=name: (path / name).read_text(errors="replace"))  # type: ignore[misc]
    for name in _DATADIR_LOGS:
        if (path / name).is_file():
            yield _read_or_error(name, "", lambda name=name: _tail(path / name))  # type: ignore[misc]
    yield _read_or_error("listing", ".txt", lambda: "\n".join(_list_files(path)) + "\n")


def _tail(path: Path) -> str:
    with path.open("rb") as file:
        size_bytes = file.seek(0, 2)
        file.seek(max(0, size_bytes - LOG_BYTES))
        return (_TRUNCATION_NOTICE if size_bytes > LOG_BYTES else "") + file.read().decode(errors="replace")


def _list_files(path: Path) -> Iterator[str]:
    for entry in sorted(path.rglob("*"))[:2_000]:
        stat = entry.lstat()
        yield f"{stat.st_mode:06o} {stat.st_uid:>6} {stat.st_size:>12} {entry.relative_to(path)}"
