"""Run jobs in the background, while the calling operation continues."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import nullcontext
from contextvars import copy_context
from typing import Any, TypeVar

from cloudless.client.progress import ProgressEvent, ProgressHandler, get_handler, report_step, reporting_to
from cloudless.client.transport.cancellation import CancelScope, on_cancel, raise_if_canceled

T = TypeVar("T")


class BackgroundWorker:
    """A queue of jobs. Their progress is reported only during `wait`, so it does not mix with the caller's output."""

    def __init__(self, thread_count: int = 1) -> None:
        self._executor = ThreadPoolExecutor(thread_count, thread_name_prefix="cloudless-worker")
        self._scope = CancelScope()
        self._jobs: list[tuple[str, Future[Any]]] = []
        self._handler: ProgressHandler | None = None

    def submit(self, goal: str, job: Callable[[], T]) -> Future[T]:
        with self._scope.activate(), reporting_to(self._forward_event):
            context = copy_context()
        future = self._executor.submit(context.run, job)
        self._jobs.append((goal, future))
        return future

    def get_result(self, future: Future[T]) -> T:
        """Wait for one job, without reporting its progress."""
        with on_cancel(self._scope.cancel):
            return future.result()

    def wait(self) -> None:
        """Wait for all jobs, and report each unfinished job as a step. Raises the exception of a failed job."""
        while self._jobs:
            goal, future = self._jobs.pop(0)
            with on_cancel(self._scope.cancel), nullcontext() if future.done() else report_step(goal):
                self._handler = None if future.done() else get_handler()
                try:
                    future.result()
                finally:
                    self._handler = None
            raise_if_canceled()

    def close(self) -> None:
        """Cancel the remaining jobs, and wait until the running job has cleaned up."""
        self._executor.shutdown(wait=False, cancel_futures=True)
        self._scope.cancel()
        self._executor.shutdown()

    def _forward_event(self, event: ProgressEvent) -> None:
        if (handler := self._handler) is not None:
            with reporting_to(handler):
                handler(event)
