"""Supervise the name server process and keep its DNS records up to date.

The agent adopts a running server, replaces a server of a different version and restarts a server that has failed. The
agent also keeps the listening sockets open and passes them to each new server. The port therefore never changes, and
the kernel queues queries while no server is running.
"""

from __future__ import annotations

import functools
import hashlib
import socket
from collections.abc import Mapping
from pathlib import Path

from loguru import logger

import cloudless
from cloudless.adapters.name_server.control_connection import (
    START_TIMEOUT_S,
    ControlConnection,
    find_server,
    start_server,
    stop_server,
)
from cloudless.adapters.name_server.sockets import bind_sockets, derive_port
from cloudless.core.network.internal_dns.docker_networks import BRIDGE_PREFIX
from cloudless.core.network.internal_dns.record_table import NameTable

RESOLV_CONF = Path("/etc/resolv.conf")


class NameServerProcess:
    """The name server process that belongs to `data_dir` and listens on `host`.

    The server forwards queries to the resolvers in `resolv_conf`, using `resolver_port`. Methods block and must not be
    called concurrently. `restarts` counts the servers that were replaced because they crashed or hung.
    """

    def __init__(self, data_dir: Path, host: str, resolv_conf: Path = RESOLV_CONF, resolver_port: int = 53) -> None:
        self.port = derive_port(data_dir)
        self.restarts = 0
        self._data_dir = data_dir
        self._host = host
        self._config = {
            "resolv_conf": str(resolv_conf),
            "resolver_port": resolver_port,
            "bridges": [BRIDGE_PREFIX, "docker0"],
        }
        self._sockets: list[socket.socket] = []
        self._link: ControlConnection | None = None
        self._sent_table: NameTable | None = None

    @property
    def pid(self) -> int:
        """The PID of the name server, or 0 if no server is running."""
        return self._link.pid if self._link else 0

    def adopt(self) -> bool:
        """Take over the name server that a previous agent started. Return whether a running server was found.

        The agent takes over the server's sockets, and the server keeps its current table.
        """
        link = find_server(self._data_dir)
        if link is None:
            return False
        self._link = link
        try:
            version, self._sockets = link.read_greeting()
            host, self.port = self._sockets[0].getsockname()
        except OSError:
            version = host = ""
        if host != self._host:
            self.stop()
        elif version != self._version:
            # The old server keeps answering until its replacement has a table.
            self._link = None
            link.close()
        return True

    def serve(self, table: NameTable, starting: str = "") -> None:
        """Send the cluster's DNS records to the name server. Start the server first if it is not running. Raises
        OSError.

        The table is in effect when this method returns. `starting` is the search domain of a task that is about to
        start.
        """
        command = {"start": starting} if starting else {}
        if self._link is not None:
            try:
                self._link.send_command({**command, **_build_command(self._sent_table, table)})
            except OSError as error:
                logger.warning("the name server is not responding ({}); restarting it", error.strerror or error)
                self.restarts += 1
                self._kill()
        if self._link is None:
            self._start(table).send_command(command, START_TIMEOUT_S)
        self._sent_table = table

    def stop(self) -> None:
        """Stop the name server and release its port."""
        self._kill()
        stop_server(self._data_dir)
        self.close()

    def close(self) -> None:
        """Disconnect the agent from the name server without stopping the server. The agent's copies of the listening
        sockets are closed too.
        """
        if self._link is not None:
            self._link.close()
        for sock in self._sockets:
            sock.close()
        self._link, self._sent_table, self._sockets = None, None, []

    @functools.cached_property
    def _version(self) -> str:
        """A hash that identifies the version of the name server, so that the agent can detect an outdated server
        process. It covers the release version, the configuration and the source code.
        """
        code = b"".join(path.read_bytes() for path in sorted(Path(__file__).parent.glob("*.py")))
        return hashlib.sha256(f"{cloudless.__version__}{self._config}".encode() + code).hexdigest()

    def _start(self, table: NameTable) -> ControlConnection:
        self._sockets = self._sockets or bind_sockets(self._host, self._data_dir)
        self.port = self._sockets[0].getsockname()[1]
        self._link = start_server(self._data_dir, self._sockets, {**self._config, "version": self._version})
        try:
            self._link.send_command(_build_command(None, table), START_TIMEOUT_S)
        except OSError:
            self._kill()
            raise
        return self._link

    def _kill(self) -> None:
        if self._link is not None:
            self._link.kill()
        self._link = self._sent_table = None


def _build_command(previous: NameTable | None, table: NameTable) -> dict[str, object]:
    """Build the control message that sends changed DNS records to the name server. The message contains the difference
    between `previous` and `table`.

    If `previous` is None, the command replaces the whole table.
    """
    if table is previous:
        return {}
    before = previous or NameTable()
    changes = {part: _diff(getattr(before, part), getattr(table, part)) for part in ("names", "scoped", "private")}
    complete_parts = ("domain", "address", "searches", "members", "clients", "routes", "proxies")
    return {"table": {**{part: getattr(table, part) for part in complete_parts}, **changes, "whole": previous is None}}


def _diff(before: Mapping[str, object], after: Mapping[str, object]) -> dict[str, object]:
    """Return the entries that changed between two mappings. Removed entries have the value None."""
    changed = {name: value for name, value in after.items() if before.get(name) != value}
    return {**dict.fromkeys(before.keys() - after.keys()), **changed}
