"""Restart a coordinator's background tasks when they fail unexpectedly. Typical causes are an invalid record, a full
disk or a bug.

All coordinators have the same records, so an error that terminated one coordinator would terminate the others too.
Intentional shutdowns use dedicated error types and are not retried, for example when the member was removed, its data
is corrupt or the version is incompatible.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping

from cloudless.errors import CloudlessError, InvariantBroken, UserError
from cloudless.observability.uncaught_errors import fail_on_unexpected_cancel
from cloudless.ports import Clock


async def run_tasks(
    tasks: Mapping[str, Callable[[], Awaitable[None]]],
    critical: Collection[str],
    record_failure: Callable[[str, Exception], float],
    clock: Clock,
) -> None:
    """Run and supervise the named background tasks. The failure of a task in `critical` stops all tasks."""
    async with asyncio.TaskGroup() as group:
        for name, run in tasks.items():
            if name in critical:
                running = fail_on_unexpected_cancel(run(), name)
            else:
                running = supervise_task(run, name, record_failure, clock)
            group.create_task(running, name=name)


async def supervise_task(
    run: Callable[[], Awaitable[None]], name: str, record_failure: Callable[[str, Exception], float], clock: Clock
) -> None:
    """Run a background task until it returns, and restart it after each unexpected error.

    Errors that indicate an intentional shutdown are propagated. `record_failure` records the error and returns the
    seconds until the next attempt.
    """
    while True:
        try:
            return await fail_on_unexpected_cancel(run(), name)
        except Exception as error:
            if _is_intentional_shutdown(error):
                raise
            delay_s = record_failure(f"task {name}", error)
        await clock.sleep(delay_s)


def _is_intentional_shutdown(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return any(_is_intentional_shutdown(inner) for inner in error.exceptions)
    return isinstance(error, CloudlessError) and not isinstance(error, (InvariantBroken, UserError))
