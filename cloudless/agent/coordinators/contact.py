"""Know when a coordinator last answered, and stop what must not go on without one. See `core.tasks.disconnected`.

An answer counts from when it was asked for: nothing else says that the coordinators heard this agent. So neither what
was on its way while the machine slept nor a connection that is dead in one direction gains a task time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from loguru import logger

from cloudless.agent.coordinators.assignments import Gate
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.tasks.disconnected import (
    ASK_SHARE,
    LastContact,
    TaskLimit,
    describe_overdue,
    find_limits,
    find_overdue,
    note_period_s,
    patience_s,
)
from cloudless.ports import Clock

LOOK_PERIOD_S = 0.25

FeedWatchdog = Callable[[float, Sequence[TaskLimit]], None]
"""Tell whoever outlives the agent when a coordinator last answered, and the tasks' limits. Called in a thread; raises
OSError if nobody does."""


class Contact:
    """The agent's touch with the cluster; `hear` is called with every word of a coordinator. `run` it."""

    def __init__(self, gate: Gate, runner: TaskRunner, clock: Clock, boot_id: str, feed: FeedWatchdog) -> None:
        self._gate = gate
        self._runner = runner
        self._clock = clock
        self._boot_id = boot_id
        self._feed = feed
        self._feeding = asyncio.Lock()
        self._fed: tuple[float, tuple[TaskLimit, ...]] | None = None
        self._unwatched = ""
        self._word = gate.head.last_word
        self._heard_s = self._word.heard_s
        self._stopped: set[str] = set()
        self._asked_s = 0.0

    def hear(self, asked_s: float) -> None:
        """Take a word that answers what was said at `asked_s`; 0: it answers nothing."""
        self._heard_s = self._clock.monotonic_s()
        if asked_s and (self._word.boot_id != self._boot_id or asked_s > self._word.heard_s):
            self.look()  # it does not save what was overdue before it came
            self._word = LastContact(asked_s, self._boot_id)

    def silence_s(self) -> float:
        """Return for how long no coordinator was heard."""
        return LastContact(self._heard_s, self._word.boot_id).silence_s(self._clock.monotonic_s(), self._boot_id)

    def look(self) -> None:
        """Stop what has gone on for too long."""
        silence_s = self.unanswered_s()
        self._stopped &= self._runner.tasks.keys()
        for task_id in find_overdue(self._runner.tasks.values(), silence_s):
            if task_id in self._stopped:
                continue  # being written down
            self._stopped.add(task_id)
            words = describe_overdue(self._runner.tasks[task_id], silence_s)
            logger.warning("task {task}: {}", words, task=task_id)
            self._runner.stop(task_id, words)

    async def run(self, ask: Callable[[], None]) -> None:
        """Look again and again, and keep a note of the last answer on disk; `ask` makes coordinators answer.

        Each in a loop of its own: a disk that hangs must not keep tasks from being stopped.
        """

        async def look() -> None:
            self.look()
            self._ask_in_time(ask)

        async with asyncio.TaskGroup() as loops:
            for step in (look, self._note, self._tell_watchdog):
                loops.create_task(_repeat(step))

    async def find_hindrance(self) -> str:
        """Return why no task may start now, "" if it may: the watchdog knows its limit, the disk the last answer.

        An agent that was frozen may see a task's end, and restart it, before it looks at the clock.
        """
        self.look()
        if find_overdue(self._runner.tasks.values(), self.unanswered_s()):
            return "tasks that are over their stopAfter are being stopped"
        await self._tell_watchdog()
        await self._note()
        return self._unwatched

    async def _tell_watchdog(self) -> None:
        async with self._feeding:
            if self._word.boot_id != self._boot_id:
                return  # no coordinator has answered yet: no task with a limit runs
            limits = find_limits(self._runner.tasks.values())
            news = (self._word.heard_s if limits else 0.0, limits)
            if news != self._fed:
                try:
                    await asyncio.to_thread(self._feed, *news)
                except OSError as error:  # no more processes or files, say: tried again at the next look
                    words = f"no watchdog over tasks with stopAfter can be started: {error.strerror or error}"
                    if limits and words != self._unwatched:
                        logger.warning("{}", words)
                    self._unwatched = words if limits else ""
                    return
                self._fed, self._unwatched = news, ""

    def unanswered_s(self) -> float:
        """Return for how long no coordinator has answered: what `stopAfter` goes by."""
        return self._word.silence_s(self._clock.monotonic_s(), self._boot_id)

    def _ask_in_time(self, ask: Callable[[], None]) -> None:
        now_s, silence_max_s = self._clock.monotonic_s(), ASK_SHARE * patience_s(self._runner.tasks.values())
        if min(self.unanswered_s(), now_s - self._asked_s) >= silence_max_s:
            self._asked_s = now_s
            ask()

    async def _note(self) -> None:
        period_s = note_period_s(self._runner.tasks.values())
        noted = self._gate.head.last_word
        if period_s is None or self._word == noted:
            return
        if noted.boot_id != self._word.boot_id or self._word.heard_s - noted.heard_s >= period_s:
            await self._gate.note(self._word)


async def _repeat(step: Callable[[], Awaitable[None]]) -> None:
    while True:
        await step()
        await asyncio.sleep(LOOK_PERIOD_S)
