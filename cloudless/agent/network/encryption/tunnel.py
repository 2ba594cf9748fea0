"""The service network component that encrypts the traffic to other nodes. It is also a task start hook."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from loguru import logger

from cloudless.agent.network.encryption.reconciler import TunnelReconciler
from cloudless.core.model import Instance, NodeCondition, NodeNetwork, TaskDesired
from cloudless.core.model.network.encryption import ENFORCING, OFF, ON, NetworkEncryption, NodeTunnel
from cloudless.core.model.node_condition import TUNNEL_DOWN
from cloudless.core.network.encryption.tunnel_plan import describe_exposed_port
from cloudless.core.network.encryption.tunnel_status import OFF_COMMAND, describe_cause
from cloudless.core.network.service_map import ProxySecrets, ServiceMap
from cloudless.errors import ExecutorUnavailable
from cloudless.ports import StartRequest
from cloudless.settings import AgentSettings

TICK_S = 1.0


class Tunnel:
    """`plain_mode_reason` explains why the agent cannot change the host's network, and is otherwise empty."""

    def __init__(self, settings: AgentSettings, plain_mode_reason: str, on_changed: Callable[[], None]) -> None:
        self._reconciler = TunnelReconciler(settings)
        self._plain_mode_reason = plain_mode_reason
        self._on_changed = on_changed
        self._thread = ThreadPoolExecutor(1, "tunnel")
        self._services: ServiceMap | None = None
        self._applied: object = None
        self._status: NodeTunnel | None = None
        self._condition: NodeCondition | None = None
        writer = self._reconciler.writer
        self._is_present = writer.files.directory.exists() if plain_mode_reason else writer.exists()
        self._revision_min = writer.files.revision
        self._has_lost_plan = writer.files.directory.exists() and writer.files.plan is None
        """If so, encryption counts as on until a coordinator responds, because the saved map may be outdated."""

    async def restore(self) -> None:
        """Enforce the saved plan. Call this before any task or other component starts."""
        if self._is_present:
            await self._update(self._reconciler.reconcile)

    def on_map_received(self, build_map: Callable[[], ServiceMap]) -> None:
        """Accept a coordinator's map whatever its revision is, because the cluster may have been restored."""
        if (self._revision_min or self._has_lost_plan) and self._services is None:
            self._services = build_map()
        self._revision_min, self._has_lost_plan = 0, False

    async def apply(self, services: ServiceMap, secrets: ProxySecrets) -> None:
        if services.revision < self._revision_min or not services.service_range:
            return
        if self._has_lost_plan and (services.encryption or NetworkEncryption()).state != ON:
            return
        self._services = services
        if self._applied != (services.encryption, services.nodes):
            await self._update(self._reconciler.reconcile)
            self._applied = (services.encryption, services.nodes)

    async def run(self) -> None:
        try:
            while True:
                await asyncio.sleep(TICK_S)
                await self._update(self._reconciler.tick)
        finally:
            await asyncio.get_running_loop().run_in_executor(self._thread, self._reconciler.close)

    def describe(self, status: NodeNetwork) -> NodeNetwork:
        return replace(status, tunnel=self._status)

    def list_conditions(self) -> list[NodeCondition]:
        return [self._condition] if self._condition else []

    async def tear_down(self) -> None:
        if self._is_present:
            await asyncio.get_running_loop().run_in_executor(self._thread, self._reconciler.remove)

    async def before_start(self, desired: TaskDesired, request: StartRequest) -> StartRequest:
        """Raise ExecutorUnavailable if the task could send or receive plain text."""
        status = self._status or NodeTunnel()
        if self._state == ON and not status.stage:
            raise ExecutorUnavailable(
                f"the node's traffic is not encrypted: {status.error or 'the tunnel is starting'}"
            )
        ports = self._reconciler.plan.coordinator_ports
        if self._state != OFF and (reason := describe_exposed_port(desired.spec.ports, ports)):
            raise ExecutorUnavailable(reason)
        return request

    async def after_start(self, desired: TaskDesired, instance: Instance) -> None:
        """Do nothing, because the tunnel does not depend on tasks."""

    @property
    def _state(self) -> str:
        if self._services is None:
            return ON if self._reconciler.plan.stage or self._has_lost_plan else OFF
        return (self._services.encryption or NetworkEncryption()).state

    async def _update(self, step: Callable[[ServiceMap | None], NodeTunnel | None]) -> None:
        status = None
        if self._plain_mode_reason and self._state != OFF:
            status = NodeTunnel(error=f"cannot use WireGuard: {self._plain_mode_reason}")
        elif self._is_present or self._state != OFF:
            self._is_present, services = True, self._services
            status = await asyncio.get_running_loop().run_in_executor(self._thread, step, services)
            self._is_present = status is not None or services is None
        _log_changes(self._status or NodeTunnel(), status or NodeTunnel())
        condition = self._build_condition(status) if status else None
        if (status, condition) != (self._status, self._condition):
            self._status, self._condition = status, condition
            self._on_changed()

    def _build_condition(self, status: NodeTunnel) -> NodeCondition | None:
        if self._state != ON or not (self._plain_mode_reason or self._reconciler.is_isolated):
            return None
        cause = describe_cause(status.faults.values()) if status.faults else "it has not connected yet"
        return NodeCondition(
            kind=TUNNEL_DOWN,
            message="the tunnel is down, so tasks cannot reach other nodes: " + (status.error or cause),
            fix=f"Remove the cause, or run {OFF_COMMAND}.",
            transient=not (status.error or status.faults),
            since_ms=self._condition.since_ms if self._condition else int(time.time() * 1000),
        )


def _log_changes(before: NodeTunnel, after: NodeTunnel) -> None:
    if after.error and after.error != before.error:
        logger.warning("{}", after.error)
    if (before.stage == ENFORCING) != (after.stage == ENFORCING):
        logger.info("the encryption of the traffic to other nodes is {}", ON if after.stage == ENFORCING else OFF)
    for node_id in sorted(after.faults.keys() - before.faults.keys()):
        logger.warning("the tunnel to node {node} is broken: {}", describe_cause([after.faults[node_id]]), node=node_id)
    for node_id in sorted({*after.connected} - {*before.connected}):
        logger.info("the tunnel to node {node} works", node=node_id)
