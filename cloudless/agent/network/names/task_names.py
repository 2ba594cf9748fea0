"""Set each task up so that it finds others by name; where that cannot work, it starts with the host's resolver.

So does the task of a workload with the defaults of before 0.3: its `db` may mean a machine, and must go on doing so.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Mapping
from dataclasses import replace

from loguru import logger

from cloudless.adapters.name_server.probe import is_answering
from cloudless.adapters.process.resolver_files import RESOLV_CONF, find_resolver_fault, read_host_file
from cloudless.agent.network.names.containers import ContainerNetworks
from cloudless.agent.network.names.server import NameServer
from cloudless.agent.tasks.hooks import StartHook
from cloudless.core.model import ExecutorKind, NodeNetwork, TaskDesired
from cloudless.core.network.names.domains import namespace_domain
from cloudless.core.network.names.resolver import build_resolver
from cloudless.core.network.service_map import MappedService, ProxySecrets, ServiceMap
from cloudless.errors import ExecutorAway, Temporary
from cloudless.ports import StartRequest

PLAIN_FAULT = "without the kernel's rules only containers on the same Docker engine find each other by name"
NAMED_MAX = 3
FORGET_PERIOD_S = 5.0


class TaskNames(StartHook):
    """The names' part of the service network, and a start hook. Others change `tasks`, the node's by id, meanwhile."""

    def __init__(
        self,
        server: NameServer,
        networks: ContainerNetworks,
        tasks: Mapping[str, object],
        on_changed: Callable[[], None],
    ) -> None:
        self._server = server
        self._networks = networks
        self._tasks = tasks
        self._on_changed = on_changed
        self._faults: dict[str, str] = {}

    async def apply(self, services: ServiceMap, secrets: ProxySecrets) -> None:
        await self._server.apply(services, secrets)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for loop in (self._server.run, self._networks.run, self._forget_gone):
                group.create_task(loop())

    def describe(self, told: NodeNetwork) -> NodeNetwork:
        """Add why names do not work, or which tasks were started while they did not."""
        if self._faults:
            tasks = ", ".join(sorted(self._faults)[:NAMED_MAX]) + (
                " and others" if len(self._faults) > NAMED_MAX else ""
            )
            cause = next(reversed(self._faults.values()))
            return replace(told, names_fault=f"{cause}; left with the host's resolver until restarted: {tasks}")
        if self._server.kernel is None and not self._server.fault:
            return replace(told, names_fault=PLAIN_FAULT)
        return self._server.describe(told)

    async def take_down(self) -> None:
        await self._server.take_down()
        await self._networks.take_down()

    async def before_start(self, desired: TaskDesired, request: StartRequest) -> StartRequest:
        """Add resolver and networks. Raises ExecutorAway while the Docker engine does not answer."""
        try:
            request = await self._set_up(desired, request)
        except ExecutorAway:
            raise
        except Temporary as error:
            logger.warning("task {task} starts with the host's resolver: {}", error.message, task=desired.id)
            self._faults[desired.id] = error.message
            self._on_changed()
        else:
            self._forget(desired.id)
        return request

    async def _set_up(self, desired: TaskDesired, request: StartRequest) -> StartRequest:
        services, is_plain = self._server.services, self._server.kernel is None
        if services is None or (is_plain and request.spec.executor is not ExecutorKind.DOCKER):
            return request
        service = await self._server.find_service(desired.namespace, desired.workload)
        service = service or MappedService(namespace=desired.namespace, name=desired.workload)
        if service.open_ports:
            return request
        if is_plain:
            return replace(
                request, networks=await self._networks.ensure_shared(services, service, request.spec.container)
            )
        if request.spec.executor is ExecutorKind.DOCKER:
            request = await self._add_bridge(services, service, desired, request)
        elif fault := await asyncio.to_thread(find_resolver_fault):
            raise Temporary(fault)
        return await self._add_resolver(services, desired.namespace, request)

    async def _add_bridge(
        self, services: ServiceMap, service: MappedService, desired: TaskDesired, request: StartRequest
    ) -> StartRequest:
        # Also for one on the host's network: the bridge shows that the engine's host is the agent's.
        networks = await self._networks.ensure_bridge(services, service.namespace)
        if request.spec.container.host_network:
            return request
        subnet = self._networks.find_subnet(service.namespace) if service.networks else None
        kernel = self._server.kernel
        address = kernel.reserve_address(desired, request.attempt, subnet) if kernel and subnet else ""
        return replace(request, networks=networks, address=address)

    async def _add_resolver(self, services: ServiceMap, namespace: str, request: StartRequest) -> StartRequest:
        domain = namespace_domain(services.domain, namespace)
        # Not for later attempts: a task that crashes all the time would slow down its neighbours' lookups.
        await self._server.require(starting=domain if request.attempt == 1 else "")
        await self._check_answers(services)
        resolver = build_resolver(services.name_server, domain, read_host_file(RESOLV_CONF), socket.gethostname())
        return replace(request, resolver=resolver)

    async def _check_answers(self, services: ServiceMap) -> None:
        """Raise Temporary if a task's questions would go unanswered. Not every fault of the rules means that."""
        if self._server.fault:
            raise Temporary(self._server.fault)
        doubted = self._server.kernel is not None and self._server.kernel.describe(NodeNetwork()).kernel_fault
        if doubted and not await asyncio.to_thread(is_answering, services.name_server, services.domain):
            raise Temporary("the kernel's rules did not lead to the name server")

    async def _forget_gone(self) -> None:
        while True:
            await asyncio.sleep(FORGET_PERIOD_S)
            for task_id in self._faults.keys() - self._tasks.keys():
                self._forget(task_id)

    def _forget(self, task_id: str) -> None:
        if self._faults.pop(task_id, ""):
            self._on_changed()
