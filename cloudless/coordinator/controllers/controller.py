"""Define the controller interface and restart controllers that fail.

A controller waits for a state change or a deadline, calls a planner in `cloudless.core` and commits the result. The
planners make all decisions. A controller never plans from a view that is older than its own previous writes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from typing import Protocol

from cloudless.coordinator.state.failure_backoff import FailureBackoff, is_unexpected_error
from cloudless.coordinator.state.group_commit import Committer
from cloudless.observability.uncaught_errors import fail_on_unexpected_cancel
from cloudless.ports import Clock


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> None:
    """Wait until `event` is set or `timeout_s` has elapsed. A timeout of None waits indefinitely."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()


class Controller(Protocol):
    """A reconciliation loop that the leader runs for the duration of its term."""

    async def run(self, term: int, committer: Committer) -> None: ...


async def run_controllers(
    controllers: Iterable[Controller],
    term: int,
    committer: Committer,
    backoff: FailureBackoff,
    clock: Clock,
    on_started: Callable[[], None],
) -> None:
    """Run and supervise the controllers for one leadership term. Recorded failures do not outlast the term."""
    backoff.clear_all()
    try:
        async with asyncio.TaskGroup() as group:
            for controller in controllers:
                running = supervise_controller(controller, term, committer, backoff, clock)
                name = type(controller).__name__.lower()
                group.create_task(fail_on_unexpected_cancel(running, name), name=name)
            await asyncio.sleep(0)  # yield once so that every controller has started
            on_started()
    finally:
        backoff.clear_all()


async def supervise_controller(
    controller: Controller, term: int, committer: Committer, backoff: FailureBackoff, clock: Clock
) -> None:
    """Run a controller while this coordinator is the leader. After an unexpected error, the controller is restarted
    with backoff.

    Only errors that would affect every leader cause a restart. Other errors, such as an unavailable store or lost
    leadership, are propagated and end the term.
    """
    while True:
        try:
            return await controller.run(term, committer)
        except Exception as error:
            if not is_unexpected_error(error):
                raise
            delay_s = backoff.add(f"controller {type(controller).__name__}", error)
        await clock.sleep(delay_s)
