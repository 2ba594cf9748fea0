"""Persist the Raft log positions and the addresses of the etcd members. The file is stored outside etcd's directory.

    reached     a position that the local log is known to contain; a shorter log is outdated
    peer_url    the peer URL under which the local member is registered in the cluster
    heard       the log positions of the other members, which are reported to them when they return
    doubt       the reason why the data must not be started again, or "" if there is no known reason
    addresses   the API addresses of the other live coordinators; `coordinator_address_cache` also lists those that
                are down
    members     the member list, which lets members recognize each other after all addresses have changed

Unlike the marker, this file may be missing or corrupt, in which case it is treated as empty.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import Marker
from cloudless.adapters.etcd_process.wal import last_index
from cloudless.adapters.host.durable_files import write_durably
from cloudless.core.cluster.membership.address_change import MemberAddress
from cloudless.core.cluster.membership.stale_member_detection import MemberProgress, find_outdated

_FORMAT = 1


@dataclass(frozen=True, slots=True)
class LogProgress:
    """The last known log positions and addresses of the local etcd member and its peers, keyed by node ID."""

    reached: MemberProgress | None = None
    peer_url: str = ""
    heard: Mapping[str, MemberProgress] = field(default_factory=dict)
    addresses: Mapping[str, str] = field(default_factory=dict)
    doubt: str = ""
    members: Mapping[str, MemberAddress] = field(default_factory=dict)

    @classmethod
    def read(cls, path: Path) -> LogProgress:
        """Load the Raft log positions from `path`. Return an empty record if the file is missing or invalid."""
        try:
            document = json.loads(path.read_text(encoding="utf-8"))
            if document["format"] != _FORMAT:
                return cls()
            reached = document["reached"]
            return cls(
                reached=_parse_position(reached) if reached else None,
                peer_url=str(document["peer_url"]),
                heard={str(id): _parse_position(position) for id, position in document["heard"].items()},
                addresses={str(id): str(address) for id, address in document["addresses"].items()},
                doubt=str(document.get("doubt", "")),
                members={str(id): MemberAddress(**member) for id, member in document.get("members", {}).items()},
            )
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            return cls()

    def write(self, path: Path) -> None:
        """Write the Raft log positions to `path` and sync the file to disk. Raises OSError."""
        write_durably(path, json.dumps({"format": _FORMAT, **asdict(self)}, indent=1))


def detect_truncated_log(datadir: DataDir) -> str:
    """Detect whether etcd's write-ahead log has lost entries. The end of the log is compared with the position that is
    recorded in `progress.json`.

    Return a description of the missing entries, or "" if no entries are known to be missing.
    """
    recorded = LogProgress.read(datadir.progress).reached
    witnesses = [] if recorded is None else [("this node itself", recorded)]
    return find_outdated(Marker.read(datadir.marker).member_id, last_index(datadir.etcd_dir), witnesses)


def _parse_position(document: dict[str, object]) -> MemberProgress:
    return MemberProgress(str(document["member_id"]), int(str(document["raft_index"])))
