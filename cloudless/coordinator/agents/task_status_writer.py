"""Save the task status reports from agents in etcd.

Only the latest report of a task is written, and each report is written once. Reports of a task are coalesced while an
earlier report is being written. A task that changes a thousand times per second therefore causes only as many writes as
the store can handle, and does not delay the reports of other tasks.

A report is acknowledged when it is durable, when a later report has superseded it, or when its task no longer exists.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from typing import Any

from loguru import logger

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.commit_tracing import report_span
from cloudless.coordinator.state.group_commit import Committer, PreconditionFailed
from cloudless.core import keys
from cloudless.core.model import TaskObserved
from cloudless.core.name_patterns import is_hostname
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import Task
from cloudless.errors import CloudlessError, Stale
from cloudless.observability import tracing
from cloudless.ports import Clock

WRITE_TIMEOUT_S = 10.0
CATCH_UP_TIMEOUT_S = 2.0
RETRY_DELAY_S = 0.1


class ReportWriter:
    """Writes the task status reports of one agent session.

    `acknowledge(task_id, sequence)` is called for each report that has been stored or is obsolete.
    """

    def __init__(
        self,
        node_id: str,
        committer: Committer,
        replica: Replica,
        clock: Clock,
        acknowledge: Callable[[str, int], None],
    ) -> None:
        self._node_id = node_id
        self._committer = committer
        self._replica = replica
        self._clock = clock
        self._acknowledge = acknowledge
        self._pending: dict[str, TaskObserved] = {}
        self._writing: set[str] = set()
        self._new_task_ids: list[str] = []
        self._tasks: set[asyncio.Task[None]] = set()

    def enqueue(self, report: TaskObserved) -> None:
        """Queue a task status report to be saved. It replaces any older queued report for the same task."""
        waiting = self._pending.get(report.task_id)
        if waiting is not None and waiting.sequence >= report.sequence:
            return
        self._pending[report.task_id] = report
        if report.task_id not in self._writing:
            self._writing.add(report.task_id)
            if not self._new_task_ids:
                self._spawn(self._write_new_batch())
            self._new_task_ids.append(report.task_id)

    def close(self) -> asyncio.Future[list[Any]]:
        """Discard all queued task status reports and cancel the writes that are in progress.

        The agent keeps unacknowledged reports and sends them to its next coordinator. Await the result to make sure
        that all writes have stopped.
        """
        self._pending.clear()
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        return asyncio.gather(*tasks, return_exceptions=True)

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(coroutine, name=f"reports-{self._node_id}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _write_new_batch(self) -> None:
        """Save the newly queued task status reports in one batch. A batch typically contains the reports from a single
        agent message.
        """
        task_ids = self._new_task_ids
        self._new_task_ids = []
        await self._write_all(task_ids)

    async def _retry_writes(self, task_ids: list[str], revision: int) -> None:
        """Retry saving the task status reports that failed with a write conflict. The retry waits until the state
        replica has reached the conflicting revision.
        """
        with contextlib.suppress(Stale):
            await self._replica.wait_for(revision, timeout_s=CATCH_UP_TIMEOUT_S)
        await self._clock.sleep(RETRY_DELAY_S)
        await self._write_all(task_ids)

    async def _write_all(self, task_ids: list[str]) -> None:
        """Save all queued status reports for the given tasks.

        Failed writes are retried separately, so they do not delay the other reports.
        """
        try:
            while reports := [self._pending.pop(task_id) for task_id in task_ids if task_id in self._pending]:
                done, revision = await self._write(reports)
                failed = []
                for report in reports:
                    if report.task_id in done:
                        self._acknowledge(report.task_id, report.sequence)
                    else:
                        self._pending.setdefault(report.task_id, report)
                        failed.append(report.task_id)
                if failed:
                    task_ids = [task_id for task_id in task_ids if task_id not in failed]
                    self._spawn(self._retry_writes(failed, revision))
        finally:
            self._writing.difference_update(task_ids)

    async def _write(self, reports: Sequence[TaskObserved]) -> tuple[set[str], int]:
        """Save each task status report in etcd as a separate change.

        Return the IDs of the tasks whose reports can be acknowledged, and the store revision to wait for before the
        other reports are retried.
        """
        done: set[str] = set()
        changes: dict[str, Change] = {}
        spans: dict[str, tracing.Span] = {}
        revision = 0
        for report in reports:
            task = self._replica.machine.tasks.get(report.task_id)
            if task is None or self._is_obsolete(task, report):
                done.add(report.task_id)
            else:
                changes[report.task_id] = self._build_change(task, report)
                spans[report.task_id] = report_span(task, report)
        try:
            results = await self._committer.commit_all(tuple(changes.values()), timeout_s=WRITE_TIMEOUT_S)
            for task_id, result in zip(changes, results, strict=True):
                if not isinstance(result, CloudlessError):
                    done.add(task_id)
                    continue
                spans[task_id].set({"cloudless.refused": result.code})
                if isinstance(result, PreconditionFailed):
                    revision = max(revision, result.revision)
                else:
                    logger.debug("cannot store the status report of task {task} yet: {}", result, task=task_id)
        finally:
            for span in spans.values():
                span.end()
        return done, revision

    def _is_obsolete(self, task: Task, report: TaskObserved) -> bool:
        """Return whether a task status report is obsolete and does not need to be saved.

        A report is obsolete if its task belongs to another node, has terminated or already has a newer report.
        """
        if task.desired.node_id != self._node_id or (task.ended and not self._adds_hostname(task, report)):
            return True
        return task.observed is not None and task.observed.sequence >= report.sequence

    def _adds_hostname(self, task: Task, report: TaskObserved) -> bool:
        """The stored report of a terminated task may have no host name, which its replacement must inherit."""
        return task.observed is not None and not task.observed.hostname and is_hostname(report.hostname)

    def _build_change(self, task: Task, report: TaskObserved) -> Change:
        if task.ended and task.observed is not None:
            report = replace(task.observed, sequence=report.sequence, hostname=report.hostname)
        key = keys.task_observed(report.task_id)
        if report.hostname and not is_hostname(report.hostname):
            report = replace(report, hostname="")
        return Change(
            puts=(PutRecord(key, report),),
            preconditions=(
                Precondition(key, self._replica.machine.mod_revision(key)),
                Precondition(keys.task_desired(report.task_id), task.desired_revision),
            ),
            reason="report",
        )
