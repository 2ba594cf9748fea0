"""The tasks of a simulated agent, which start and stop instantly.

To a coordinator they look like the tasks of a real agent with an instant executor: there is one report per change, the
sequence number only increases, and unassigned tasks are no longer reported.
"""

from __future__ import annotations

from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import Desired, TaskDesired, TaskObserved, TaskState
from cloudless.ports import Clock

HOST = "127.0.0.1"
PORT_LOWEST, PORT_COUNT = 20_000, 12_000


class LightTasks:
    """Applies assignments like `TaskRunner`. `started_total` counts each started task once."""

    def __init__(self, node_id: str, reports: ReportBuffer, clock: Clock) -> None:
        self._node_id = node_id
        self._reports = reports
        self._clock = clock
        self._states: dict[str, TaskState] = {}
        self._sequence = clock.wall_ms()
        self._port = 0
        self.running = 0
        self.started_total = 0

    @property
    def known(self) -> int:
        return len(self._states)

    @property
    def acknowledged(self) -> int:
        """Return how many tasks' newest report is known to be stored."""
        return len(self._states) - self._reports.pending_count

    def assign(self, desired: TaskDesired) -> None:
        known = self._states.get(desired.id)
        if desired.desired is Desired.RUNNING:
            if known is None:
                self.started_total += 1
                self._report(desired, TaskState.RUNNING)
        elif known is not TaskState.STOPPED:
            self._report(desired, TaskState.STOPPED)

    def unassign(self, task_id: str) -> None:
        state = self._states.pop(task_id, None)
        if state is not None:
            self.running -= state is TaskState.RUNNING
            self._reports.forget(task_id)

    def unassign_others(self, listed: set[str]) -> None:
        for task_id in sorted(self._states.keys() - listed):
            self.unassign(task_id)

    def _report(self, desired: TaskDesired, state: TaskState) -> None:
        self.running += (state is TaskState.RUNNING) - (self._states.get(desired.id) is TaskState.RUNNING)
        self._states[desired.id] = state
        self._sequence += 1
        ports = {port.name: port.host_port or self._next_port() for port in desired.spec.ports}
        self._reports.put(
            TaskObserved(
                task_id=desired.id,
                node_id=self._node_id,
                sequence=self._sequence,
                state=state,
                attempt=1,
                pid=1,
                host=HOST,
                ports=ports,
                started_at_ms=self._clock.wall_ms(),
                ready=state is TaskState.RUNNING,
            )
        )

    def _next_port(self) -> int:
        self._port = (self._port + 1) % PORT_COUNT
        return PORT_LOWEST + self._port
