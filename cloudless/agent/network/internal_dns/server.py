"""Keep the node's name server up to date with the service map.

In kernel mode, the name server starts when the cluster has its first workload. In plain mode, only the proxy uses the
name server and starts it on demand.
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
from cloudless.agent.network.internal_dns.host_addresses import HostAddresses
from cloudless.agent.network.server_outages import ServerHealth
from cloudless.core.model import NodeNetwork, TaskDesired
from cloudless.core.network.internal_dns.record_table import NameTable, build_table
from cloudless.core.network.network_membership import Member
from cloudless.core.network.service_map import MappedService, ProxySecrets, ServiceMap

CHECK_PERIOD_S = 0.5
RETRY_S = 3.0
MAP_WAIT_S = 2.0
T = TypeVar("T")


class DnsRedirect(Protocol):
    """The kernel rules that redirect DNS queries to the name server and track container addresses."""

    async def redirect_dns(self, port: int) -> None: ...

    def reserve_address(self, desired: TaskDesired, attempt: int, subnet: IPv4Network) -> str: ...

    def list_members(self, services: ServiceMap) -> tuple[Member, ...]: ...

    def map_containers(self) -> dict[str, TaskDesired]: ...

    def describe(self, status: NodeNetwork) -> NodeNetwork: ...


class NameServer:
    """The `NetworkPart` that supervises the name server.

    `kernel` is None in plain mode. `fault` is the error message if the name server is needed but is not running.
    """

    def __init__(
        self, process: NameServerProcess, node_id: str, kernel: DnsRedirect | None, on_changed: Callable[[], None]
    ) -> None:
        self.health = ServerHealth()
        self.services: ServiceMap | None = None
        self.kernel = kernel
        self._process = process
        self._node_id = node_id
        self._on_changed = on_changed
        self._table = NameTable()
        self._needed = False
        self._redirected_port = 0
        self._hosts = HostAddresses()
        self._built_from: object = None
        self._lock = asyncio.Condition()
        # A single thread ensures that each call finishes before the next starts, even if its caller was canceled.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="names")

    @property
    def fault(self) -> str:
        return self.health.error

    @property
    def port(self) -> int:
        """Return the port on which the node's name server listens. The port is also reachable at 127.0.0.1."""
        return self._process.port

    async def ensure_running(self, starting: str = "") -> None:
        """Ensure that the name server is running with the latest service map, if a map is available.

        On failure, `fault` contains the reason. `starting` is the search domain of a task that is about to start.
        """
        async with self._lock:
            self._needed = True
            await self._serve(starting)

    async def apply(self, services: ServiceMap, secrets: ProxySecrets) -> None:
        """Apply a service map, and wait until the name server has stopped using older maps."""
        async with self._lock:
            if self.services is None:
                self._needed |= await self._run_in_thread(self._process.adopt)
            self._needed |= self.kernel is not None and bool(services.services)
            self.services = services
            await self._serve()
            self._lock.notify_all()

    async def run(self) -> None:
        """Restart the name server whenever it exits or hangs. Runs until canceled."""
        while True:
            await asyncio.sleep(RETRY_S if self.fault or not self._needed else CHECK_PERIOD_S)
            async with self._lock:
                await self._serve()

    def describe(self, status: NodeNetwork) -> NodeNetwork:
        """Add the name server's error, if any, to the node's network status."""
        return replace(status, names_fault=self.fault)

    async def tear_down(self) -> None:
        """Stop the name server."""
        self._needed = False
        await self._run_in_thread(self._process.stop)

    async def find_service(self, namespace: str, name: str) -> MappedService | None:
        """Look up a workload in the service map that the name server currently uses. Return the workload's entry, or
        None if the entry does not exist.

        This method waits briefly for the entry, because a task can be assigned before the map update arrives.
        """

        def find() -> MappedService | None:
            services = self.services.services if self.services else ()
            return next(
                (service for service in services if (service.namespace, service.name) == (namespace, name)), None
            )

        with suppress(TimeoutError):
            async with asyncio.timeout(MAP_WAIT_S), self._lock:
                await self._lock.wait_for(find)
        return find()

    async def _serve(self, starting: str = "") -> None:
        if not self._needed or self.services is None:
            return
        resolved = await self._hosts.find(self.services)
        members = self.kernel.list_members(self.services) if self.kernel else ()
        containers = self.kernel.map_containers() if self.kernel else {}
        if self._built_from != (self.services, resolved, members, containers):
            self._table = await self._run_in_thread(
                build_table, self.services, self._node_id, resolved, self._table, members, containers
            )
            self._built_from = (self.services, resolved, members, containers)
        try:
            with self.health.awaiting_response():
                await self._run_in_thread(self._process.serve, self._table, starting)
        except OSError as error:
            self._set_fault(f"the name server cannot be started: {error.strerror or error}")
            return
        finally:
            self.health.restarts = self._process.restarts
        if self.kernel is not None and self._redirected_port != self.port:
            await self.kernel.redirect_dns(self.port)
            self._redirected_port = self.port
        self._set_fault("")

    def _set_fault(self, fault: str) -> None:
        if fault != self.fault:
            self.health.error = fault
            logger.log("ERROR" if fault else "INFO", "{}", fault or "the name server has recovered")
            self._on_changed()

    async def _run_in_thread(self, function: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, function, *arguments)
