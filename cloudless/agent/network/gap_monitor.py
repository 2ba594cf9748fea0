"""End each planned gap (`core.network.map.planned_gaps`) when its service accepts connections again.

A task without a readiness probe is ready as soon as it starts, so readiness alone would release the held requests
before a database listens. It is enough only for a service whose old task did not listen either, such as a worker.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from cloudless.agent.network.change_notifier import ChangeNotifier
from cloudless.agent.network.service_map_applier import MapApplier
from cloudless.agent.tasks.port_checks import accepts_connection
from cloudless.core.network.map.planned_gaps import list_tcp_endpoints
from cloudless.core.network.map.service_map_builder import MapAssembly
from cloudless.ports import Clock

DEPENDENT_DRAIN_S = 10.0
"""How long a stop waits for the requests of dependent services. The rest of their hold is left for the restart."""
SETTLE_S = 0.5
"""The time for the other nodes to learn the new task, because a released request may be processed on any of them."""
GAP_MAX_S = 300.0
POLL_S = 0.1
CLOSE_WAIT_S = 0.3

Connect = Callable[[str, int, float], Awaitable[bool]]


class GapMonitor:
    """Times the planned gaps of the local service map. `connect` has the signature of `accepts_connection`."""

    def __init__(
        self,
        assembly: MapAssembly,
        applier: MapApplier,
        changes: ChangeNotifier,
        clock: Clock,
        connect: Connect = accepts_connection,
    ) -> None:
        self._assembly = assembly
        self._applier = applier
        self._changes = changes
        self._clock = clock
        self._connect = connect
        self._watched: set[str] = set()
        self._drained: set[str] = set()

    def list_needed_tasks(self, busy_task_ids: Iterable[str]) -> set[str]:
        """Return the stopping tasks that must keep running for the requests to the given tasks."""
        draining = self._assembly.gaps - self._drained
        return self._assembly.list_needed_tasks(busy_task_ids, draining) if draining else set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            while await self._changes.until(lambda: bool(self._assembly.gaps - self._watched)):
                for key in sorted(self._assembly.gaps - self._watched):
                    self._watched.add(key)
                    group.create_task(self._watch(key), name="network-gap")

    async def _watch(self, key: str) -> None:
        started_s = self._clock.monotonic_s()
        was_listening = await self._was_listening(key)
        while key in self._assembly.gaps and not await self._stays_back(key, was_listening=was_listening):
            age_s = self._clock.monotonic_s() - started_s
            if age_s >= GAP_MAX_S:
                break
            if age_s >= DEPENDENT_DRAIN_S and key not in self._drained:
                self._drained.add(key)
                self._changes.notify()
            await self._clock.sleep(POLL_S)
        self._assembly.end_gap(key)
        self._watched.remove(key)
        self._drained.discard(key)
        self._applier.record_change()

    async def _stays_back(self, key: str, *, was_listening: bool) -> bool:
        """Check twice, because the new task can be stopped in turn, and because Docker's userland proxy can be slow to
        close the first connection to a container that does not listen.
        """
        if not await self._is_back(key, was_listening=was_listening):
            return False
        await self._clock.sleep(SETTLE_S)
        return await self._is_back(key, was_listening=was_listening)

    async def _is_back(self, key: str, *, was_listening: bool) -> bool:
        service = self._assembly.get_built_service(key)
        if service is None or all(task.doubtful for task in service.tasks):
            return False
        return not was_listening or await self._is_listening(list_tcp_endpoints(service), CLOSE_WAIT_S)

    async def _was_listening(self, key: str) -> bool:
        """The old task runs until this node has applied the gap. If it has already exited, assume that it listened."""
        service = self._assembly.get_built_service(key)
        endpoints = list_tcp_endpoints(service) if service is not None else []
        return not endpoints or await self._is_listening(endpoints, 0.0)

    async def _is_listening(self, endpoints: Iterable[tuple[str, int]], close_wait_s: float) -> bool:
        return any(await asyncio.gather(*(self._connect(host, port, close_wait_s) for host, port in endpoints)))
