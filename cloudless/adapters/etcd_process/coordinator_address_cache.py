"""Maintain a cache file that lists the addresses of all coordinators. The file is stored in the data directory.

    cluster_id     the hexadecimal etcd cluster ID of the cluster that reported the addresses
    coordinators   the ID, API address and last confirmation time of each coordinator that has not been removed

These addresses are the fallback when no seed is reachable (see `core.cluster.seeds.address_cache`). Like
`progress.json`, the file may be missing or corrupt, in which case it is treated as empty.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from cloudless.adapters.host.durable_files import write_durably
from cloudless.core.cluster.seeds.address_cache import KnownCoordinator

_FORMAT = 1


@dataclass(frozen=True, slots=True)
class CoordinatorCache:
    """The cached list of the cluster's coordinators, including the local coordinator."""

    cluster_id: str = ""
    coordinators: tuple[KnownCoordinator, ...] = ()

    @classmethod
    def read(cls, path: Path) -> CoordinatorCache:
        """Load the coordinator list from `path`. Return an empty list of coordinators if the file is missing or
        invalid.
        """
        try:
            document = json.loads(path.read_text(encoding="utf-8"))
            if document["format"] != _FORMAT:
                return cls()
            return cls(
                cluster_id=str(document["cluster_id"]),
                coordinators=tuple(
                    KnownCoordinator(
                        str(coordinator["id"]), str(coordinator["address"]), int(coordinator["confirmed_ms"])
                    )
                    for coordinator in document["coordinators"]
                ),
            )
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            return cls()

    def write(self, path: Path) -> None:
        """Write the coordinator list to `path` and sync it to disk. Raises OSError."""
        write_durably(path, json.dumps({"format": _FORMAT, **asdict(self)}, indent=1))

    def addresses(self, excluded_id: str) -> list[str]:
        """Return the cached coordinator addresses, excluding the coordinator with the given ID."""
        return [coordinator.address for coordinator in self.coordinators if coordinator.id != excluded_id]
