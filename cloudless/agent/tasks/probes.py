"""Run the health probes of the node's tasks, each on its own schedule.

::

    task state ──update──► one loop per probe: wait ─► check ─► count ─► `Probed` event

`core.tasks.probes` decides which probes a task needs, and this module runs them. Each probe has at most one check in
progress, so a task has at most two. Probes cannot block each other: connections use asyncio streams, and a command
counts toward its executor's `probe_starts_max` limit only until it has started.

A check times out `timeout_s` after it started to run, and its command is then killed along with its child processes. If
the agent itself was stalled during that time (suspended, or starved on a busy host), the timeout cannot be attributed
to the task, and the result is unknown.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from loguru import logger

from cloudless.adapters.http.probes import probe_http, probe_tcp
from cloudless.agent.tasks.actions.start_limiter import StartLimiter
from cloudless.agent.tasks.home_pages import NEW_VERSION_TIMEOUT_S, PageFailure, check_required_pages, find_page_error
from cloudless.agent.tasks.port_checks import PortFailure, PortWatch, check_port
from cloudless.core.model import ExecutorKind, Probe, ProbeKind, Route
from cloudless.core.tasks.probes import (
    ProbeAnswer,
    ProbeCounts,
    choose_startup_period_s,
    count,
    evaluate_probe,
    first_try_s,
    is_port_check,
    measure_grant_s,
    merge_image_healthcheck,
    next_startup_try_s,
    next_try_s,
    probes_of,
)
from cloudless.core.tasks.readiness_budget import PageWait, ReadinessBudget
from cloudless.core.tasks.state_machine_types import LocalTask, PagesChecked, Probed, ProbePurpose
from cloudless.core.text.page_errors import describe_page_error
from cloudless.errors import ExecutorError, NotFound, PermanentError
from cloudless.ports import Clock, ExecRequest, Executor, StartRequest

OUTPUT_BYTES_MAX = 200
STALL_THRESHOLD_S = 1.0
"""A timeout that is detected this late is attributed to the agent instead of the task."""
START_TIMEOUT_S = 60.0
"""If the executor has not started a probe command within this time, the result is unknown."""
SLOW_CHECK_S = 1.0
"""A failure after this time can be a timeout within the probe's own command."""
CHECK_LOG_MAX = 64
IMAGE_RETRY_S = 1.0
"""The delay between attempts to read the image's HEALTHCHECK while the executor is unavailable."""


class CheckResult(NamedTuple):
    """The result of one check. The last three fields are set if only a port or a page has failed."""

    answer: ProbeAnswer
    message: str = ""
    port_failure: PortFailure | None = None
    page_failure: PageFailure | None = None
    awaits_page: bool = False


@dataclass(frozen=True, slots=True)
class ProbeTarget:
    """The information needed to probe a task or run a command in it.

    `host` is the IP address of the task's ports, and `request` is the request that started the task.
    """

    host: str
    request: StartRequest
    executor: Executor


@dataclass(slots=True)
class CheckLog:
    """The checks of a task that is starting, whose queries and writes are not the work of a migration.

    `running` has the starts of the checks in progress, and `ended` has the start, the end and whether it timed out for
    the latest checks. `due_s` has the time of each probe's next check. `granted_until_s` is the end of the time that
    the settings of the probes allow for the start.
    """

    running: list[float] = field(default_factory=list)
    ended: list[tuple[float, float, bool]] = field(default_factory=list)
    due_s: dict[ProbePurpose, float] = field(default_factory=dict)
    granted_until_s: float = 0.0

    def grant(self, task: LocalTask, probe: Probe, duration_s: float) -> None:
        self.granted_until_s = max(self.granted_until_s, task.attempt_started_s + measure_grant_s(probe, duration_s))

    def is_idle(self, since_s: float) -> bool:
        return not self.running and all(ended_s <= since_s for _, ended_s, _ in self.ended[-1:])


@dataclass(slots=True)
class _Loops:
    """The probe loops of one task attempt. `suspensions` counts how often they were suspended."""

    attempt: int
    is_ready: bool
    tasks: list[asyncio.Task[None]] = field(default_factory=list)
    required_pages: tuple[Route, ...] = ()
    awaited_pages: tuple[Route, ...] = ()
    page_wait: PageWait = field(default_factory=PageWait)
    suspensions: int = 0
    log: CheckLog = field(default_factory=CheckLog)
    is_passing: bool = False
    """The latest readiness verdict. `is_ready` follows it only after it has been journaled."""


class Prober:
    """Runs the probes of all tasks on this node.

    `find` returns a task's probe target, or None if the task cannot be probed. `on_result` receives each result.
    `before_ready` is awaited before a successful readiness result is delivered. While `is_docker_failing` is set, the
    failures of containers do not use up their `ReadinessBudget`. A liveness probe does not fail a task for which
    `is_migrating` returns true. A slow check does not fail a ready task for which `is_overloaded` returns true.
    """

    def __init__(
        self,
        clock: Clock,
        starts_max: int,
        find: Callable[[LocalTask], ProbeTarget | None],
        on_result: Callable[[str, Probed | PagesChecked], None],
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        before_ready: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        self._before_ready = before_ready
        self._clock = clock
        self._find = find
        self._on_result = on_result
        self._spawn = spawn
        self._starts: defaultdict[str, StartLimiter] = defaultdict(lambda: StartLimiter(starts_max))
        self._loops: dict[str, _Loops] = {}
        self._closed = False
        self.is_docker_failing = False
        self.is_migrating: Callable[[LocalTask], bool] = lambda task: False
        self.is_overloaded: Callable[[str], bool] = lambda task_id: False
        self._suspended: Collection[str] = ()
        self.results: Counter[tuple[ProbePurpose, ProbeAnswer]] = Counter()

    def update(self, task: LocalTask) -> None:
        """Start or stop the probes of a task, depending on its current state."""
        probes = [] if self._closed else list(probes_of(task))
        pages = () if task.down_since_ms else task.desired.required_pages  # Only the first start is checked.
        has_served = (task.ready or task.down_since_ms) and not task.page_error
        awaited_pages = () if has_served else task.desired.awaited_pages
        loops = self._loops.get(task.id)
        if loops is not None and probes and loops.attempt == task.attempt:
            loops.is_ready = task.ready
            loops.required_pages = pages
            loops.awaited_pages = awaited_pages
            return
        self.forget(task.id)
        if probes:
            tasks = [self._spawn(self._probe(task, purpose, probe)) for purpose, probe in probes]
            self._loops[task.id] = _Loops(task.attempt, task.ready, tasks, pages, awaited_pages)

    def get_check_log(self, task_id: str) -> CheckLog:
        loops = self._loops.get(task_id)
        return loops.log if loops else CheckLog()

    def forget(self, task_id: str) -> None:
        """Stop probing a task."""
        loops = self._loops.pop(task_id, None)
        for loop in loops.tasks if loops else ():
            loop.cancel()

    @contextmanager
    def suspend(self, task_ids: Collection[str]) -> Iterator[None]:
        """Skip the checks of frozen tasks, and discard the results of the checks that are in progress."""
        self._suspended = task_ids
        for task_id in self._loops.keys() & task_ids:
            self._loops[task_id].suspensions += 1
        try:
            yield
        finally:
            self._suspended = ()

    def close(self) -> None:
        """Stop all probes permanently."""
        self._closed = True
        for task_id in list(self._loops):
            self.forget(task_id)

    async def _probe(self, task: LocalTask, purpose: ProbePurpose, probe: Probe) -> None:
        """Run a health probe periodically for one task attempt, until canceled."""
        if probe.of_image or probe.prefers_image:
            if (check := await self._await_healthcheck(task)) is not None:
                probe = merge_image_healthcheck(probe, check, purpose)
            elif probe.of_image:  # such a task is not started, but its image may have just been replaced
                self._on_result(task.id, Probed(task.attempt, purpose, False, "the image has no HEALTHCHECK"))
                return
        await self._run_checks(task, purpose, probe, self._loops[task.id])

    async def _run_checks(self, task: LocalTask, purpose: ProbePurpose, probe: Probe, loops: _Loops) -> None:
        counts, was_counted = ProbeCounts(), False
        budget = ReadinessBudget(probe, has_passed=purpose is ProbePurpose.LIVENESS or task.ready)
        due_s = first_try_s(task, probe, self._clock.monotonic_s())
        ports, retry_quickly = PortWatch(task, self._clock), False
        loops.log.grant(task, probe, 0.0)
        while True:
            waiting_since_s, suspensions = self._clock.monotonic_s(), loops.suspensions
            loops.log.due_s[purpose] = due_s
            await self._wait_for_check(task, due_s, ports if retry_quickly else None)
            started_s = self._clock.monotonic_s()
            due_s = min(due_s, started_s)
            wait_s = max(0.0, due_s - waiting_since_s)
            result = await self._check_and_log(task, probe, loops)
            if purpose is ProbePurpose.LIVENESS and result.answer is ProbeAnswer.FAILURE and self.is_migrating(task):
                result = CheckResult(ProbeAnswer.UNKNOWN, "the task is migrating data")
            is_slow = self._clock.monotonic_s() - started_s >= min(SLOW_CHECK_S, probe.timeout_s)
            if is_slow and loops.is_ready and result.answer is ProbeAnswer.FAILURE and self.is_overloaded(task.id):
                result = CheckResult(ProbeAnswer.UNKNOWN, "the only replica is overloaded, but it answers requests")
            counts = count(counts, result.answer)
            is_counted, failure = self._counts_as_failure(task, result), ""
            if is_counted:
                # The planned times are used, so that a stalled agent does not shorten the budget.
                timeout_s = NEW_VERSION_TIMEOUT_S if result.page_failure else probe.timeout_s
                duration_s = min(self._clock.monotonic_s() - started_s, timeout_s)
                elapsed_s = wait_s + duration_s if was_counted and loops.suspensions == suspensions else 0.0
                failure = _record_failure(budget, result, elapsed_s, duration_s)
            passed, was_counted = evaluate_probe(probe, counts), is_counted
            if purpose is ProbePurpose.READINESS and passed is not None:
                loops.is_passing = passed
            await self._deliver(task, result.answer, Probed(task.attempt, purpose, passed, result.message, failure))
            if result.answer is ProbeAnswer.SUCCESS:
                budget.record_success(has_passed=bool(passed))
            now_s = self._clock.monotonic_s()
            retry_quickly = not budget.has_passed and result.answer is ProbeAnswer.FAILURE
            if retry_quickly:
                period_s = choose_startup_period_s(probe, now_s - task.attempt_started_s, now_s - ports.opened_s)
                due_s = next_startup_try_s(period_s, now_s)
            elif purpose is ProbePurpose.LIVENESS and not loops.is_ready:  # Jitter must not stop the task sooner.
                due_s = max(due_s + probe.period_s, next_startup_try_s(probe.period_s, now_s))
            else:
                due_s = next_try_s(probe, due_s, now_s)

    async def _wait_for_check(self, task: LocalTask, due_s: float, ports: PortWatch | None) -> None:
        if ports is not None and (target := self._find(task)) is not None:
            await ports.wait(target.host, due_s)
        else:
            await self._clock.sleep(max(0.0, due_s - self._clock.monotonic_s()))

    def _counts_as_failure(self, task: LocalTask, result: CheckResult) -> bool:
        is_outage = self.is_docker_failing and task.desired.spec.executor is ExecutorKind.DOCKER
        return result.answer is ProbeAnswer.FAILURE and not is_outage and not result.awaits_page

    async def _deliver(self, task: LocalTask, answer: ProbeAnswer, event: Probed) -> None:
        self.results[event.purpose, answer] += 1
        if answer is ProbeAnswer.UNKNOWN:
            logger.debug("task {task}: cannot run the {} probe: {}", event.purpose.value, event.words, task=task.id)
            return
        if self._before_ready and event.purpose is ProbePurpose.READINESS and event.passed:
            await self._before_ready(task.id)
        self._on_result(task.id, event)

    async def _await_healthcheck(self, task: LocalTask) -> Probe | None:
        """Read the HEALTHCHECK instruction from the task's image, retrying until the executor responds."""
        while True:
            if (target := self._find(task)) is not None:
                with suppress(NotFound, ExecutorError):
                    return await target.executor.find_healthcheck(task.id, task.attempt)
            await self._clock.sleep(IMAGE_RETRY_S)

    async def _check_and_log(self, task: LocalTask, probe: Probe, loops: _Loops) -> CheckResult:
        log, started_s = loops.log, self._clock.monotonic_s()
        log.running.append(started_s)
        result = await self._check_unless_suspended(task, probe, loops)
        log.running.remove(started_s)
        ended_s = self._clock.monotonic_s()
        log.grant(task, probe, min(ended_s - started_s, probe.timeout_s))
        check = started_s, ended_s, ended_s - started_s >= probe.timeout_s
        log.ended = [] if loops.is_ready else [*log.ended[1 - CHECK_LOG_MAX :], check]
        return result

    async def _check_unless_suspended(self, task: LocalTask, probe: Probe, loops: _Loops) -> CheckResult:
        if (target := self._find(task)) is None:
            return CheckResult(ProbeAnswer.UNKNOWN, "the task's executor is not available on this node")
        if task.id not in self._suspended:
            suspensions = loops.suspensions
            result = await self._check(task, probe, target)
            if result.answer is ProbeAnswer.SUCCESS and not (loops.is_ready or loops.is_passing):
                result = await _check_requirements(task, probe, target, loops.required_pages)
            if result.answer is ProbeAnswer.SUCCESS and loops.awaited_pages and is_port_check(probe):
                result = await self._check_awaited_pages(task, probe, target, loops)
            if loops.suspensions == suspensions:
                return result
        return CheckResult(ProbeAnswer.UNKNOWN, "the task was frozen for a backup")

    async def _check_awaited_pages(
        self, task: LocalTask, probe: Probe, target: ProbeTarget, loops: _Loops
    ) -> CheckResult:
        """Report the result of the pages before the task can become ready. They never make a ready task unready."""
        routes, started_s = loops.awaited_pages, self._clock.monotonic_s()
        error = await find_page_error(target.host, task, routes)
        if error is not None:
            loops.page_wait.record_failure(error.status, started_s, self._clock.monotonic_s())
            error = replace(error, is_overdue=loops.page_wait.is_overdue(probe.start_period_s))
        self._on_result(task.id, PagesChecked(task.attempt, error))
        if error is None or loops.is_ready or loops.is_passing or not loops.page_wait.delays_readiness(routes):
            return CheckResult(ProbeAnswer.SUCCESS)
        return CheckResult(ProbeAnswer.FAILURE, describe_page_error(error), awaits_page=True)

    async def _check(self, task: LocalTask, probe: Probe, target: ProbeTarget) -> CheckResult:
        if is_port_check(probe):
            return CheckResult(ProbeAnswer.SUCCESS)
        if probe.kind is ProbeKind.EXEC:
            return await self._check_exec(probe, target)
        port = task.ports.get(probe.port)
        if port is None:
            return CheckResult(
                ProbeAnswer.FAILURE, f"probe port {probe.port} is not declared in the task's `ports` field"
            )
        check = (
            probe_tcp(target.host, port) if probe.kind is ProbeKind.TCP else probe_http(target.host, port, probe.path)
        )
        deadline_s = self._clock.monotonic_s() + probe.timeout_s
        try:
            async with asyncio.timeout(probe.timeout_s):
                error = await check
        except TimeoutError:
            return self._classify_timeout(deadline_s, f"port {port} did not respond within {probe.timeout_s:g} s")
        return CheckResult(ProbeAnswer.FAILURE if error else ProbeAnswer.SUCCESS, error)

    async def _check_exec(self, probe: Probe, target: ProbeTarget) -> CheckResult:
        try:
            return await self._run(probe, target)
        except PermanentError as error:
            return CheckResult(ProbeAnswer.FAILURE, str(error))
        except (NotFound, ExecutorError, OSError) as error:
            # The attempt has just exited or its executor is unavailable, so the task's health is unknown.
            return CheckResult(ProbeAnswer.UNKNOWN, str(error))

    async def _run(self, probe: Probe, target: ProbeTarget) -> CheckResult:
        request = ExecRequest(attempt=target.request, command=probe.command)
        async with AsyncExitStack() as stack:
            try:
                async with asyncio.timeout(START_TIMEOUT_S), self._starts[target.executor.name].hold():
                    execution = await stack.enter_async_context(target.executor.exec(request))
            except TimeoutError:
                return CheckResult(ProbeAnswer.UNKNOWN, f"the probe command did not start within {START_TIMEOUT_S:g} s")
            output, deadline_s = b"", self._clock.monotonic_s() + probe.timeout_s
            try:
                async with asyncio.timeout(probe.timeout_s):
                    async for chunk in execution.output():
                        output += chunk.data[: OUTPUT_BYTES_MAX - len(output)]
            except TimeoutError:
                return self._classify_timeout(
                    deadline_s, f"the command {probe.command[0]} did not finish within {probe.timeout_s:g} s"
                )
            code = await execution.wait()  # already exited; executor latency does not count toward the timeout
        if code == 0:
            return CheckResult(ProbeAnswer.SUCCESS)
        message = " ".join(output.decode(errors="replace").split())
        return CheckResult(
            ProbeAnswer.FAILURE, f"{probe.command[0]} exited with code {code}" + (f": {message}" if message else "")
        )

    def _classify_timeout(self, deadline_s: float, message: str) -> CheckResult:
        """Return the result for a probe that timed out. The result is FAILURE, or UNKNOWN if the agent itself was
        stalled past `deadline_s` (monotonic time).
        """
        if self._clock.monotonic_s() - deadline_s > STALL_THRESHOLD_S:
            return CheckResult(ProbeAnswer.UNKNOWN, "the agent was stalled")
        return CheckResult(ProbeAnswer.FAILURE, message)


async def _check_requirements(
    task: LocalTask, probe: Probe, target: ProbeTarget, pages: tuple[Route, ...]
) -> CheckResult:
    for port in task.desired.spec.ports:
        if port.name in probe.required_ports and (failure := await check_port(target.host, task, port)):
            return CheckResult(ProbeAnswer.FAILURE, failure.message, failure)
    # The leader cannot know whether the image has a HEALTHCHECK, which replaces the home page check.
    if pages and is_port_check(probe) and (page := await check_required_pages(target.host, task, pages)):
        return CheckResult(ProbeAnswer.FAILURE, page.message, page_failure=page)
    return CheckResult(ProbeAnswer.SUCCESS)


def _record_failure(budget: ReadinessBudget, result: CheckResult, elapsed_s: float, duration_s: float) -> str:
    if page := result.page_failure:
        return budget.record_page_failure(page.message, elapsed_s, page.status)
    if port := result.port_failure:
        return budget.record_port_failure(port.message, elapsed_s, listens_elsewhere=port.listens_elsewhere)
    return budget.record_check_failure(result.message, elapsed_s, duration_s)
