"""Ask those who may be slow or away, and on whom the rules must therefore not wait: Docker, DNS and firewalld.

What they said last goes on counting while they do not answer.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from cloudless.adapters.docker import Engine, EngineLimits
from cloudless.adapters.docker.addresses import find_addresses, find_bridges
from cloudless.adapters.docker.shared_question import SharedQuestion
from cloudless.adapters.nftables.firewalls import find_firewalld
from cloudless.adapters.nftables.footprint import Footprint
from cloudless.core.network.kernel.firewall import Firewall
from cloudless.errors import ExecutorError

DOCKER_S = 5.0
LOOKUPS_MAX = 4


class Inquiries:
    """Puts the answers into `footprint`."""

    def __init__(self, docker_host: str, agent_id: str, footprint: Footprint) -> None:
        self.firewalld: Firewall | None = None
        self._engine = Engine(docker_host, EngineLimits(call_timeout_s=DOCKER_S))
        self._agent_id = agent_id
        self._footprint = footprint
        self._docker = SharedQuestion(self._read_docker)
        # Not the loop's own threads, which a silent resolver would keep from everybody.
        self._threads = ThreadPoolExecutor(LOOKUPS_MAX, "host-names")
        self._lookups: dict[str, asyncio.Task[None]] = {}

    async def ask_docker(self) -> None:
        """Have an answer that was asked for after this call began. One that takes long counts when it comes."""
        with suppress(TimeoutError):
            async with asyncio.timeout(DOCKER_S):
                await self._docker.ask()

    async def ask_firewalld(self) -> None:
        self.firewalld = await asyncio.to_thread(find_firewalld)

    def look_up(self, names: Sequence[str], *, again: bool) -> list[asyncio.Task[None]]:
        """Begin to look up the new ones of `names`, or all `again`; return the lookups of those without an address."""
        known = self._footprint.resolved = {name: at for name, at in self._footprint.resolved.items() if name in names}
        self._lookups = {name: task for name, task in self._lookups.items() if not (again and task.done())}
        begun = {name: asyncio.create_task(self._look_up(name)) for name in names if name not in self._lookups}
        self._lookups |= begun
        return [task for name, task in begun.items() if name not in known]

    def close(self) -> None:
        for task in self._lookups.values():
            task.cancel()

    async def _read_docker(self) -> None:
        with suppress(ExecutorError):
            self._footprint.bridges = await find_bridges(self._engine)
            self._footprint.containers = await find_addresses(self._engine, self._agent_id)

    async def _look_up(self, name: str) -> None:
        with suppress(OSError, ValueError):
            found = await asyncio.get_running_loop().run_in_executor(self._threads, socket.getaddrinfo, name, None)
            addresses = tuple(sorted({str(address[0]) for *_, address in found}))
            self._footprint.resolved = {**self._footprint.resolved, name: addresses}
