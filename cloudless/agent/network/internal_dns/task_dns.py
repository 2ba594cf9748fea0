"""Configure each task to resolve service names through the node's name server.

If that is not possible, the task starts with the host's resolver. A service that started before the name server was
available is restarted once it is. A stored workload with `has_open_ports` always uses the host's resolver, because a
name such as `db` may refer to a machine and must keep that meaning.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from loguru import logger

from cloudless.adapters.name_server.probe import is_answering
from cloudless.adapters.process.resolver_files import RESOLV_CONF, find_resolver_problem, read_host_file
from cloudless.agent.network.internal_dns.docker_networks import ContainerNetworks
from cloudless.agent.network.internal_dns.server import NameServer
from cloudless.agent.tasks.lifecycle_hooks import StartHook
from cloudless.core.model import ExecutorKind, NodeNetwork, RestartCondition, TaskDesired, TaskState
from cloudless.core.network.internal_dns.clients import needs_rules
from cloudless.core.network.internal_dns.domains import namespace_domain
from cloudless.core.network.internal_dns.resolver import build_resolver
from cloudless.core.network.service_map import MappedService, ProxySecrets, ServiceMap
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import ExecutorUnavailable, TemporaryError
from cloudless.ports import StartRequest

PLAIN_MODE_MESSAGE = (
    "this node does not use nftables rules, so containers can resolve each other by name only if they run on "
    "the same Docker engine"
)
_CANNOT_RESTRICT = "cannot block the task's internet access"
TASKS_SHOWN_MAX = 3
CHECK_PERIOD_S = 5.0
RESTART_REASON = "restarting because the task started before cluster DNS was available"


class TaskDns(StartHook):
    """The service network component that provides DNS for tasks. It is also a task start hook.

    `tasks` is a live mapping of the node's tasks by ID, which other code modifies. `restart_task` receives a task ID
    and a reason.
    """

    def __init__(
        self,
        server: NameServer,
        networks: ContainerNetworks,
        tasks: Mapping[str, LocalTask],
        on_changed: Callable[[], None],
        restart_task: Callable[[str, str], None],
    ) -> None:
        self._server = server
        self._networks = networks
        self._tasks = tasks
        self._on_changed = on_changed
        self._faults: dict[str, str] = {}
        self._restart_task = restart_task
        self._started_early: set[str] = set()
        self._restarted: set[str] = set()

    async def apply(self, services: ServiceMap, secrets: ProxySecrets) -> None:
        await self._server.apply(services, secrets)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for loop in (self._server.run, self._networks.run, self._run_checks):
                group.create_task(loop())

    def describe(self, status: NodeNetwork) -> NodeNetwork:
        """Add DNS errors to the node's network status. The status also lists the tasks that fell back to the host's
        resolver.
        """
        if self._faults:
            tasks = ", ".join(sorted(self._faults)[:TASKS_SHOWN_MAX]) + (
                " and others" if len(self._faults) > TASKS_SHOWN_MAX else ""
            )
            cause = next(reversed(self._faults.values()))
            return replace(
                status,
                names_fault=f"{cause}; the following tasks will use the host's DNS resolver instead of cluster DNS "
                f"until they restart: {tasks}",
            )
        if self._server.kernel is None and not self._server.fault:
            return replace(status, names_fault=PLAIN_MODE_MESSAGE)
        return self._server.describe(status)

    async def tear_down(self) -> None:
        await self._server.tear_down()
        await self._networks.tear_down()

    async def before_start(self, desired: TaskDesired, request: StartRequest) -> StartRequest:
        """Add the DNS resolver and Docker networks to a task's start request.

        Raises ExecutorUnavailable if the Docker engine is unavailable, or if `internalOnly` cannot be enforced.
        """
        container = request.spec.container
        if container.no_network:
            return request
        self._started_early.discard(desired.id)
        try:
            request = await self._set_up(desired, request)
        except ExecutorUnavailable:
            raise
        except TemporaryError as error:
            if container.restricts_egress:
                raise ExecutorUnavailable(f"{_CANNOT_RESTRICT}: {error.message}") from error
            logger.warning(
                "cannot set up cluster DNS for task {task}: {}; falling back to the host's DNS resolver",
                error.message,
                task=desired.id,
            )
            self._faults[desired.id] = error.message
            self._on_changed()
        else:
            self._clear_error(desired.id)
        if container.restricts_egress and not request.address:
            raise ExecutorUnavailable(f"{_CANNOT_RESTRICT}: {self._explain_missing_address()}")
        return request

    def _explain_missing_address(self) -> str:
        if self._server.kernel is None:
            return "this node does not use nftables rules"
        if self._server.services is None:
            return "the agent has not received the service map yet"
        return "no container address is free in the namespace's part of CLOUDLESS_CONTAINER_RANGE"

    async def _set_up(self, desired: TaskDesired, request: StartRequest) -> StartRequest:
        services, is_plain = self._server.services, self._server.kernel is None
        if is_plain and request.spec.executor is not ExecutorKind.DOCKER:
            return request
        if services is None:
            self._started_early.add(desired.id)
            return request
        service = await self._server.find_service(desired.namespace, desired.workload)
        service = service or MappedService(namespace=desired.namespace, name=desired.workload)
        if _uses_host_resolver(service, desired):
            return request
        if is_plain:
            networks = await self._networks.ensure_shared(services, service, request.spec.container)
            # A run gets no aliases, because it must not receive the workload's traffic.
            return replace(request, networks=dict.fromkeys(networks, ()) if desired.run else networks)
        if request.spec.executor is ExecutorKind.DOCKER:
            request = await self._add_bridge(services, service, desired, request)
        elif fault := await asyncio.to_thread(find_resolver_problem):
            raise TemporaryError(fault)
        try:
            return await self._add_resolver(services, desired.namespace, request)
        except TemporaryError:
            self._started_early.add(desired.id)
            raise

    async def _add_bridge(
        self, services: ServiceMap, service: MappedService, desired: TaskDesired, request: StartRequest
    ) -> StartRequest:
        # Do this even for a container with host networking: the bridge proves that Docker runs on the agent's host.
        networks = await self._networks.ensure_bridge(services, service.namespace)
        if request.spec.container.host_network:
            return request
        is_member = service.networks or service.shared_networks or request.spec.container.restricts_egress
        needs_address = is_member or needs_rules(service, request.spec.container.dns)
        subnet = self._networks.find_subnet(service.namespace) if needs_address else None
        kernel = self._server.kernel
        address = kernel.reserve_address(desired, request.attempt, subnet) if kernel and subnet else ""
        binding_address = self._networks.choose_binding_address(networks)
        return replace(request, networks=networks, address=address, binding_address=binding_address)

    async def _add_resolver(self, services: ServiceMap, namespace: str, request: StartRequest) -> StartRequest:
        domain = namespace_domain(services.domain, namespace)
        # Do this only for the first attempt. Otherwise a crash-looping task would slow down lookups by other tasks.
        await self._server.ensure_running(starting=domain if request.attempt == 1 else "")
        await self._check_name_server(services)
        resolver = build_resolver(services.name_server, domain, read_host_file(RESOLV_CONF), socket.gethostname())
        return replace(request, resolver=resolver)

    async def _check_name_server(self, services: ServiceMap) -> None:
        """Check that tasks can use the node's name server, and raise TemporaryError if they cannot.

        Not every kernel rule error breaks DNS, so the name server is probed in that case.
        """
        if self._server.fault:
            raise TemporaryError(self._server.fault)
        rules_error = self._server.kernel is not None and self._server.kernel.describe(NodeNetwork()).kernel_fault
        if rules_error and not await asyncio.to_thread(is_answering, services.name_server, services.domain):
            raise TemporaryError("the nftables rules did not redirect DNS queries to the node's name server")

    async def _run_checks(self) -> None:
        while True:
            await asyncio.sleep(CHECK_PERIOD_S)
            await self.check_tasks()

    async def check_tasks(self) -> None:
        """Restart a task that started too early. Only one task restarts per call, so that replicas take turns."""
        for task_id in self._faults.keys() - self._tasks.keys():
            self._clear_error(task_id)
        self._started_early.intersection_update(self._tasks)
        self._restarted.intersection_update(self._tasks)
        if not self._started_early or (services := self._server.services) is None:
            return
        if self._server.kernel is not None:
            try:
                await self._check_name_server(services)
            except TemporaryError:
                return
        for task in self._list_early_tasks(services):
            self._started_early.remove(task.id)
            if task.id not in self._restarted and _may_restart(task):
                self._restarted.add(task.id)
                logger.info("task {task}: {}", RESTART_REASON, task=task.id)
                self._restart_task(task.id, RESTART_REASON)
                return
            self._faults.setdefault(task.id, "cluster DNS was not available yet")
            self._on_changed()

    def _list_early_tasks(self, services: ServiceMap) -> Iterator[LocalTask]:
        """Yield the running tasks that should use cluster DNS but do not. Sidecars restart with their owners."""
        by_name = {(service.namespace, service.name): service for service in services.services}
        for task_id in sorted(self._started_early & self._tasks.keys()):
            task = self._tasks[task_id]
            service = by_name.get((task.desired.namespace, task.desired.workload))
            if service is None or task.state is not TaskState.RUNNING:
                continue
            if _uses_host_resolver(service, task.desired) or task.desired.spec.container.sidecar_of.shares_network:
                self._started_early.remove(task_id)
            else:
                yield task

    def _clear_error(self, task_id: str) -> None:
        if self._faults.pop(task_id, ""):
            self._on_changed()


def _uses_host_resolver(service: MappedService, desired: TaskDesired) -> bool:
    return service.open_ports and not (desired.spec.container.restricts_egress or service.shared_networks)


def _may_restart(task: LocalTask) -> bool:
    """Return whether a task is a service whose policy allows restarts. Interrupting a job could repeat its effects."""
    condition = task.desired.spec.restart_policy.condition
    is_service = condition is RestartCondition.ALWAYS or bool(task.ports)
    return is_service and condition is not RestartCondition.NEVER and not task.desired.run
