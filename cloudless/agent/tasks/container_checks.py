"""Check containers without the Docker engine, while the engine is down or hung.

::

    evidence                                      running task                stopping task
    ────────────────────────────────────────────  ──────────────────────────  ─────────────
    the container's init process has exited       not ready                   STOPPED
    none of its TCP ports accepts a connection    not ready until a port does
    neither                                       unchanged                   unchanged

A running task is never reported as exited, because only the engine has its exit code, on which the restart policy
depends. A process counts as exited only if it was seen in /proc before. An agent that runs in a container itself cannot
see the processes of other containers, and relies on the ports alone.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass

from cloudless.adapters.host.procfs import is_namespace_init, start_ticks
from cloudless.adapters.http.probes import probe_tcp
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import ExecutorKind, Instance, PortProtocol, ProbeKind, TaskState
from cloudless.core.model.node_condition import RUNTIME_DOWN
from cloudless.core.tasks.discovered_ports import list_discovered
from cloudless.core.tasks.probes import is_port_check
from cloudless.core.tasks.state_machine_types import Exited, LocalTask, Probed, ProbePurpose
from cloudless.core.tasks.state_transitions import is_final

CONNECT_TIMEOUT_S = 1.0
PORT_FAILURES_MAX = 2
EXITED = "the container is no longer running"


@dataclass(slots=True)
class _Container:
    """The results of the checks of one task attempt.

    `start_ticks` is the start time of the container's init process, or None if that process is not visible. `withdrawn`
    is set while these checks are the reason why the task is not ready.
    """

    start_ticks: int | None
    port_failures: int = 0
    withdrawn: bool = False


class ContainerChecks:
    """Checks the node's container tasks. `host` is the IP address at which their ports are published."""

    def __init__(self, runner: TaskRunner, host: str) -> None:
        self._runner = runner
        self._host = host
        self._containers: dict[tuple[str, int], _Container] = {}

    def has_tasks(self) -> bool:
        """Return whether the node has a container task that has not terminated."""
        return bool(self._list_tasks())

    async def check(self, *, failing: bool, condition: str, is_slow: bool = False) -> None:
        """Record the processes of new containers, and check the containers if the engine is `failing`.

        `condition` is the kind of runtime condition that the node reports, or "". A task that was made unready is
        checked even after the engine has recovered, so that it returns to service only if it responds. If the
        engine only `is_slow`, failures of ports are counted but do not make a task unready yet.
        """
        self._runner.probes.is_docker_failing = failing
        tasks = [task for task in self._list_tasks() if task.pid]
        known, self._containers = self._containers, {}
        checks = []
        for task in tasks:
            key = task.id, task.attempt
            container = self._containers[key] = known.get(key) or _Container(_find_start_ticks(task.pid))
            if task.state is TaskState.RUNNING and (failing or container.withdrawn):
                checks.append(self._update_readiness(task, container, failing=failing, condition=condition))
            elif task.state is TaskState.RUNNING and is_slow:
                checks.append(self._check_early(task, container))
            elif task.state is TaskState.STOPPING and condition and _has_exited(task, container):
                message = "the container exited while Docker was unavailable, so its exit code is unknown"
                instance = Instance(task_id=task.id, attempt=task.attempt, running=False, message=message)
                self._runner.post_event(task.id, Exited(instance))
        await asyncio.gather(*checks)

    def _list_tasks(self) -> list[LocalTask]:
        tasks = self._runner.tasks.values()
        return [
            task for task in tasks if task.desired.spec.executor is ExecutorKind.DOCKER and not is_final(task.state)
        ]

    async def _update_readiness(self, task: LocalTask, container: _Container, *, failing: bool, condition: str) -> None:
        has_probe = task.desired.spec.readiness_probe is not None
        if has_probe and not failing:
            container.withdrawn = False  # The readiness probe can run again.
        elif error := await self._find_error(task, container, failing=failing, condition=condition):
            container.withdrawn = container.withdrawn or task.ready
            self._runner.post_event(task.id, Probed(task.attempt, ProbePurpose.READINESS, False, error))
        elif container.withdrawn:
            container.withdrawn = False
            self._runner.post_event(task.id, Probed(task.attempt, ProbePurpose.READINESS, True))

    async def _check_early(self, task: LocalTask, container: _Container) -> None:
        if await self._find_error(task, container, failing=True, condition="") == EXITED:
            await self._update_readiness(task, container, failing=True, condition="")

    async def _find_error(self, task: LocalTask, container: _Container, *, failing: bool, condition: str) -> str:
        """Return why a running task is not ready, or "" if there is no evidence of that."""
        if _has_exited(task, container):
            return EXITED
        if not failing or self._has_network_probe(task):
            return ""
        if ports := _list_tcp_ports(task):
            errors = await asyncio.gather(*map(self._connect, ports))
            container.port_failures = container.port_failures + 1 if all(errors) else 0
            return errors[0] if container.port_failures >= PORT_FAILURES_MAX else ""
        # The agent has started after Docker stopped, and Docker stops its containers unless live-restore is enabled.
        return EXITED if container.start_ticks is None and condition == RUNTIME_DOWN else ""

    def _has_network_probe(self, task: LocalTask) -> bool:
        """Return whether the task has a readiness probe that keeps running without the engine."""
        probe = task.desired.spec.readiness_probe
        if probe is None or probe.prefers_image or probe.kind is ProbeKind.EXEC or is_port_check(probe):
            return False
        return self._runner.find_executor(task.id) is not None

    async def _connect(self, port: int) -> str:
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                return await probe_tcp(self._host, port)
        except TimeoutError:
            return f"port {port} did not respond within {CONNECT_TIMEOUT_S:g} s"


def _find_start_ticks(pid: int) -> int | None:
    with suppress(OSError):
        return start_ticks(pid) if is_namespace_init(pid) else None
    return None


def _has_exited(task: LocalTask, container: _Container) -> bool:
    with suppress(OSError):
        return container.start_ticks is not None and start_ticks(task.pid) != container.start_ticks
    return False


def _list_tcp_ports(task: LocalTask) -> list[int]:
    ports = (*task.desired.spec.ports, *list_discovered(task.ports))
    return [task.ports[port.name] for port in ports if port.protocol is PortProtocol.TCP and task.ports.get(port.name)]
