"""Keep one name server of this version running with the newest table: adopt it, replace it, start it again.

The agent holds the server's sockets too, and hands them from each server to the next. So the port stays, and questions
wait in the kernel while there is no server.
"""

from __future__ import annotations

import functools
import hashlib
import socket
from collections.abc import Mapping
from pathlib import Path

from loguru import logger

import cloudless
from cloudless.adapters.name_server.link import START_S, Link, end_server, find_server, start_server
from cloudless.adapters.name_server.sockets import bind_sockets, usual_port
from cloudless.core.network.names.bridges import BRIDGE_PREFIX
from cloudless.core.network.names.table import NameTable

RESOLV_CONF = Path("/etc/resolv.conf")


class NameServerProcess:
    """The server of `data_dir` at `host`. Calls block, and must not overlap.

    It forwards to the resolvers in `resolv_conf`, at `resolver_port`.
    """

    def __init__(self, data_dir: Path, host: str, resolv_conf: Path = RESOLV_CONF, resolver_port: int = 53) -> None:
        self.port = usual_port(data_dir)
        self._data_dir = data_dir
        self._host = host
        self._given = {
            "resolv_conf": str(resolv_conf),
            "resolver_port": resolver_port,
            "bridges": [BRIDGE_PREFIX, "docker0"],
        }
        self._sockets: list[socket.socket] = []
        self._link: Link | None = None
        self._told: NameTable | None = None

    @property
    def pid(self) -> int:
        """That of the server, 0 if there is none."""
        return self._link.pid if self._link else 0

    def adopt(self) -> bool:
        """Take over the sockets of an earlier agent's server, which keeps its table; return whether there was one."""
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
            self.end()
        elif version != self._version:
            # It answers until its successor has a table.
            self._link = None
            link.close()
        return True

    def serve(self, table: NameTable, starting: str = "") -> None:
        """Return when a server answers from the table. Raises OSError.

        `starting` is the search domain of a task that is about to start.
        """
        order = {"start": starting} if starting else {}
        if self._link is not None:
            try:
                self._link.tell({**order, **_build_order(self._told, table)})
            except OSError as error:
                logger.warning("the name server does not answer ({}): starting another", error.strerror or error)
                self._kill()
        if self._link is None:
            self._start(table).tell(order, START_S)
        self._told = table

    def end(self) -> None:
        """End the server and free its port."""
        self._kill()
        end_server(self._data_dir)
        self.close()

    def close(self) -> None:
        """Let go of the server, which goes on."""
        if self._link is not None:
            self._link.close()
        for one in self._sockets:
            one.close()
        self._link, self._told, self._sockets = None, None, []

    @functools.cached_property
    def _version(self) -> str:
        """What tells servers apart that would not do the same."""
        code = b"".join(path.read_bytes() for path in sorted(Path(__file__).parent.glob("*.py")))
        return hashlib.sha256(f"{cloudless.__version__}{self._given}".encode() + code).hexdigest()

    def _start(self, table: NameTable) -> Link:
        self._sockets = self._sockets or bind_sockets(self._host, self._data_dir)
        self.port = self._sockets[0].getsockname()[1]
        self._link = start_server(self._data_dir, self._sockets, {**self._given, "version": self._version})
        try:
            self._link.tell(_build_order(None, table), START_S)
        except OSError:
            self._kill()
            raise
        return self._link

    def _kill(self) -> None:
        if self._link is not None:
            self._link.kill()
        self._link = self._told = None


def _build_order(told: NameTable | None, table: NameTable) -> dict[str, object]:
    """Return what takes a server from one table (None: any) to the other."""
    if table is told:
        return {}
    before = told or NameTable()
    changes = {"names": _diff(before.names, table.names), "private": _diff(before.private, table.private)}
    place = {"domain": table.domain, "address": table.address, "searches": table.searches}
    return {"table": {**place, **changes, "members": table.members, "whole": told is None}}


def _diff(before: Mapping[str, object], after: Mapping[str, object]) -> dict[str, object]:
    """Return the entries that differ, with None for those that are gone."""
    changed = {name: value for name, value in after.items() if before.get(name) != value}
    return {**dict.fromkeys(before.keys() - after.keys()), **changed}
