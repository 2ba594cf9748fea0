"""Run a short function or coroutine in a temporary thread, isolated from the caller's signals and event loop."""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


def call_in_thread(function: Callable[[], T]) -> T:
    """Call `function` in a new thread and return its result. Ctrl-C interrupts the caller, but not the function."""
    results: list[T] = []
    errors: list[BaseException] = []

    def run() -> None:
        try:
            results.append(function())
        except BaseException as error:
            errors.append(error)

    thread = threading.Thread(target=contextvars.copy_context().run, args=(run,), name="cloudless-helper", daemon=True)
    thread.start()
    thread.join()
    if errors:
        raise errors.pop()
    return results[0]


def run_coroutine(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to completion. Use this function instead of `asyncio.run` in the client library.

    `asyncio.run` fails inside a running event loop, and it replaces the thread's event loop and the SIGINT handler,
    which belong to the program that uses the library.
    """
    return call_in_thread(lambda: asyncio.run(coroutine))
