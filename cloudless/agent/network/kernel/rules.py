"""Keep the node's nftables rules up to date. The rules depend on the service map, the local tasks and the host's
network configuration.

A task starts only after its private ports are protected. Once per second, the agent checks for nftables transactions,
route changes and exited tasks, without starting a subprocess. The next full host scan detects the changes that this
check cannot see, such as a new listener or legacy iptables rules. The node is not modified until the cluster has a
workload with a port.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from typing import TypeVar

from loguru import logger

from cloudless.adapters.nftables import network_interfaces
from cloudless.adapters.nftables.host_change_journal import has_footprint, read_footprint, remove_rules
from cloudless.adapters.nftables.listening_ports import find_container_listeners
from cloudless.agent.config import AgentLimits, read_boot_id
from cloudless.agent.network.kernel.connection_resetter import ConnectionResetter
from cloudless.agent.network.kernel.host_service_queries import ExternalQueries
from cloudless.agent.network.kernel.network_mode import advertised_host
from cloudless.agent.network.kernel.rule_writer import RuleWriter
from cloudless.core.model import ExecutorKind, Instance, NodeNetwork, Port, PortProtocol, TaskDesired, TaskState
from cloudless.core.network.internal_dns.clients import map_containers
from cloudless.core.network.internal_dns.docker_networks import bridge_name
from cloudless.core.network.kernel.control_plane_ports import list_internal_openings
from cloudless.core.network.kernel.diagnostics import find_port_faults, list_faults, list_openings
from cloudless.core.network.kernel.fallback_service_map import build_fallback_map, list_admitted, list_open_workloads
from cloudless.core.network.kernel.firewall import Opening, list_fix_commands
from cloudless.core.network.kernel.gateway_ports import list_gateway_openings
from cloudless.core.network.kernel.host_network import list_host_names, parse_network
from cloudless.core.network.kernel.local_task_ports import (
    ACTIVE_STATES,
    TaskPort,
    attempt_key,
    list_private_ports,
    list_task_ports,
)
from cloudless.core.network.network_membership import Member, choose_address, list_members, map_networks
from cloudless.core.network.service_map import ProxySecrets, ServiceMap
from cloudless.core.tasks.discovered_ports import build_discovered, has_ports
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import ExecutorUnavailable
from cloudless.ports import StartRequest
from cloudless.settings import AgentSettings

T = TypeVar("T")
_CHANGING_STATES = (TaskState.STARTING, TaskState.STOPPING)
_SCAN_DELAYS_MAX = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleTimings:
    """Polling intervals and timeouts for kernel rule maintenance.

    `check_s`, `survey_s` and `firewalld_s` are the intervals between change checks, host scans and firewalld queries.
    `answer_s` is how long a removed task has to respond to a connection. `lookup_s` is the timeout for resolving the
    address of a new node.
    """

    check_s: float = 1.0
    survey_s: float = 15.0
    firewalld_s: float = 120.0
    answer_s: float = 0.3
    lookup_s: float = 0.5


class KernelRules:
    """The service network component that manages kernel rules. It is also a task start hook.

    `tasks` is a live mapping that other code modifies. `on_host_changed` is called when the host's nftables rules or
    routes have changed.
    """

    def __init__(
        self,
        settings: AgentSettings,
        agent_id: str,
        tasks: Mapping[str, LocalTask],
        on_changed: Callable[[], None],
        periods: RuleTimings | None = None,
    ) -> None:
        self.on_host_changed: Callable[[], None] = lambda: None
        self._settings = settings
        self._tasks = tasks
        self._on_changed = on_changed
        self._periods = periods or RuleTimings()
        self._footprint = read_footprint(settings.data_dir, read_boot_id())
        self._has_rules = has_footprint(settings.data_dir)
        self._queries = ExternalQueries(settings.docker_host, agent_id, self._footprint)
        self._writer = RuleWriter(settings, self._footprint.forwarding)
        # A single thread serializes the writer's calls, even if a caller is canceled while it waits.
        self._thread = ThreadPoolExecutor(1, "kernel-rules")
        self._resetter = ConnectionResetter(self._run_in_thread)
        self._services: ServiceMap | None = None
        self._fallback_map: ServiceMap | None = None
        self._stale = asyncio.Event()
        self._fault = ""
        self._status = NodeNetwork()
        self._firewall = self._queries.firewalld
        self._openings: list[Opening] = []
        self._bridge_networks: dict[str, set[str]] = {}

    def start_without_map(self, was_damaged: bool) -> None:
        """Block outside access to private ports when the agent starts without a stored service map. A fallback service
        map is used.

        Does nothing if this node has never had a map, because its cluster may not use private ports.
        """
        if was_damaged or self._has_rules:
            self._services = self._fallback_map = build_fallback_map(
                self._footprint.admitted, self._footprint.left_open
            )

    async def apply(self, services: ServiceMap, secrets: ProxySecrets) -> None:
        if parse_network(services.service_range) is None:
            return
        before, self._services = self._services, services
        if before is not None and self._have_tasks_joined(before, services):
            await self._queries.refresh_docker()
        self._footprint.admitted, self._footprint.left_open = list_admitted(services), list_open_workloads(services)
        if lookups := self._queries.look_up(list_host_names(services), again=False):
            await asyncio.wait(lookups, timeout=self._periods.lookup_s)
        await self._write()

    async def redirect_dns(self, port: int) -> None:
        """Redirect DNS queries from local tasks to the given local port. Port 0 disables the redirect."""
        if port != self._footprint.names_port:
            self._footprint.names_port = port
            await self._write()

    async def set_docker_rules_missing(self, missing: bool) -> None:
        """Add or remove the rules that keep containers connected while Docker's own rules are missing."""
        if missing != self._footprint.docker_rules_missing:
            self._footprint.docker_rules_missing = missing
            await self._write()

    def reserve_address(self, desired: TaskDesired, attempt: int, subnet: IPv4Network) -> str:
        """Reserve and return an IP address for a container, or return "" if no address is free.

        The reservation takes effect in `before_start`.
        """
        key, active = attempt_key(desired.id, attempt), self._list_active_attempts()
        reserved = {other: ip for other, ip in self._footprint.reserved.items() if other in active and other != key}
        # A container can be started again only with the address of its previous attempt.
        own = attempt_key(desired.id, attempt - 1) if desired.reuses_container else ""
        others = (addresses for other, addresses in self._footprint.containers.items() if other != own)
        taken = {*reserved.values(), *(ip for addresses in others for ip in addresses)}
        address = self._footprint.reserved.get(key, "")
        if not address or IPv4Address(address) not in subnet:
            address = choose_address(subnet, desired.id if desired.reuses_container else key, taken)
        self._footprint.reserved = reserved | {key: address}
        return address

    def list_members(self, services: ServiceMap) -> tuple[Member, ...]:
        return list_members(services, self._tasks.values(), self._footprint.reserved, self._footprint.containers)

    def map_containers(self) -> dict[str, TaskDesired]:
        return map_containers(self._tasks.values(), self._footprint.reserved, self._footprint.containers)

    async def before_start(self, desired: TaskDesired, request: StartRequest) -> StartRequest:
        """Install the nftables rules that a task needs before it starts. The rules protect the task's private ports and
        add the task to its networks.

        Raises ExecutorUnavailable if the rules cannot be updated.
        """
        if request.ports:
            active = self._list_active_attempts()
            chosen = {key: ports for key, ports in self._footprint.chosen.items() if key in active}
            self._footprint.chosen = chosen | {attempt_key(desired.id, request.attempt): request.ports}
        in_container = desired.spec.executor is ExecutorKind.DOCKER
        if self._services is None or not (request.ports or in_container):
            self._require_egress_rules(desired, request)
            return request
        if in_container:
            await self._write_for_container(self._services, desired.namespace, set(request.networks))
        else:
            await self._write()
        private_ports = {
            task_port.port
            for task_port in list_private_ports(self._services, self._list_local_ports())
            if task_port.task_id == desired.id
        }
        if self._fault and not private_ports <= {task_port.port for task_port in self._writer.own}:
            raise ExecutorUnavailable(f"cannot restrict access to the task's private ports: {self._fault}")
        if (
            self._fault
            and request.address
            and all(member.address != request.address for member in self._writer.members)
        ):
            raise ExecutorUnavailable(f"cannot add the task to its networks: {self._fault}")
        self._require_egress_rules(desired, request)
        return request

    async def _write_for_container(self, services: ServiceMap, namespace: str, networks: set[str]) -> None:
        """Update the rules for a container that is about to start. `networks` holds the IDs of its Docker networks.

        Docker is queried only if the container's bridge may be new, or if a rule refers to a container address, which
        Docker could assign to the new container.
        """
        bridge = bridge_name(namespace)
        has_bridge = any(link.name == bridge for link in self._writer.host.bridges)
        is_known = has_bridge and self._bridge_networks.get(bridge) == networks
        if not (networks and is_known) or self._list_local_ports() or self.list_members(services):
            await self._queries.refresh_docker()
        await self._write(rescan=bool(networks) and not is_known)
        if networks and not self._fault:
            self._bridge_networks[bridge] = networks

    def _require_egress_rules(self, desired: TaskDesired, request: StartRequest) -> None:
        restricted = (
            member.address for member in self._writer.members if (member.internal or member.preview) and member.address
        )
        if desired.spec.container.restricts_egress and request.address not in restricted:
            cause = self._fault or "the nftables rules for its address are not installed"
            raise ExecutorUnavailable(f"cannot block the task's internet access: {cause}")

    async def after_start(self, desired: TaskDesired, instance: Instance) -> None:
        if self._services is None or desired.spec.executor is not ExecutorKind.DOCKER:
            return
        if has_ports(desired.spec) or (desired.namespace, desired.workload) in map_networks(self._services):
            await self._queries.refresh_docker()
            await self._write()

    async def list_listening(self, task: LocalTask) -> list[Port]:
        """Return the non-loopback ports on which a running container listens. Raises OSError."""
        addresses = self._footprint.containers.get(attempt_key(task.id, task.attempt), ())
        listeners = await asyncio.to_thread(find_container_listeners, task.pid, addresses)
        return [build_discovered(PortProtocol(port.protocol), port.number) for port in listeners]

    async def after_discovery(self) -> None:
        await self._write()

    async def run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                for loop in (
                    self._run_repair_loop,
                    self._run_scan_loop,
                    self._run_conntrack_cleanup,
                    self._resetter.run,
                    self._poll_firewalld,
                ):
                    group.create_task(loop())
        finally:
            self._queries.close()
            # waits for any write in progress, so that it cannot overwrite the next agent's rules
            await self._run_in_thread(self._writer.table.close)

    def describe(self, status: NodeNetwork) -> NodeNetwork:
        """Add the status of the nftables rules to the node's network status. Suggested firewall fixes are included.

        `status` must already contain the proxy's ports, because the firewall has to allow those ports too.
        """
        agent_port = int(self._settings.listen_address.rpartition(":")[2])
        callers = self._services.trusted if self._services else ()
        openings = list(list_internal_openings(agent_port, self._writer.host, callers)) if agent_port else []
        openings += [Opening("tcp", port, port, public=True) for port in (status.http_port, status.https_port) if port]
        return replace(
            status,
            kernel_fault=self._status.kernel_fault,
            port_faults=self._status.port_faults,
            addresses=self._status.addresses,
            firewall_cures=list_fix_commands(self._firewall, openings + self._openings),
        )

    async def tear_down(self) -> None:
        self._services = None
        try:
            if self._has_rules:
                await self._run_in_thread(partial(remove_rules, self._settings.data_dir, self._footprint.boot_id))
        except OSError as error:
            logger.warning("cannot remove the agent's network rules from the kernel: {}", error)
        await self._run_in_thread(self._writer.table.close)

    async def _run_repair_loop(self) -> None:
        previous = None
        previous_signature = None
        delays = 0
        while True:
            await asyncio.sleep(self._periods.check_s)
            with suppress(OSError):  # the next host scan reports the error
                signature = await self._run_in_thread(self._read_change_signature) if self._has_rules else None
                if signature != previous_signature:
                    previous_signature = signature
                    self.on_host_changed()
                members = self.list_members(self._services) if self._services else ()
                if (
                    current := (signature, self._fault, self._list_local_ports(), members, replace(self._footprint))
                ) != previous:
                    # A scan would delay the writes for a task that is being replaced, and thus extend its downtime.
                    is_busy = any(map(_is_changing, self._tasks.values()))
                    delays = delays + 1 if is_busy and delays < _SCAN_DELAYS_MAX else 0
                    previous = None if delays else current
                    await self._write(rescan=not delays)

    async def _run_scan_loop(self) -> None:
        while True:
            if self._services is not None:
                self._queries.look_up(list_host_names(self._services), again=True)
            containers = [task for task in self._tasks.values() if task.desired.spec.executor is ExecutorKind.DOCKER]
            if containers:
                await self._queries.poll_docker({(task.id, task.attempt, task.state) for task in containers})
            await self._write(rescan=True)
            await asyncio.sleep(self._periods.survey_s)

    async def _run_conntrack_cleanup(self) -> None:
        while await self._stale.wait():
            self._stale.clear()
            with suppress(OSError):  # retried after the next write
                while self._writer.has_stale_connections:
                    await self._run_in_thread(self._writer.delete_stale_connections)
                    await asyncio.sleep(self._periods.answer_s)

    async def _poll_firewalld(self) -> None:
        while True:
            await self._queries.refresh_firewalld()
            await asyncio.sleep(self._periods.firewalld_s)

    async def _write(self, *, rescan: bool = False) -> None:
        services, local_ports = self._services, self._list_local_ports()
        if services is None:
            return
        members = self.list_members(services)
        self._has_rules |= bool(
            local_ports or members or self._footprint.names_port or any(service.ports for service in services.services)
        )
        if not self._has_rules:
            return
        try:
            write = self._writer.write_fallback if services is self._fallback_map else self._writer.write
            await self._run_in_thread(
                partial(write, services, local_ports, members, replace(self._footprint), rescan=rescan)
            )
            self._fault = ""
        except OSError as error:
            self._fault = (
                f"cannot update the agent's network rules in the kernel ({error}); the agent will keep retrying"
            )
        self._resetter.update(services, self._writer.host)
        self._stale.set()
        self._update_status(services, local_ports)

    def _update_status(self, services: ServiceMap, local_ports: list[TaskPort]) -> None:
        host, limits = self._writer.host, AgentLimits()
        status = NodeNetwork(
            kernel_fault=self._fault or "; ".join(list_faults(services, host)),
            port_faults=find_port_faults(services, host, local_ports),
            addresses=tuple(sorted(set(host.sources.values()) - {advertised_host(self._settings)})),
        )
        firewall = host.firewall or self._queries.firewalld
        port_range = range(limits.port_lowest, limits.port_highest + 1)
        openings = list(list_openings(services, host, local_ports, port_range)) if firewall else []
        wanted = (task.desired for task in self._tasks.values() if task.wanted)
        openings += list_gateway_openings(services, host, wanted, self._settings.container_range)
        if status.kernel_fault and status.kernel_fault != self._status.kernel_fault:
            logger.warning("{}", status.kernel_fault)
        if (status, firewall, openings) != (self._status, self._firewall, self._openings):
            self._status, self._firewall, self._openings = status, firewall, openings
            self._on_changed()

    def _have_tasks_joined(self, before: ServiceMap, after: ServiceMap) -> bool:
        """Return whether a workload that is running on this node belongs to a network in the new service map but
        belonged to no network in the old map.

        In that case the container's address may not be known yet.
        """
        joined = map_networks(after).keys() - map_networks(before).keys()
        running = (task.desired for task in self._tasks.values() if task.state is TaskState.RUNNING)
        return bool(joined) and any((desired.namespace, desired.workload) in joined for desired in running)

    def _list_active_attempts(self) -> set[str]:
        return {attempt_key(task.id, task.attempt) for task in self._tasks.values() if task.state in ACTIVE_STATES}

    def _list_local_ports(self) -> list[TaskPort]:
        return list_task_ports(self._tasks.values(), self._footprint.chosen, self._footprint.containers)

    def _read_change_signature(self) -> object:
        return self._writer.table.read_generation(), network_interfaces.read_signature()

    async def _run_in_thread(self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)


def _is_changing(task: LocalTask) -> bool:
    return task.state in _CHANGING_STATES or (task.state is TaskState.RUNNING and not task.ready)
