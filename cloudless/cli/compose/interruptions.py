"""Let a command put things back when it is told to end, or loses its terminal."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

_ENDINGS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def ending_in_order() -> AbstractContextManager[None]:
    """Have SIGTERM and SIGHUP raise KeyboardInterrupt in the block, as Ctrl-C does."""
    return _handled_by(_interrupt)


def undisturbed() -> AbstractContextManager[None]:
    """Let the block come to its end, also after a second Ctrl-C."""
    return _handled_by(lambda number, frame: None)


def _interrupt(number: int, frame: object) -> None:
    if number == signal.SIGHUP:  # a word to a terminal that is gone would raise
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())
    raise KeyboardInterrupt


@contextmanager
def _handled_by(handler: Any) -> Iterator[None]:
    heeded = [number for number in _ENDINGS if signal.getsignal(number) is not signal.SIG_IGN]  # as under nohup
    before = {number: signal.signal(number, handler) for number in heeded}
    try:
        yield
    finally:
        for number, earlier in before.items():
            signal.signal(number, earlier)
