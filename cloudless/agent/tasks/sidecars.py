"""Keep each sidecar in the namespaces of the running container of its owner.

The leader binds a sidecar to one task on the same node (`core.orchestration.sidecars`). Every attempt of that task has
new namespaces, so the agent enforces the following, also while no coordinator is reachable:

- A sidecar starts only while its owner is running. It never gets a network of its own.
- A sidecar is stopped before its owner gets the stop signal, or as soon as the owner has exited.
- A sidecar that was stopped for this reason starts again when its owner is running again. As after a shutdown of the
  host, this does not count as a restart, and a task whose restart policy is NEVER fails instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace

from cloudless.core.model import TaskDesired, TaskState
from cloudless.core.tasks.state_machine_types import Interrupted, LocalTask
from cloudless.errors import ExecutorUnavailable
from cloudless.ports import StartRequest

EXIT_POLL_S = 0.1
EXIT_MARGIN_S = 5.0
"""How long an owner waits for its sidecars beyond their grace period."""
_HAS_CONTAINER = (TaskState.RUNNING, TaskState.STOPPING)


class Sidecars:
    """Ties the attempts of the node's sidecars to the attempts of their owners. The runner updates `tasks`."""

    def __init__(self, tasks: Mapping[str, LocalTask], post_event: Callable[[str, Interrupted], None]) -> None:
        self._tasks = tasks
        self._post_event = post_event
        self._sidecar_ids: set[str] = set()
        self._joined_attempts: dict[str, int] = {}

    def find_blocker(self, desired: TaskDesired) -> str:
        """Return why a sidecar cannot join its owner now. Return "" if it can, or if the task is not a sidecar."""
        sidecar, owner = desired.spec.container.sidecar_of, self._tasks.get(desired.owner_task_id)
        if not sidecar.workload:
            return ""
        name = f"task {desired.owner_task_id}" if desired.owner_task_id else f"workload {sidecar.workload}"
        if owner is None or owner.state is not TaskState.RUNNING or owner.unhealthy:
            return f"waiting for the sidecar's owner, {name}, to run"
        return f"waiting for the sidecar's owner, {name}, to be ready" if sidecar.when_ready and not owner.ready else ""

    def awaits_owner(self, task_id: str) -> bool:
        """Return whether an interrupted sidecar must keep waiting. If its owner is being replaced, the wait ends when
        the leader replaces the sidecar too.
        """
        task = self._tasks.get(task_id)
        return task is not None and task.interrupted and task.wanted and bool(self.find_blocker(task.desired))

    def add_to(self, request: StartRequest, desired: TaskDesired) -> StartRequest:
        """Add the owner's running attempt to a start request. Raises ExecutorUnavailable if there is none."""
        if not desired.spec.container.sidecar_of.workload:
            return request
        if blocker := self.find_blocker(desired):
            raise ExecutorUnavailable(blocker)
        attempt = self._joined_attempts[desired.id] = self._tasks[desired.owner_task_id].attempt
        return replace(request, owner=(desired.owner_task_id, attempt))

    def after_step(self, task: LocalTask) -> None:
        """Interrupt the running sidecars whose owner has exited. Call this after each change of a task."""
        if task.desired.owner_task_id:
            self._sidecar_ids.add(task.id)
        for sidecar in self._list_sidecars():
            if task.id in (sidecar.id, sidecar.desired.owner_task_id) and not self._is_attached(sidecar):
                self._interrupt(sidecar)

    async def stop_before(self, owner: LocalTask) -> None:
        """Stop the sidecars of a task that is about to get its stop signal, and wait until they have exited.

        A task with `stopAfter` does not wait, because its replacement relies on the time at which it stops.
        """
        if owner.desired.spec.stop_after_s or not (running := self._list_running(owner)):
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(max(task.desired.spec.stop_grace_s for task in running) + EXIT_MARGIN_S):
                while running := self._list_running(owner):
                    for sidecar in running:
                        self._interrupt(sidecar)
                    await asyncio.sleep(EXIT_POLL_S)

    def forget(self, task_id: str) -> None:
        self._sidecar_ids.discard(task_id)
        self._joined_attempts.pop(task_id, None)

    def _list_sidecars(self) -> list[LocalTask]:
        return [self._tasks[task_id] for task_id in sorted(self._sidecar_ids)]

    def _list_running(self, owner: LocalTask) -> list[LocalTask]:
        sidecars = (task for task in self._list_sidecars() if task.desired.owner_task_id == owner.id)
        return [sidecar for sidecar in sidecars if sidecar.state in _HAS_CONTAINER]

    def _is_attached(self, sidecar: LocalTask) -> bool:
        """Return whether the container that a sidecar has joined is still running."""
        owner = self._tasks.get(sidecar.desired.owner_task_id)
        if owner is None or owner.state not in _HAS_CONTAINER:
            return False
        if sidecar.id in self._joined_attempts:
            return self._joined_attempts[sidecar.id] == owner.attempt
        return owner.started_at_ms <= sidecar.started_at_ms  # An earlier agent process has started the sidecar.

    def _interrupt(self, sidecar: LocalTask) -> None:
        if sidecar.state is TaskState.RUNNING and not sidecar.unhealthy:
            self._post_event(sidecar.id, build_interruption(sidecar))


def build_interruption(sidecar: LocalTask) -> Interrupted:
    return Interrupted(f"interrupted because the sidecar's owner, task {sidecar.desired.owner_task_id}, stopped")
