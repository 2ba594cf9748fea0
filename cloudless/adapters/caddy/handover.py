"""Replace the Caddy process without dropping a request.

The new process inherits both sides of the listening sockets (see `listeners`), and serves the idle side. The old one
keeps its configuration until the new one has run for a while, so that it can take the connections back.

The new process also takes the path of the admin socket, and a hard link keeps the old socket reachable. The old process
is finally killed with SIGKILL, because it may delete that path when it exits normally.
"""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from cloudless.adapters.caddy import admin_client
from cloudless.adapters.caddy.process import CaddyProcess, read_exit_error
from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.adapters.caddy.server import Caddy
from cloudless.adapters.host import procfs
from cloudless.core.network.proxy.caddy_config_snippets import Json
from cloudless.core.network.proxy.config import DRAINING_CONFIG
from cloudless.errors import HostNotReady

STABLE_S = 5.0
DRAIN_MAX_S = 3600.0
_PREVIOUS_SOCKET = "previous.sock"
_RESPONSE_TIMEOUT_S = 20.0
_POLL_S = 0.05


class SocketsUnavailable(Exception):
    """The kernel does not let the agent share the listening sockets of the running process."""


async def hand_over(old: Caddy, binary: Path, home: ProxyDirectory, apps: Json) -> Caddy:
    """Start `binary` and send it the new connections. After HostNotReady or OSError, `old` serves them again."""
    with ExitStack() as cleanup:
        try:
            descriptors = [old.process.copy_listeners(side, cleanup) for side in old.metadata.descriptors]
        except OSError as error:
            raise SocketsUnavailable(error.strerror) from error
        current, previous = home.path / home.admin_socket, home.path / _PREVIOUS_SOCKET
        previous.unlink(missing_ok=True)
        os.link(current, previous, follow_symlinks=False)
        note = replace(old.metadata, descriptors=descriptors, side=1 - old.metadata.side)
        try:
            new = await Caddy.start(binary, home, apps, note)
            await require_stable(new, home)
        except (HostNotReady, OSError):
            await _roll_back(old, home, apps)
            raise
    return new


async def _roll_back(old: Caddy, home: ProxyDirectory, apps: Json) -> None:
    try:
        (home.path / _PREVIOUS_SOCKET).replace(home.path / home.admin_socket)
        await old.reload(apps)  # This switches to the side on which connections may be waiting.
    except (HostNotReady, OSError):
        old.process.abort()  # The supervisor starts another process.


async def list_draining_addresses(home: ProxyDirectory) -> set[str]:
    """Return the upstream addresses to which the replaced process has requests in flight."""
    with suppress(HostNotReady):
        return await admin_client.list_busy_addresses(replace(home, admin_socket=_PREVIOUS_SOCKET))
    return set()


async def require_stable(caddy: Caddy, home: ProxyDirectory) -> None:
    """Let a new process serve for a while. If it fails, stop it and raise HostNotReady or OSError."""
    try:
        caddy.take_connections()
        end_s = time.monotonic() + STABLE_S
        while caddy.process.is_alive() and time.monotonic() < end_s:
            await asyncio.sleep(_POLL_S)
        if not await caddy.is_responsive(_RESPONSE_TIMEOUT_S):
            raise HostNotReady(f"Caddy stopped responding soon after its start: {read_exit_error(home)}")
    except (HostNotReady, OSError):
        await asyncio.to_thread(caddy.process.kill)
        raise


@dataclass(slots=True)
class Predecessor:
    """A replaced process, which runs until its last client has disconnected."""

    process: CaddyProcess
    since_s: float = field(default_factory=time.monotonic)

    async def drain(self, home: ProxyDirectory) -> None:
        """Make the process close each connection after its current request."""
        previous_home = replace(home, admin_socket=_PREVIOUS_SOCKET)
        with suppress(HostNotReady):
            await admin_client.load(previous_home, DRAINING_CONFIG, _RESPONSE_TIMEOUT_S, lambda: None)
            return
        # Otherwise, the process would accept connections with an outdated configuration after the next reload.
        self.since_s -= DRAIN_MAX_S

    def is_finished(self, ports: tuple[int, int]) -> bool:
        """This call blocks."""
        return time.monotonic() - self.since_s >= DRAIN_MAX_S or not procfs.has_clients(self.process.pid, ports)
