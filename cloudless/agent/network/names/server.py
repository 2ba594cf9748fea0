"""Have the node's name server follow the service map.

In kernel mode it runs from the cluster's first workload on; in plain mode only the proxy asks it, and has it started.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Network
from typing import Any, Protocol, TypeVar

from loguru import logger

from cloudless.adapters.name_server.process import NameServerProcess
from cloudless.agent.network.names.hosts import HostAddresses
from cloudless.core.model import NodeNetwork, TaskDesired
from cloudless.core.network.membership import Member
from cloudless.core.network.names.table import NameTable, build_table
from cloudless.core.network.service_map import MappedService, ProxySecrets, ServiceMap

CHECK_PERIOD_S = 0.5
RETRY_S = 3.0
MAP_WAIT_S = 2.0
T = TypeVar("T")


class Redirect(Protocol):
    """The kernel's rules, which bring the tasks' questions to the server, and know the containers' addresses."""

    async def send_names_to(self, port: int) -> None: ...

    def reserve_address(self, desired: TaskDesired, attempt: int, subnet: IPv4Network) -> str: ...

    def list_members(self, services: ServiceMap) -> tuple[Member, ...]: ...

    def describe(self, told: NodeNetwork) -> NodeNetwork: ...


class NameServer:
    """A `NetworkPart`. `kernel` is None in plain mode. `fault`: why a server that should answer does not."""

    def __init__(
        self, process: NameServerProcess, node_id: str, kernel: Redirect | None, on_changed: Callable[[], None]
    ) -> None:
        self.fault = ""
        self.services: ServiceMap | None = None
        self.kernel = kernel
        self._process = process
        self._node_id = node_id
        self._on_changed = on_changed
        self._table = NameTable()
        self._wanted = False
        self._redirected_port = 0
        self._hosts = HostAddresses()
        self._built_from: object = None
        self._turn = asyncio.Condition()
        # One thread: a call whose caller was cancelled still ends before the next begins.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="names")

    @property
    def port(self) -> int:
        """Where it answers, also at 127.0.0.1."""
        return self._process.port

    async def require(self, starting: str = "") -> None:
        """Return when it answers from the last map, if there is one, or `fault` says why not.

        `starting` is the search domain of a task that is about to start.
        """
        async with self._turn:
            self._wanted = True
            await self._serve(starting)

    async def apply(self, services: ServiceMap, secrets: ProxySecrets) -> None:
        """Return when no question is answered from an earlier map."""
        async with self._turn:
            if self.services is None:
                self._wanted |= await self._call(self._process.adopt)
            self._wanted |= self.kernel is not None and bool(services.services)
            self.services = services
            await self._serve()
            self._turn.notify_all()

    async def run(self) -> None:
        """Replace a server that has ended or hangs, until cancelled."""
        while True:
            await asyncio.sleep(RETRY_S if self.fault or not self._wanted else CHECK_PERIOD_S)
            async with self._turn:
                await self._serve()

    def describe(self, told: NodeNetwork) -> NodeNetwork:
        """Add `fault`."""
        return replace(told, names_fault=self.fault)

    async def take_down(self) -> None:
        """End the server."""
        self._wanted = False
        await self._call(self._process.end)

    async def find_service(self, namespace: str, name: str) -> MappedService | None:
        """Return a workload of the map in effect. It is waited for briefly: its task may have come first."""

        def find() -> MappedService | None:
            services = self.services.services if self.services else ()
            return next((one for one in services if (one.namespace, one.name) == (namespace, name)), None)

        with suppress(TimeoutError):
            async with asyncio.timeout(MAP_WAIT_S), self._turn:
                await self._turn.wait_for(find)
        return find()

    async def _serve(self, starting: str = "") -> None:
        if not self._wanted or self.services is None:
            return
        resolved = await self._hosts.find(self.services)
        members = self.kernel.list_members(self.services) if self.kernel else ()
        if self._built_from != (self.services, resolved, members):
            self._table = await self._call(build_table, self.services, self._node_id, resolved, self._table, members)
            self._built_from = (self.services, resolved, members)
        try:
            await self._call(self._process.serve, self._table, starting)
        except OSError as error:
            self._set_fault(f"the name server cannot be started: {error.strerror or error}")
            return
        if self.kernel is not None and self._redirected_port != self.port:
            await self.kernel.send_names_to(self.port)
            self._redirected_port = self.port
        self._set_fault("")

    def _set_fault(self, fault: str) -> None:
        if fault != self.fault:
            self.fault = fault
            logger.log("ERROR" if fault else "INFO", "{}", fault or "the name server answers again")
            self._on_changed()

    async def _call(self, function: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, function, *arguments)
