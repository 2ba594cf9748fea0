"""Log uncaught exceptions from all threads and asyncio tasks, so that no task fails silently."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Awaitable
from types import TracebackType
from typing import Any

from loguru import logger

from cloudless.errors import CloudlessError, InvariantBroken


def install_exception_hooks() -> None:
    """Install hooks that log uncaught exceptions in all threads."""
    sys.excepthook = _log_uncaught
    threading.excepthook = _log_thread_exception
    sys.unraisablehook = _log_unraisable


def install_loop_handler(loop: asyncio.AbstractEventLoop) -> None:
    """Install an asyncio exception handler that logs uncaught exceptions. It covers callbacks and tasks that are never
    awaited.
    """
    loop.set_exception_handler(_log_loop_exception)


def is_abandoned_failure(context: dict[str, Any]) -> bool:
    """Return whether asyncio reports an expected error of shielded work, one of whose callers has stopped waiting.

    Python 3.14 reports these errors even if another caller handles them. Only the message identifies such a report.
    """
    error = context.get("exception")
    is_expected = isinstance(error, (CloudlessError, OSError)) and not isinstance(error, InvariantBroken)
    return is_expected and context.get("message") == f"{type(error).__name__} exception in shielded future"


async def fail_on_unexpected_cancel(work: Awaitable[None], name: str) -> None:
    """Await a coroutine, and raise InvariantBroken if the coroutine is canceled unexpectedly.

    A cancellation is unexpected if the current asyncio task was not canceled itself.

    This can happen if other code cancels something that `work` is waiting for. A TaskGroup would silently continue
    without the canceled task.
    """
    try:
        await work
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
        raise InvariantBroken(
            f"{name} stopped unexpectedly because an operation that it was waiting for was canceled"
        ) from error


def _log_uncaught(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    if issubclass(kind, KeyboardInterrupt):
        sys.__excepthook__(kind, error, trace)
        return
    logger.opt(exception=(kind, error, trace)).critical("the process is exiting because of an uncaught exception")


def _log_thread_exception(args: threading.ExceptHookArgs) -> None:
    if args.exc_type is SystemExit:
        return
    error = args.exc_value or args.exc_type()
    name = args.thread.name if args.thread else "?"
    logger.opt(exception=(args.exc_type, error, args.exc_traceback)).error(
        "thread {} exited because of an uncaught exception", name
    )


def _log_unraisable(ignored: sys.UnraisableHookArgs) -> None:
    """Log an exception that Python could not raise, such as an error in a finalizer. SystemExit is ignored.

    A SystemExit that is meant to stop the thread is not an error, and it is raised again later.
    """
    if not issubclass(ignored.exc_type, SystemExit):
        sys.__unraisablehook__(ignored)


def _log_loop_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    error = context.get("exception")
    if is_abandoned_failure(context):
        logger.debug("an operation failed after its caller had stopped waiting: {}", error)
        return
    source = context.get("future") or context.get("handle")
    logger.opt(exception=error).error("{}{}", context.get("message", "asyncio"), f": {source!r}" if source else "")
