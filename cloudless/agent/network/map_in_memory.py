"""Keep the service map and the proxy's secrets in a file system in memory, before any part goes by them.

The kernel's rules, the name server and the proxy outlive an agent that crashes. So does this copy, and like them it
ends with the boot. So the next agent never takes them back to an older map, whether the disk lags or is full.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from cloudless.adapters.host.memory_files import make_way, remove_files
from cloudless.agent.state.sealed_files import SealedFiles
from cloudless.core.network.service_map import ProxySecrets
from cloudless.errors import BadCredentials
from cloudless.rpc.codec import to_message
from cloudless.rpc.v1 import service_map_pb2 as pb

FOLDER = "network"
_MAP = "map"
_SECRETS = "secrets"


class MapInMemory:
    """The copy in an agent's `memory_dir`. Its calls wait for no disk."""

    def __init__(self, memory_dir: Path) -> None:
        self._directory = memory_dir / FOLDER / "sealed"
        self._sealed = SealedFiles(self._directory)
        self._secrets: ProxySecrets | None = None

    def read(self) -> tuple[bytes, bytes] | None:
        """Return a KeptMap and ProxySecrets, encoded; None unless both are there."""
        with suppress(OSError, KeyError):
            if self._directory.exists():
                make_way(self._directory.parent)  # refuses what another user has put there
                found = self._sealed.read()
                return found[_MAP], found[_SECRETS]
        return None

    def write(self, kept: pb.KeptMap, secrets: ProxySecrets) -> bool:
        """Return whether they are kept. If not, nothing is: an older copy would be preferred to the disk."""
        try:
            if not self._directory.exists():
                self._forget()
                make_way(self._directory.parent)
            if secrets != self._secrets:
                self._sealed.write(_SECRETS, to_message(secrets, pb.ProxySecrets).SerializeToString())
                self._secrets = secrets
            self._sealed.write(_MAP, kept.SerializeToString())
        except (OSError, BadCredentials):
            remove_files(self._directory)
            return False
        return True

    def remove(self) -> None:
        """Leave nothing behind, when the agent stops."""
        remove_files(self._directory.parent)
        with suppress(OSError):  # tasks have files there
            self._directory.parent.parent.rmdir()

    def _forget(self) -> None:
        self._sealed = SealedFiles(self._directory)
        self._secrets = None
