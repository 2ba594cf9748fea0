"""Take the node's tasks out of service and stop them, because the host is shutting down or rebooting.

The sessions, the service network and the task runner keep running during these steps:

1. The agent reports the `shutting-down` condition, so the leader starts to replace the tasks that can move. The
   proxy's health endpoint starts to fail.
2. A task that is the last one to serve its service keeps serving until its replacement is ready. A task with
   automatic failover keeps serving until the standby's node has its image.
3. If load balancers are configured, they get time to notice the failing health check. The node's proxy then closes its
   ports and finishes its requests.
4. The frontend tasks, and then all other tasks, are drained and stopped as in a rollout. They resume after the boot,
   unless their restart policy is NEVER and the shutdown was not requested by `node reboot`.
5. The standbys of protected volumes receive the last writes, and take over if their failover is automatic.

Every step has a time limit, so the shutdown also completes without a coordinator or without Docker.

On SIGTERM, the agent takes these steps only if systemd reports that the whole host is shutting down. A task that does
not resume fails only after the boot, because the leader would not replace a finished task while the host is off.

The agent extends systemd's stop timeout as needed, but systemd forces the shutdown after 30 minutes. After the boot,
the agent waits up to 30 seconds for a coordinator to confirm its tasks, because they may have been replaced.
Interrupted jobs and tasks with `stopAfter` wait indefinitely.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from loguru import logger

from cloudless.adapters.host.shutdown_detection import is_reboot_planned
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import ExecutorKind, NodeCondition, TaskState
from cloudless.core.model.node_condition import SHUTTING_DOWN
from cloudless.core.model.service import resolve_drain_timeout_s
from cloudless.core.network.map.local_task_endpoints import DRAIN_MAX_S, find_request_wait_s
from cloudless.core.network.service_map import ServiceMap
from cloudless.core.network.shutdown_order import awaits_replacement, find_service, is_frontend
from cloudless.core.tasks.state_machine import PLANNED_REBOOT
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

REPLACEMENT_WAIT_S = 20.0
LOAD_BALANCER_WAIT_S = 10.0
"""How long the proxy keeps accepting connections after its health endpoint has started to fail."""
START_WAIT_S = 5.0
"""How long to wait for tasks that are starting. A start that has not completed by then is repeated after the boot."""
EXIT_MARGIN_S = 5.0
REPORT_WAIT_S = 2.0
STANDBY_WAIT_S = 30.0
POLL_S = 0.05
PROGRESS_PERIOD_S = 2.0

_ALIVE = (TaskState.RUNNING, TaskState.STOPPING)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostShutdown:
    """The shutdown procedure of an agent.

    - `report_condition` reports a condition, and returns whether the leader can now act on it.
    - `has_runtime_failed` returns whether Docker is down or hung.
    - `is_standby_downloading` returns whether a node that will take over a volume still lacks an image.
    - `report_progress` is called regularly, so that systemd does not kill the agent during a long grace period.
    - `wait_for_standbys` returns when the standbys of the node's volumes are up to date.
    """

    runner: TaskRunner
    network: ServiceNetwork
    reports: ReportBuffer
    clock: Clock
    report_condition: Callable[[NodeCondition], Awaitable[bool]]
    has_runtime_failed: Callable[[], bool]
    is_standby_downloading: Callable[[], bool]
    report_progress: Callable[[], None]
    wait_for_standbys: Callable[[], Awaitable[None]]

    async def run(self, *, reboot: bool) -> None:
        progress = asyncio.create_task(self._keep_reporting_progress(), name="shutdown-progress")
        try:
            self.runner.suspend_starts()
            close_at_s = self.clock.monotonic_s() + self._announce_shutdown()
            condition = _build_condition(self.clock.wall_ms(), reboot=reboot)
            if await self.report_condition(condition):
                await self._wait_for_replacements()
            await self.clock.sleep(max(0.0, close_at_s - self.clock.monotonic_s()))
            await self._stop_serving()
            await self._wait_until(lambda: not self.reports.pending_count, REPORT_WAIT_S)
            await self._update_standbys()
            if not reboot:  # The condition remains in the node's record for as long as the host is off.
                await self.report_condition(replace(condition, message="the host was shut down"))
        finally:
            progress.cancel()

    def _announce_shutdown(self) -> float:
        """Make the proxy's health endpoint fail, and return the time that load balancers need to notice it."""
        is_listening, services = self.network.announce_shutdown(), self._services
        has_load_balancers = services.trusted_proxies or services.proxy_protocol_from
        return LOAD_BALANCER_WAIT_S if is_listening and has_load_balancers else 0.0

    async def _wait_for_replacements(self) -> None:
        def is_done() -> bool:
            running = self._list_tasks(TaskState.RUNNING)
            if running and self.is_standby_downloading():
                return False
            return not any(awaits_replacement(task, self._services) for task in running)

        if not is_done():
            logger.info("waiting up to {:g} s for other nodes to take over services", REPLACEMENT_WAIT_S)
            await self._wait_until(is_done, REPLACEMENT_WAIT_S)

    async def _update_standbys(self) -> None:
        try:
            async with asyncio.timeout(STANDBY_WAIT_S):
                await self.wait_for_standbys()
        except (CloudlessError, OSError) as error:
            reason = f"timed out after {STANDBY_WAIT_S:g} s" if isinstance(error, TimeoutError) else error
            logger.warning("the standbys of this node's volumes may lack the last writes: {}", reason)

    async def _stop_serving(self) -> None:
        routed = [service for service in self._services.services if service.routes]
        timeouts_s = [resolve_drain_timeout_s(service.drain_timeout_s) for service in routed]
        await self.network.close_proxy(max(timeouts_s, default=0.0))
        frontends = {task.id: task for task in self._list_tasks(*_ALIVE) if is_frontend(task, self._services)}
        await self._stop_tasks(list(frontends.values()))
        await self._wait_until(lambda: not self._list_tasks(TaskState.STARTING), START_WAIT_S)
        await self._stop_tasks([task for task in self._list_tasks(*_ALIVE) if task.id not in frontends])

    async def _stop_tasks(self, tasks: Sequence[LocalTask]) -> None:
        if not tasks:
            return
        logger.info("stopping {} tasks", len(tasks))
        reason = PLANNED_REBOOT if is_reboot_planned() else ""
        for task in tasks:
            self.runner.interrupt(task.id, reason)
        await self.clock.sleep(POLL_S)
        limit_s = max(map(self._find_stop_limit_s, tasks))
        await self._wait_until(lambda: not any(self._is_awaited(task.id) for task in tasks), limit_s)
        for task in self._list_tasks(*_ALIVE):
            if any(task.id == stopped.id for stopped in tasks):
                logger.error("task {task} did not stop; the operating system will terminate it", task=task.id)

    def _find_stop_limit_s(self, task: LocalTask) -> float:
        drain_s = max(DRAIN_MAX_S, find_request_wait_s(task, 0.0, find_service(task, self._services)))
        return drain_s + task.desired.spec.stop_grace_s + EXIT_MARGIN_S

    def _is_awaited(self, task_id: str) -> bool:
        task = self.runner.tasks.get(task_id)
        if task is None or task.state not in _ALIVE:
            return False
        if task.desired.spec.executor is ExecutorKind.DOCKER and self.has_runtime_failed():
            # The container cannot be stopped, but it may still serve requests and must be taken out of service.
            return (task.state is TaskState.RUNNING and not task.unhealthy) or self.network.drain.is_draining(task_id)
        return True

    def _list_tasks(self, *states: TaskState) -> list[LocalTask]:
        return [task for task in self.runner.tasks.values() if task.state in states]

    @property
    def _services(self) -> ServiceMap:
        return self.network.local_map.assembly.build(self.network.local_map.revision)

    async def _wait_until(self, is_done: Callable[[], bool], limit_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                while not is_done():
                    await self.clock.sleep(POLL_S)

    async def _keep_reporting_progress(self) -> None:
        while True:
            self.report_progress()
            await self.clock.sleep(PROGRESS_PERIOD_S)


def _build_condition(now_ms: int, *, reboot: bool) -> NodeCondition:
    return NodeCondition(
        kind=SHUTTING_DOWN,
        message="the host is rebooting" if reboot else "the host is shutting down",
        fix=(
            "Wait for the host to boot. If it does not come back, check its console."
            if reboot
            else "Power the host on again. If you no longer need it, run `cloudless node remove`."
        ),
        since_ms=now_ms,
        transient=reboot,
    )
