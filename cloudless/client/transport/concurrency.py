"""Run independent blocking calls concurrently, so that they cost one round trip instead of one each.

Each function runs in a daemon thread, with the caller's cancel scope and progress handler. Use this module for short
reads, and `concurrent_changes` for writes. A job that needs cleanup after an interrupt belongs in a `BackgroundWorker`.
"""

from __future__ import annotations

import contextvars
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future, wait
from functools import partial
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")
V = TypeVar("V")

CONCURRENT_CALLS_MAX = 32


def start_in_thread(function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
    """Start a call and return its future. If nobody requests the result, an exception of the call is ignored."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(function(*args, **kwargs))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=contextvars.copy_context().run, args=(run,), name="cloudless-helper", daemon=True).start()
    return future


def map_concurrently(function: Callable[[V], T], items: Iterable[V]) -> list[T]:
    """Return the result of `function` for each item, in order.

    Raises the exception of the first item that fails, after all started calls have ended.
    """
    futures: list[Future[T]] = []
    for item in items:
        if len(futures) >= CONCURRENT_CALLS_MAX and futures[-CONCURRENT_CALLS_MAX].exception():
            break
        futures.append(start_in_thread(partial(function, item)))
    wait(futures)
    return [future.result() for future in futures]
