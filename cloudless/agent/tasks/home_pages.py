"""Probe the home pages of this node's tasks for a release (`core.orchestration.start_first.home_page_check`)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, NamedTuple

from cloudless.adapters.http.page_probe import RESPONSE_TIMEOUT_S, PageProbe
from cloudless.core.model import BaselineRequest, PageBaseline, PageError, Route, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.text.page_errors import SKIP_CHECK_ADVICE, describe_page_error

NEW_VERSION_TIMEOUT_S = 30.0
"""Longer than the timeout of the baseline, so that a page that was already slow does not fail a release."""


class PageFailure(NamedTuple):
    """`status` is 0 if there was no HTTP response."""

    status: int
    message: str


async def check_required_pages(host: str, task: LocalTask, routes: Sequence[Route]) -> PageFailure | None:
    if (error := await find_page_error(host, task, routes)) is None:
        return None
    message = f"{describe_page_error(error)}, but it worked before this release ({SKIP_CHECK_ADVICE})"
    return PageFailure(error.status, message)


async def find_page_error(host: str, task: LocalTask, routes: Sequence[Route]) -> PageError | None:
    statuses = await fetch_statuses(host, task, routes, NEW_VERSION_TIMEOUT_S)
    errors = (PageError(page=page, status=status) for page, status in statuses.items() if not _is_working(status))
    return next(errors, None)


async def fetch_statuses(host: str, task: LocalTask, routes: Sequence[Route], timeout_s: float) -> dict[str, int]:
    """Return the status of each home page. The probes have their own threads, because a page may hang."""
    served = (route for route in routes if route.port in task.ports)
    probes = {route.home_page: PageProbe(route, (host, task.ports[route.port]), timeout_s) for route in served}
    threads = ThreadPoolExecutor(len(probes) or 1, "home-page")
    try:
        results = await asyncio.gather(*(asyncio.wrap_future(threads.submit(probe.run)) for probe in probes.values()))
    finally:
        for probe in probes.values():
            probe.abort()
        threads.shutdown(wait=False)
    return {page: result.status for page, result in zip(probes, results, strict=True)}


def _is_working(status: int) -> bool:
    return 0 < status < HTTPStatus.INTERNAL_SERVER_ERROR


@dataclass(slots=True)
class _Measurement:
    request: BaselineRequest
    probing: asyncio.Task[None]
    result: PageBaseline | None = None


class BaselineProber:
    """Answers each `BaselineRequest` once. Results are not journaled, so a restarted agent repeats the probe."""

    def __init__(
        self, host: str, spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]], report: Callable[[str], None]
    ) -> None:
        self._host = host
        self._spawn = spawn
        self._report = report
        self._measurements: dict[str, _Measurement] = {}

    def update(self, task: LocalTask) -> None:
        request = task.desired.baseline_request if task.wanted and task.state is TaskState.RUNNING else None
        existing = self._measurements.get(task.id)
        if existing is not None and existing.request != request:
            self._measurements.pop(task.id).probing.cancel()
        if request is not None and task.id not in self._measurements:
            self._measurements[task.id] = _Measurement(request, self._spawn(self._measure(task, request)))

    def find_result(self, task_id: str) -> PageBaseline | None:
        measurement = self._measurements.get(task_id)
        return measurement.result if measurement else None

    async def _measure(self, task: LocalTask, request: BaselineRequest) -> None:
        statuses = await fetch_statuses(self._host, task, request.routes, RESPONSE_TIMEOUT_S)
        if failed := [route for route in request.routes if not _is_working(statuses.get(route.home_page, 0))]:
            # A single error must not turn off the check.
            statuses |= await fetch_statuses(self._host, task, failed, RESPONSE_TIMEOUT_S)
        working = tuple(page for page, status in statuses.items() if _is_working(status))
        self._measurements[task.id].result = PageBaseline(rollout=request.rollout, working_pages=working)
        self._report(task.id)
