"""Stop tasks when the agent has been disconnected from all coordinators for longer than their `stopAfter` timeout.

The time of contact is when the agent sent its request, not when the response arrived, because only that proves when a
coordinator last received a message from the agent. A task's deadline is therefore not extended by a response that was
delayed while the machine was suspended, or by a connection that works in only one direction. See
`core.tasks.disconnect_timeout`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from loguru import logger

from cloudless.agent.coordinators.assignments import AssignmentGate
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.tasks.disconnect_timeout import (
    PING_AFTER_FRACTION,
    LastContact,
    TaskLimit,
    describe_overdue,
    describe_stalled,
    find_limits,
    find_overdue,
    persist_interval_s,
    shortest_stop_after_s,
)
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.ports import Clock

POLL_PERIOD_S = 0.25
UNFED_CONTACTS_MAX = 64
WATCHDOG_DELAY_S = 0.5
"""How long the watchdog waits for an update after a limit has expired."""

FeedWatchdog = Callable[[float, Sequence[TaskLimit]], None]
"""A callback that sends the time of the last coordinator contact and the task limits to the watchdog process.

The watchdog outlives the agent. The callback runs in a thread and raises OSError if no watchdog is available.
"""


class ContactMonitor:
    """Monitors the agent's contact with the coordinators and enforces `stopAfter`.

    Call `record_message` for every message from a coordinator, and keep `run` running.
    """

    def __init__(
        self, gate: AssignmentGate, runner: TaskRunner, clock: Clock, boot_id: str, feed: FeedWatchdog
    ) -> None:
        self._gate = gate
        self._runner = runner
        self._clock = clock
        self._boot_id = boot_id
        self._feed = feed
        self._feed_thread = ThreadPoolExecutor(1, "watchdog")  # slow disk operations can occupy the default pool
        self._feeding = asyncio.Lock()
        self._fed: tuple[float, tuple[TaskLimit, ...]] | None = None
        self._unfed_contacts_s: deque[float] = deque(maxlen=UNFED_CONTACTS_MAX)
        self._watchdog_error = ""
        self._last_contact = gate.head.last_contact
        self._received_s = self._last_contact.heard_s
        self._stop_reasons: dict[str, str] = {}
        self._heartbeat_sent_s = 0.0
        self._in_use = asyncio.Event()
        self._in_use.set()  # the first update replaces the watchdog of the previous agent process
        runner.stop_if_overdue = self.stop_if_overdue

    def record_message(self, sent_s: float) -> None:
        """Record the time at which the agent received a message from a coordinator.

        `sent_s` is when the agent sent the corresponding request, or 0 if the message is not a response.
        """
        self._received_s = self._clock.monotonic_s()
        if sent_s and (self._last_contact.boot_id != self._boot_id or sent_s > self._last_contact.heard_s):
            self.stop_overdue_tasks()  # a late response must not save tasks that were already overdue
            self._last_contact = LastContact(sent_s, self._boot_id)
            self._unfed_contacts_s.append(sent_s)

    def silence_s(self) -> float:
        """Return the seconds since the agent last received a message from a coordinator."""
        return LastContact(self._received_s, self._last_contact.boot_id).silence_s(
            self._clock.monotonic_s(), self._boot_id
        )

    def stop_overdue_tasks(self) -> None:
        """Stop the tasks whose `stopAfter` limit has expired."""
        for task_id in self._stop_reasons.keys() - self._runner.tasks.keys():
            del self._stop_reasons[task_id]
        for task in self._runner.tasks.values():
            self.stop_if_overdue(task)

    def stop_if_overdue(self, task: LocalTask) -> str:
        """Stop a task whose `stopAfter` limit has expired, and return the reason. Return "" for any other task."""
        if task.desired.spec.stop_after_s:  # The runner calls this method for every event of a task.
            self._in_use.set()
        if task.desired.spec.stop_after_s and task.id not in self._stop_reasons and (reason := self._find_reason(task)):
            self._stop_reasons[task.id] = reason
            logger.warning("task {task}: {}", reason, task=task.id)
            self._runner.stop(task.id, reason)
        return self._stop_reasons.get(task.id, "")

    def _find_reason(self, task: LocalTask) -> str:
        if find_overdue([task], silence_s := self.unanswered_s()):
            return describe_overdue(task, silence_s)
        if self._fed is None or self._watchdog_error:
            return ""
        # The watchdog's deadline is earlier if the agent froze before it could pass on its latest contact.
        heard_s, limits = self._fed
        age_s = self._clock.monotonic_s() - heard_s
        if find_overdue([task], age_s - WATCHDOG_DELAY_S) and any(limit.task_id == task.id for limit in limits):
            return describe_stalled(task, age_s)
        return ""

    async def run(self, send_heartbeats: Callable[[], None]) -> None:
        """Enforce the `stopAfter` limits of tasks until canceled. The loop also persists the time of the last
        coordinator contact and updates the watchdog.

        `send_heartbeats` prompts the coordinators to respond. Each job has its own loop, so that a hung disk cannot
        prevent tasks from being stopped.
        """

        async def check_deadlines() -> None:
            self.stop_overdue_tasks()
            self._send_heartbeats_if_due(send_heartbeats)

        async with asyncio.TaskGroup() as loops:
            for step in (check_deadlines, self._save_last_contact, self._update_watchdog):
                loops.create_task(self._repeat(step))

    async def _repeat(self, step: Callable[[], Awaitable[None]]) -> None:
        while True:
            await self._in_use.wait()
            await step()
            if self._fed == (0.0, ()) and not any(
                task.desired.spec.stop_after_s for task in self._runner.tasks.values()
            ):
                self._in_use.clear()
            await asyncio.sleep(POLL_PERIOD_S)

    async def find_start_blocker(self) -> str:
        """Return the reason why tasks cannot start now, or "" if they can.

        Before a task starts, the watchdog must have the task's limit, and the last contact must be saved on disk. This
        method also checks for overdue tasks, because an agent that was frozen could otherwise restart an exited task
        before it checks the clock.
        """
        self.stop_overdue_tasks()
        if find_overdue(self._runner.tasks.values(), self.unanswered_s()):
            return "the agent cannot reach a coordinator and is stopping tasks whose `stopAfter` timeout has expired"
        await self._update_watchdog()
        await self._save_last_contact()
        return self._watchdog_error

    async def _update_watchdog(self) -> None:
        async with self._feeding:
            if self._last_contact.boot_id != self._boot_id:
                return  # no coordinator has responded since boot, so no task with a limit is running
            limits = find_limits(self._runner.tasks.values())
            state = (self._last_contact.heard_s if limits else 0.0, limits)
            # The watchdog needs every contact. Otherwise it could find a longer silence than the agent did, and would
            # keep killing a task that the agent keeps restarting.
            earlier_s = list(self._unfed_contacts_s)[:-1] if limits else []
            self._unfed_contacts_s.clear()
            if state != self._fed:
                executor = self._feed_thread if limits else None
                try:
                    for heard_s in (*earlier_s, state[0]):
                        await asyncio.get_running_loop().run_in_executor(executor, self._feed, heard_s, limits)
                except OSError as error:  # for example, the process or file limit was reached; retried on the next poll
                    message = f"cannot start the watchdog that enforces `stopAfter` timeouts: {error.strerror or error}"
                    if limits and message != self._watchdog_error:
                        logger.warning("{}", message)
                    self._watchdog_error = message if limits else ""
                    return
                self.stop_overdue_tasks()  # the watchdog may have acted before it received the update
                self._fed, self._watchdog_error = state, ""

    def unanswered_s(self) -> float:
        """Return the seconds since the agent sent the most recent message that a coordinator acknowledged. The
        `stopAfter` timeout is compared with this value.
        """
        return self._last_contact.silence_s(self._clock.monotonic_s(), self._boot_id)

    def _send_heartbeats_if_due(self, send_heartbeats: Callable[[], None]) -> None:
        now_s, silence_max_s = (
            self._clock.monotonic_s(),
            PING_AFTER_FRACTION * shortest_stop_after_s(self._runner.tasks.values()),
        )
        if min(self.unanswered_s(), now_s - self._heartbeat_sent_s) >= silence_max_s:
            self._heartbeat_sent_s = now_s
            send_heartbeats()

    async def _save_last_contact(self) -> None:
        """Save the contact from which the next agent process determines which tasks the watchdog may have stopped."""
        period_s = persist_interval_s(self._runner.tasks.values())
        fed_s = self._fed[0] if self._fed else 0.0
        heard_s = self._last_contact.heard_s if self._watchdog_error else fed_s
        if period_s is None or not heard_s or self._has_unsaved_stop():
            return
        saved = self._gate.head.last_contact
        if saved.boot_id != self._boot_id or heard_s - saved.heard_s >= period_s:
            await self._gate.save_last_contact(LastContact(heard_s, self._boot_id))

    def _has_unsaved_stop(self) -> bool:
        overdue = (task for task_id in self._stop_reasons if (task := self._runner.tasks.get(task_id)))
        return any(
            (task.wanted and not is_final(task.state)) or not self._runner.is_journaled(task.id) for task in overdue
        )
