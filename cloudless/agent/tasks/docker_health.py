"""Report a failure of the Docker engine as a node condition.

::

    symptom                                                    condition       reported after
    ─────────────────────────────────────────────────────────  ──────────────  ─────────────────────
    the engine's socket does not accept connections            runtime-down    `REPORT_AFTER_S`
    the socket accepts connections, but no ping is answered    runtime-hung    `REPORT_AFTER_S`
    pings are answered, but containerd does not respond        runtime-hung    `VERSION_TIMEOUT_S`

A listening socket never counts as a working engine, because systemd keeps `docker.socket` open while the engine is
stopped or fails to start. The delay hides most Docker restarts. A node on which Docker was never found has no
condition, unless it has container tasks.

A healthy engine receives only a version request every `VERSION_PERIOD_S`. The engine is pinged if that request fails
or is slow, or if the engine's event stream ends.

Containers are checked from the first symptom on (`container_checks`), so that a dead task leaves the service network
before the condition is reported. A slow version request starts these checks, but only an exited task is withdrawn
until the failure is confirmed.

During the failure, the stored state of a container task does not change, and views derive UNKNOWN from the condition.
The leader measures the grace period with its monotonic clock, so a new leader starts that period again.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable

from loguru import logger

from cloudless.adapters.docker.ping import request_version
from cloudless.adapters.host.process_priority import set_docker_priority
from cloudless.agent.tasks.container_checks import ContainerChecks
from cloudless.agent.tasks.docker_monitor import DockerMonitor
from cloudless.core.model import NodeCondition
from cloudless.core.model.node_condition import RUNTIME_DOWN, RUNTIME_FAILURES, RUNTIME_HUNG
from cloudless.ports import Clock

CHECK_PERIOD_S = 1.0
REPORT_AFTER_S = 8.0
VERSION_PERIOD_S = 4.0
VERSION_SLOW_S = 1.0
VERSION_TIMEOUT_S = 10
PRIORITY_S = 60.0
"""How long a slow engine has the agent's CPU weight. With a permanent one, each image pull would starve the tasks."""


class DockerHealth:
    """Determines the node's runtime condition. `on_change` is called when the condition appears, changes or clears."""

    def __init__(
        self, docker: DockerMonitor, containers: ContainerChecks, clock: Clock, on_change: Callable[[], None]
    ) -> None:
        self._docker = docker
        self._containers = containers
        self._clock = clock
        self._on_change = on_change
        self._condition: NodeCondition | None = None
        self._confirmed_s = 0.0
        self._failing_since_s: float | None = None
        self._version_request: asyncio.Task[bool] | None = None
        self._version_age_s = 0.0
        self._priority_until_s: float | None = 0.0  # The previous agent process may have raised the priority.

    def raise_priority(self) -> None:
        self._priority_until_s = self._clock.monotonic_s() + PRIORITY_S
        set_docker_priority(is_raised=True)

    def list_conditions(self) -> tuple[NodeCondition, ...]:
        return () if self._condition is None else (self._condition,)

    def has_runtime_failed(self) -> bool:
        return self._condition is not None and self._condition.kind in RUNTIME_FAILURES

    async def check_at_startup(self) -> None:
        """Report an unavailable engine without delay, so that restarting the agent does not clear the condition."""
        await self._check(report_after_s=0.0)

    async def run(self) -> None:
        """Check the engine and its containers periodically, until canceled."""
        async with asyncio.TaskGroup() as group:  # Slow container checks must not delay the version requests.
            group.create_task(self._watch_version())
            group.create_task(self._watch_engine())

    async def _watch_version(self) -> None:
        try:
            while True:
                await self._clock.sleep(CHECK_PERIOD_S)
                self._poll_version()
        finally:
            self._cancel_version_request()

    async def _watch_engine(self) -> None:
        while True:
            await self._clock.sleep(CHECK_PERIOD_S)
            await self._check(REPORT_AFTER_S)

    async def _check(self, report_after_s: float) -> None:
        now_s = self._clock.monotonic_s()
        version_wait_s = self._version_age_s if self._version_request is not None else 0.0
        containerd_hung = version_wait_s >= VERSION_TIMEOUT_S
        failing = (self._docker.is_failing() or containerd_hung) and self._is_needed()
        suspected = failing or version_wait_s >= VERSION_SLOW_S
        self._update_priority(is_slow=suspected)
        if not suspected:
            self._failing_since_s = None
        elif self._failing_since_s is None:
            self._failing_since_s = now_s
        failed_s = 0.0 if self._failing_since_s is None else now_s - self._failing_since_s
        if not failing:
            self._set_condition(None)
        elif self._condition is not None:
            self._update_cause(await self._describe_failure(failed_s), now_s)
        elif failed_s >= report_after_s or containerd_hung:
            self._set_condition(await self._describe_failure(failed_s))
        kind = self._condition.kind if self._condition else ""
        await self._containers.check(failing=failing, condition=kind, is_slow=suspected and not failing)

    def _update_priority(self, *, is_slow: bool) -> None:
        if is_slow:
            self.raise_priority()
        elif self._priority_until_s is not None and self._clock.monotonic_s() >= self._priority_until_s:
            self._priority_until_s = None
            set_docker_priority(is_raised=False)

    def _update_cause(self, condition: NodeCondition, now_s: float) -> None:
        """Report a different cause only if it persists. An engine that is starting looks hung for a moment."""
        if condition == self._condition:
            self._confirmed_s = now_s
        elif now_s - self._confirmed_s >= REPORT_AFTER_S:
            self._set_condition(condition)

    def _is_needed(self) -> bool:
        return self._docker.was_offered or self._containers.has_tasks()

    async def _describe_failure(self, failed_s: float) -> NodeCondition:
        kind, message, fix = await self._find_cause()
        since_ms = self._condition.since_ms if self._condition else self._clock.wall_ms() - round(failed_s * 1000)
        return NodeCondition(kind=kind, message=message, fix=fix, since_ms=since_ms)

    async def _find_cause(self) -> tuple[str, str, str]:
        """Return the kind, message and fix of the condition."""
        path = self._docker.host.removeprefix("unix://")
        if not self._docker.is_failing():
            return (
                RUNTIME_HUNG,
                "Docker cannot manage containers because containerd is not responding",
                "Run `systemctl restart containerd` on the node, and check `journalctl -u containerd` for the cause.",
            )
        if await self._docker.is_listening():
            return (
                RUNTIME_HUNG,
                "Docker is not responding",
                "Run `systemctl restart docker` on the node, and check `journalctl -u docker` for the cause.",
            )
        if os.path.exists(path) and not os.access(path, os.W_OK):
            return (
                RUNTIME_DOWN,
                f"the agent does not have permission to use the Docker socket {path}",
                "Add the agent's user to the group that owns the socket, and restart the agent.",
            )
        return (
            RUNTIME_DOWN,
            "Docker is not running",
            "Run `systemctl start docker` on the node. If Docker does not start, check `journalctl -u docker`.",
        )

    def _set_condition(self, condition: NodeCondition | None) -> None:
        if condition == self._condition:
            return
        self._condition, self._confirmed_s = condition, self._clock.monotonic_s()
        if condition is None:
            logger.info("the container runtime has recovered")
        else:
            logger.warning("this node reports {}: {}", condition.kind, condition.message)
        self._on_change()

    def _poll_version(self) -> None:
        """Send a version request if one is due, and ping the engine if the last request has failed or is slow.

        The request also detects a hung containerd. Docker answers pings and container queries without containerd, but
        it includes the version of containerd in its own version.
        """
        # Count the checks instead of comparing times, so that a stall of the agent is not mistaken for a hang.
        self._version_age_s += CHECK_PERIOD_S
        if self._docker.is_failing() or not self._is_needed():
            self._cancel_version_request()
        elif (request := self._version_request) is None:
            if self._version_age_s >= VERSION_PERIOD_S:
                self._version_request = asyncio.create_task(request_version(self._docker.host))
                self._version_age_s = 0.0
        else:
            if not (request.done() and request.result()):
                self._docker.request_probe()
            if request.done():
                self._version_request = None

    def _cancel_version_request(self) -> None:
        if self._version_request is not None:
            self._version_request.cancel()
            self._version_request = None
