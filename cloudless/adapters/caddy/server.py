"""Manage a Caddy server and reload its configuration without dropping requests. The server is either started or adopted
from a previous agent.

All state that the next agent needs to adopt the server is embedded in Caddy's configuration as `CaddyMetadata`.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from cloudless.adapters.caddy import admin_client
from cloudless.adapters.caddy.listeners import steer
from cloudless.adapters.caddy.process import CaddyProcess, find_process, read_exit_error, start_process
from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.core.network.proxy.caddy_config_snippets import Json
from cloudless.core.network.proxy.config import build_config
from cloudless.errors import HostNotReady

_LOAD_TIMEOUT_S = 60.0
_RETRY_DELAY_S = 0.05


@dataclass(frozen=True, slots=True, kw_only=True)
class CaddyMetadata:
    """The state of a Caddy server, which is embedded in its configuration.

    It contains the listen address, the HTTP and HTTPS file descriptors of each side (see `listeners`), the active side
    and a digest of the configuration.
    """

    host: str
    http_port: int
    https_port: int
    descriptors: list[list[int]]
    side: int = 0
    digest: str = ""


class Caddy:
    """A running Caddy server. Methods raise HostNotReady and OSError."""

    def __init__(self, home: ProxyDirectory, process: CaddyProcess, note: CaddyMetadata) -> None:
        self._home = home
        self.process = process
        self.metadata = note
        process.limit_file_size()

    @classmethod
    async def start(cls, binary: Path, home: ProxyDirectory, apps: Json, note: CaddyMetadata) -> Caddy:
        note = replace(note, digest=_digest(apps))
        process = start_process(binary, home, _config(apps, note), [*note.descriptors[0], *note.descriptors[1]])
        if await _query_metadata(home, process, _LOAD_TIMEOUT_S, note) is None:
            await process.stop()
            raise HostNotReady(
                f"Caddy failed to start: {read_exit_error(home)}", hint=f"see Caddy's log in {home.path}"
            )
        return cls(home, process, note)

    @classmethod
    async def adopt(cls, home: ProxyDirectory, timeout_s: float) -> Caddy | None:
        """Take over the Caddy server that a previous agent started. Return None if no server is running. An
        unresponsive server is stopped.
        """
        process = find_process(home)
        if process is None:
            return None
        if note := await _query_metadata(home, process, timeout_s):
            with suppress(OSError):  # the host no longer has the listen address
                _steer(home, note)  # the previous agent may have died before it switched sockets
                return cls(home, process, note)
        await process.stop()
        return None

    async def is_responsive(self, timeout_s: float) -> bool:
        return await _query_metadata(self._home, self.process, timeout_s) is not None

    def request_stop(self) -> None:
        """Refuse new connections, and exit once all requests and streams have ended."""
        descriptors, side = self.metadata.descriptors, self.metadata.side
        # The active side closes last, because the kernel would send new connections to the remaining side.
        self.process.request_stop([*descriptors[1 - side], *descriptors[side]])

    def take_connections(self) -> None:
        _steer(self._home, self.metadata)

    def serves(self, apps: Json) -> bool:
        return self.metadata.digest == _digest(apps)

    async def reload(self, apps: Json) -> None:
        """Reload Caddy with a new value for the `apps` section of its JSON configuration.

        New connections wait until the reload completes. After a failure they may wait forever, so the caller must stop
        Caddy.
        """
        note = replace(self.metadata, side=1 - self.metadata.side, digest=_digest(apps))
        await admin_client.load(self._home, _config(apps, note), _LOAD_TIMEOUT_S, lambda: _steer(self._home, note))
        self.metadata = note


async def _query_metadata(
    home: ProxyDirectory, process: CaddyProcess, timeout_s: float, expected: CaddyMetadata | None = None
) -> CaddyMetadata | None:
    """Query a running Caddy server for its listen address, ports and other state that the agent stored in its
    configuration. Return None if the server has exited or does not respond.

    The query is attempted twice, because the agent itself may have been paused during the first attempt.
    With `expected`, other responses are ignored, because they come from the process that is being replaced.
    """
    for _ in range(2):
        with suppress(TimeoutError, TypeError):  # TypeError means that another version wrote the metadata
            async with asyncio.timeout(timeout_s / 2):
                while process.is_alive():
                    with suppress(HostNotReady):
                        note = CaddyMetadata(**await admin_client.read_metadata(home, timeout_s))
                        if expected in (None, note):
                            return note
                    await asyncio.sleep(_RETRY_DELAY_S)
    return None


def _steer(home: ProxyDirectory, note: CaddyMetadata) -> None:
    for port in (note.http_port, note.https_port):
        steer(note.host, port, home.user, note.side)


def _config(apps: Json, note: CaddyMetadata) -> Json:
    return build_config(apps, note.descriptors[note.side], asdict(note))


def _digest(apps: Json) -> str:
    return hashlib.sha256(json.dumps(apps, sort_keys=True).encode()).hexdigest()
