"""Delay a task's stop signal until no node sends new connections to the task and its proxied requests have finished.

The agent first waits until the coordinators remove the task from the service map. The primary session then asks whether
all reachable nodes have applied that map revision, and which tasks are *busy* with requests from any node's proxy.
Without a coordinator, only the requests of this node's own proxy are known. `core.network.map.local_task_endpoints`
defines the timeouts.

The coordinator's confirmation does not cover this node. The agent's own entry for a task overrides the coordinator's,
so the agent can acknowledge the revision while its components still list the task. The drain therefore also waits for
the local components. The proxy has counted a task's requests only once it has applied the removal.

A task at the start of a planned gap is also busy while the services that depend on it have requests in flight (see
`core.network.map.planned_gaps`).

The last task behind a published port is stopped without a delay, because no other task could take its connections.
This does not apply if the service has or had routes. A proxy may still have requests in flight after an update has
removed the last route.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from loguru import logger

from cloudless.agent.network.change_notifier import ChangeNotifier
from cloudless.agent.network.gap_monitor import GapMonitor
from cloudless.agent.network.local_service_map import LocalMap
from cloudless.agent.network.service_map_applier import MapApplier
from cloudless.core.network.map.local_task_endpoints import find_drain_s, find_request_wait_s
from cloudless.core.network.map.service_map_entries import service_key
from cloudless.core.tasks.state_machine_types import LocalTask

SETTLE_S = 0.1
"""The time allowed for a connection that was routed to the task at the last moment to arrive and be accepted. It is
skipped for the last task behind a route, because visitors are already waiting and new connections already fail."""
SHUTDOWN_SETTLE_S = 2.0
"""Replaces SETTLE_S when the host shuts down. It also lets short requests to a service address finish, which no proxy
counts."""


class ConnectionDrain:
    """Waits for stopping tasks to be removed from the service map on all nodes, and for their requests to finish.

    `find_unanswered_s` returns the seconds since a coordinator last responded. `outcomes` counts the waits by result.
    """

    def __init__(
        self,
        local_map: LocalMap,
        applier: MapApplier,
        changes: ChangeNotifier,
        gaps: GapMonitor,
        find_unanswered_s: Callable[[], float],
    ) -> None:
        self.outcomes = Counter({"drained": 0, "timeout": 0})
        self._local_map = local_map
        self._applier = applier
        self._changes = changes
        self._gaps = gaps
        self._find_unanswered_s = find_unanswered_s
        self._awaited: list[int] = []
        self._draining: list[str] = []
        self._propagated_revision = 0
        self._busy_task_ids: frozenset[str] = frozenset()
        self._proxied_task_ids: frozenset[str] = frozenset()

    @property
    def locally_busy_task_ids(self) -> frozenset[str]:
        """Return the tasks, on any node, that the requests in flight from this node's proxy still need."""
        return self._proxied_task_ids | self._gaps.list_needed_tasks(self._proxied_task_ids)

    @property
    def awaited_revision(self) -> int:
        """Return the oldest service map revision that a draining task is waiting for, or 0 if no task is draining.

        While tasks wait only for their requests, the result is a revision that has already reached all nodes. The
        coordinator then continues to report the busy tasks.
        """
        pending = (revision for revision in self._awaited if revision > self._propagated_revision)
        return min(pending, default=max(self._awaited, default=0))

    def set_propagated_revision(self, revision: int, busy_task_ids: Iterable[str] = ()) -> None:
        """Record that all nodes have applied the given service map revision, as confirmed by a coordinator."""
        self._propagated_revision = revision
        self._busy_task_ids = frozenset(busy_task_ids)
        self._changes.notify()

    def set_locally_busy_tasks(self, task_ids: frozenset[str]) -> None:
        """Record the tasks, on any node, for which this node's proxy still has requests in flight."""
        self._proxied_task_ids = task_ids
        self._changes.notify()

    def is_draining(self, task_id: str) -> bool:
        return task_id in self._draining

    async def wait(self, task: LocalTask) -> None:
        """Wait until the task can be stopped without losing a connection or a request, or until a timeout expires."""
        unanswered_s, desired = self._find_unanswered_s(), task.desired
        removal_s = find_drain_s(task, unanswered_s)
        if not removal_s or not self._local_map.revision or self._is_last_published_task(task):
            return
        service = self._local_map.assembly.find_service(desired.namespace, desired.workload)
        requests_deadline_s = asyncio.get_running_loop().time() + find_request_wait_s(task, unanswered_s, service)
        self._draining.append(task.id)
        try:
            removed = await self._wait_for_removal(task, removal_s)
            finished = await self._wait_for_requests(task, requests_deadline_s)
        finally:
            self._draining.remove(task.id)
        self.outcomes["drained" if removed and finished else "timeout"] += 1

    def _is_last_published_task(self, task: LocalTask) -> bool:
        if task.wanted:  # A restart or a host shutdown, which other nodes have not been informed of yet.
            return False
        services = self._local_map.assembly.build(self._local_map.revision).services
        ref = (task.desired.namespace, task.desired.workload)
        service = next((service for service in services if (service.namespace, service.name) == ref), None)
        if service is None or service.routes or service.backends or self._local_map.has_had_routes(*ref):
            return False
        return any(port.published for port in service.ports)

    async def _wait_for_removal(self, task: LocalTask, limit_s: float) -> bool:
        try:
            async with asyncio.timeout(limit_s):
                await self._changes.until(lambda: not self._local_map.assembly.has_task(task.id))
                with self._await_current_revision() as revision:
                    await self._changes.until(lambda: self._propagated_revision >= revision)
                    await self._applier.wait_for(self._applier.parts, limit_s)
                    await asyncio.sleep(self._choose_settle_s(task))
        except TimeoutError:
            logger.info(
                "stopping task {task}: connection draining timed out after {:.1f} s; some nodes may still route "
                "traffic to the task",
                limit_s,
                task=task.id,
            )
            return False
        return True

    def _choose_settle_s(self, task: LocalTask) -> float:
        if task.interrupted:
            return SHUTDOWN_SETTLE_S
        service = self._local_map.assembly.get_built_service(service_key(task.desired.namespace, task.desired.workload))
        return 0.0 if service is not None and service.routes and not service.backends else SETTLE_S

    async def _wait_for_requests(self, task: LocalTask, deadline_s: float) -> bool:
        await self._applier.wait_for(["proxy"], deadline_s - asyncio.get_running_loop().time())
        if not self._is_busy(task.id):
            return True
        logger.info("stopping task {task}: waiting for its proxied requests to finish", task=task.id)
        try:
            async with asyncio.timeout_at(deadline_s):
                with self._await_current_revision():
                    await self._changes.until(lambda: not self._is_busy(task.id))
        except TimeoutError:
            logger.warning("stopping task {task} although it still has proxied requests in flight", task=task.id)
            return False
        return True

    def _is_busy(self, task_id: str) -> bool:
        return task_id in self._busy_task_ids or task_id in self.locally_busy_task_ids

    @contextmanager
    def _await_current_revision(self) -> Iterator[int]:
        revision = self._local_map.revision
        self._awaited.append(revision)
        self._changes.notify()
        try:
            yield revision
        finally:
            self._awaited.remove(revision)
            self._changes.notify()
