"""Handle termination signals so that a CLI command can clean up before it exits."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

_TERMINATION_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def interrupt_on_signals() -> AbstractContextManager[None]:
    """Make SIGTERM and SIGHUP raise KeyboardInterrupt inside the `with` block, as Ctrl-C does."""
    return _install_handler(_interrupt)


def ignore_signals() -> AbstractContextManager[None]:
    """Ignore termination signals inside the `with` block. This prevents a second Ctrl-C from interrupting a cleanup."""
    return _install_handler(lambda number, frame: None)


@contextmanager
def clean_up_before_termination() -> Iterator[None]:
    """Unwind the `with` block on SIGTERM or SIGHUP, and then let the signal terminate the process as usual."""
    received: list[int] = []

    def unwind(number: int, frame: object) -> None:
        if not received:  # A second signal must not interrupt the cleanup.
            received.append(number)
            _interrupt(number, frame)

    numbers = _TERMINATION_SIGNALS if threading.current_thread() is threading.main_thread() else ()
    fatal = [number for number in numbers if signal.getsignal(number) is signal.SIG_DFL]
    try:
        for number in fatal:
            signal.signal(number, unwind)
        yield
    finally:
        for number in fatal:
            signal.signal(number, signal.SIG_DFL)
        if received:
            signal.raise_signal(received[0])


def _interrupt(number: int, frame: object) -> None:
    if number == signal.SIGHUP:  # Writing to a closed terminal would raise an error.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())
    raise KeyboardInterrupt


@contextmanager
def _install_handler(handler: Any) -> Iterator[None]:
    # Signals that are already ignored, for example under nohup, stay ignored.
    handled = [number for number in _TERMINATION_SIGNALS if signal.getsignal(number) is not signal.SIG_IGN]
    previous_handlers = {number: signal.signal(number, handler) for number in handled}
    try:
        yield
    finally:
        for number, previous in previous_handlers.items():
            signal.signal(number, previous)
