"""Try the probes of the node's tasks: each at its own time, none waiting for another.

::

    task as it is ──follow──► a loop per probe: wait ─► try ─► tally ─► tell the task's events `Probed`

What is probed follows from each task's state (`core.tasks.probes`); this only carries it out. A probe has one try
under way at most, so a task has two, and nothing is shared that one of them could hold: connections are asyncio
streams, and commands hold a place among `probe_starts_max` only until they have been started, apart for each executor.
A try ends at the probe's `timeout_s`, counted from when it began to run: what ran is killed, with all it started. When
the agent itself was held up meanwhile (stopped, or starved by a busy machine) nobody can say who was late: no answer.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from typing import Any

from loguru import logger

from cloudless.adapters.http.asking import ask_http, ask_tcp
from cloudless.agent.tasks.start_limiter import StartLimiter
from cloudless.core.model import Probe, ProbeKind
from cloudless.core.tasks.local_task import LocalTask, Probed, ProbePurpose
from cloudless.core.tasks.probes import (
    ProbeAnswer,
    ProbeCounts,
    count,
    first_try_s,
    follow_image,
    judge,
    next_try_s,
    probes_of,
)
from cloudless.errors import ExecutorError, NotFound, Permanent
from cloudless.ports import Clock, ExecRequest, Executor, StartRequest

WORDS_BYTES_MAX = 200
HELD_UP_S = 1.0
"""A time-out that is noticed so much too late was not the task's."""
START_TIMEOUT_S = 60.0
"""A command whose executor has not even started it by then was not asked."""
IMAGE_RETRY_S = 1.0
"""Between asking an executor that is away for the image's check."""

Try = tuple[ProbeAnswer, str]
"""What a try came to, and in words what was wrong ("": nothing)."""


@dataclass(frozen=True, slots=True)
class Surroundings:
    """Where a task is asked: its ports are at `host` (an IP address); `request` is what it was started with."""

    host: str
    request: StartRequest
    executor: Executor


@dataclass(slots=True)
class _Loops:
    """The loops of one attempt's probes."""

    attempt: int
    tasks: list[asyncio.Task[None]] = field(default_factory=list)


class Prober:
    """See the module. `find` returns where a task can be asked, None if nowhere; `tell` takes what became of it.

    `before_ready` is awaited before a task is told that its readiness probe has passed.
    """

    def __init__(
        self,
        clock: Clock,
        starts_max: int,
        find: Callable[[LocalTask], Surroundings | None],
        tell: Callable[[str, Probed], None],
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        before_ready: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        self._before_ready = before_ready
        self._clock = clock
        self._find = find
        self._tell = tell
        self._spawn = spawn
        self._starts: defaultdict[str, StartLimiter] = defaultdict(lambda: StartLimiter(starts_max))
        self._loops: dict[str, _Loops] = {}
        self._closed = False
        self.results: Counter[tuple[ProbePurpose, ProbeAnswer]] = Counter()

    def follow(self, task: LocalTask) -> None:
        """Probe the task as it is now: begin, go on, or end."""
        probes = [] if self._closed else list(probes_of(task))
        loops = self._loops.get(task.id)
        if loops is not None and probes and loops.attempt == task.attempt:
            return
        self.forget(task.id)
        if probes:
            tasks = [self._spawn(self._probe(task, purpose, probe)) for purpose, probe in probes]
            self._loops[task.id] = _Loops(task.attempt, tasks)

    def forget(self, task_id: str) -> None:
        """Ask the task no more."""
        loops = self._loops.pop(task_id, None)
        for one in loops.tasks if loops else ():
            one.cancel()

    def close(self) -> None:
        """Ask nobody any more."""
        self._closed = True
        for task_id in list(self._loops):
            self.forget(task_id)

    async def _probe(self, task: LocalTask, purpose: ProbePurpose, probe: Probe) -> None:
        """Try one probe of one attempt again and again, until cancelled."""
        if probe.of_image:
            check = await self._await_healthcheck(task)
            if check is None:  # such a task is not started, but its image may have been replaced just then
                self._tell(task.id, Probed(task.attempt, purpose, False, "its image has no HEALTHCHECK"))
                return
            probe = follow_image(probe, check, purpose)
        tally = ProbeCounts()
        starts = purpose is ProbePurpose.READINESS and not task.ready
        due_s = first_try_s(task, probe, self._clock.monotonic_s())
        while True:
            await self._clock.sleep(max(0.0, due_s - self._clock.monotonic_s()))
            answer, words = await self._try(task, probe)
            self.results[purpose, answer] += 1
            tally = count(tally, answer)
            if answer is ProbeAnswer.UNKNOWN:
                logger.debug("task {task}: its {} probe cannot be tried: {}", purpose.value, words, task=task.id)
            else:
                if self._before_ready and purpose is ProbePurpose.READINESS and judge(probe, tally):
                    await self._before_ready(task.id)
                self._tell(task.id, Probed(task.attempt, purpose, judge(probe, tally), words))
            starts = starts and not judge(probe, tally)
            now_s = self._clock.monotonic_s()
            hurries = starts and answer is ProbeAnswer.FAILURE
            due_s = next_try_s(probe, due_s, now_s, now_s - task.begun_s if hurries else None)

    async def _await_healthcheck(self, task: LocalTask) -> Probe | None:
        """Return the check of the attempt's image once its executor answers."""
        while True:
            if (where := self._find(task)) is not None:
                with suppress(NotFound, ExecutorError):
                    return await where.executor.find_healthcheck(task.id, task.attempt)
            await self._clock.sleep(IMAGE_RETRY_S)

    async def _try(self, task: LocalTask, probe: Probe) -> Try:
        where = self._find(task)
        if where is None:
            return ProbeAnswer.UNKNOWN, "this node has nothing that runs it now"
        if probe.kind is ProbeKind.EXEC:
            return await self._ask_exec(probe, where)
        port = task.ports.get(probe.port)
        if port is None:
            return ProbeAnswer.FAILURE, f"the task has no port {probe.port}"
        asking = ask_tcp(where.host, port) if probe.kind is ProbeKind.TCP else ask_http(where.host, port, probe.path)
        ends_s = self._clock.monotonic_s() + probe.timeout_s
        try:
            async with asyncio.timeout(probe.timeout_s):
                wrong = await asking
        except TimeoutError:
            return self._judge_lateness(ends_s, f"no answer from port {port} within {probe.timeout_s:g} s")
        return (ProbeAnswer.FAILURE, wrong) if wrong else (ProbeAnswer.SUCCESS, "")

    async def _ask_exec(self, probe: Probe, where: Surroundings) -> Try:
        try:
            return await self._run(probe, where)
        except Permanent as error:
            return ProbeAnswer.FAILURE, str(error)
        except (NotFound, ExecutorError, OSError) as error:
            # The attempt has just ended, or its executor is away: that says nothing of how the task fares.
            return ProbeAnswer.UNKNOWN, str(error)

    async def _run(self, probe: Probe, where: Surroundings) -> Try:
        request = ExecRequest(attempt=where.request, command=probe.command)
        async with AsyncExitStack() as stack:
            try:
                async with asyncio.timeout(START_TIMEOUT_S), self._starts[where.executor.name].hold():
                    execution = await stack.enter_async_context(where.executor.exec(request))
            except TimeoutError:
                return ProbeAnswer.UNKNOWN, f"not started within {START_TIMEOUT_S:g} s"
            said, ends_s = b"", self._clock.monotonic_s() + probe.timeout_s
            try:
                async with asyncio.timeout(probe.timeout_s):
                    async for chunk in execution.output():
                        said += chunk.data[: WORDS_BYTES_MAX - len(said)]
            except TimeoutError:
                return self._judge_lateness(ends_s, f"{probe.command[0]} did not end within {probe.timeout_s:g} s")
            code = await execution.wait()  # it has ended: how long its executor takes to say how is not its time
        if code == 0:
            return ProbeAnswer.SUCCESS, ""
        words = " ".join(said.decode(errors="replace").split())
        return ProbeAnswer.FAILURE, f"{probe.command[0]} ended with {code}" + (f": {words}" if words else "")

    def _judge_lateness(self, ends_s: float, words: str) -> Try:
        """Return what a time-out means that should have been noticed at `ends_s` (monotonic seconds)."""
        if self._clock.monotonic_s() - ends_s > HELD_UP_S:
            return ProbeAnswer.UNKNOWN, "the agent was held up"
        return ProbeAnswer.FAILURE, words
