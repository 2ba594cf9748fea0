"""Report the progress of an operation as events, so that the library never has to print.

The handler is stored in a context variable. Each thread and each asyncio task therefore has its own handler. An
operation that reports from a thread of its own must start that thread with `contextvars.copy_context().run`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from enum import StrEnum

UPDATE_PERIOD_S = 0.2


class ProgressKind(StrEnum):
    """The kind of a progress event. Later releases may add kinds."""

    INFO = "info"
    WARNING = "warning"
    WAITING = "waiting"
    STEP_STARTED = "step-started"
    STEP_UPDATED = "step-updated"
    STEP_FINISHED = "step-finished"
    STEP_FAILED = "step-failed"


@dataclass(frozen=True, slots=True)
class ProgressEvent:
    """One progress report.

    Attributes:
        kind: The kind of the event.
        message: Text for humans, which may change between releases.
        fraction: The completed part of a transfer, from 0 to 1. It is None for all other events.
    """

    kind: ProgressKind
    message: str
    fraction: float | None = None


class WaitStatus(ProgressEvent):
    """All current reasons of a wait, for a line that replaces itself. An empty message removes that line."""

    __slots__ = ()


class WaitDelay(ProgressEvent):
    """The reasons of a wait that have lasted unusually long, or that describe a failure."""

    __slots__ = ()


ProgressHandler = Callable[[ProgressEvent], None]
_handler: ContextVar[ProgressHandler | None] = ContextVar("progress_handler", default=None)


@contextmanager
def reporting_to(handler: ProgressHandler | None) -> Iterator[None]:
    """Send the events of the `with` block to `handler`, or discard them if it is None."""
    token = _handler.set(handler)
    try:
        yield
    finally:
        _handler.reset(token)


@contextmanager
def warning_once() -> Iterator[None]:
    """Discard each warning that the `with` block has already reported."""
    handler = _handler.get()
    warnings: set[str] = set()

    def deliver(event: ProgressEvent) -> None:
        if event.kind is ProgressKind.WARNING:
            if event.message in warnings:
                return
            warnings.add(event.message)
        if handler is not None:
            handler(event)

    with reporting_to(deliver):
        yield


def select_public_events(handler: ProgressHandler | None) -> ProgressHandler:
    """Wrap a library user's handler. `WaitStatus` and `WaitDelay` only repeat other events for the CLI's display."""

    def deliver(event: ProgressEvent) -> None:
        if handler is not None and not isinstance(event, WaitStatus | WaitDelay):
            handler(event)

    return deliver


def report_event(event: ProgressEvent) -> None:
    if (handler := _handler.get()) is not None:
        handler(event)


def report(message: str, kind: ProgressKind = ProgressKind.INFO) -> None:
    report_event(ProgressEvent(kind, message))


def warn(message: str) -> None:
    report(message, ProgressKind.WARNING)


def report_detail(detail: str) -> None:
    """Report the progress of the current step."""
    report(detail, ProgressKind.STEP_UPDATED)


@contextmanager
def report_step(goal: str) -> Iterator[Callable[[str], None]]:
    """Report the start and the end of a step. The yielded function reports how far the step has come."""
    report(goal, ProgressKind.STEP_STARTED)
    try:
        yield report_detail
    except BaseException:
        report(goal, ProgressKind.STEP_FAILED)
        raise
    report(goal, ProgressKind.STEP_FINISHED)


def get_handler() -> ProgressHandler | None:
    return _handler.get()


class TransferMeter:
    """Reports the amount and rate of a transfer to `handler`, from any thread. The caller updates the amounts."""

    def __init__(self, action: str, total_bytes: int, handler: ProgressHandler | None) -> None:
        self.done_bytes = 0
        self._action = action
        self.total_bytes = total_bytes
        self._handler = handler
        self._started_s = self._reported_s = time.monotonic()
        self._reported_tenths = -1

    def report(self) -> None:
        """Report the progress if another tenth is complete or the update period has passed."""
        now_s, fraction = time.monotonic(), self.done_bytes / self.total_bytes
        is_due = int(fraction * 10) > self._reported_tenths or now_s - self._reported_s >= UPDATE_PERIOD_S
        if self._handler is None or not is_due:
            return
        self._reported_s, self._reported_tenths = now_s, int(fraction * 10)
        unit, unit_bytes = ("MB", 1e6) if self.total_bytes >= 1e6 else ("kB", 1e3)
        message = f"{self._action}: {self.done_bytes / unit_bytes:.1f} of {self.total_bytes / unit_bytes:.1f} {unit}"
        if self.done_bytes and now_s > self._started_s:
            message += f", {self.done_bytes / unit_bytes / (now_s - self._started_s):.1f} {unit}/s"
        with reporting_to(self._handler):
            self._handler(ProgressEvent(ProgressKind.STEP_UPDATED, message, fraction))


def bind_handler(callback: Callable[[str], None]) -> Callable[[str], None]:
    """Return a wrapper for `callback` that reports to the current handler, even if another thread calls it."""
    handler = _handler.get()

    def call(message: str) -> None:
        with reporting_to(handler):
            callback(message)

    return call
