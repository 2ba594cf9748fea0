"""Buffer task status reports until a coordinator acknowledges them.

Only the latest report of each task is kept, so any number of changes while the agent is disconnected results in a
single report. A session sends the reports that it has not sent yet, and resends reports that have not been acknowledged
in time.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field, replace

from cloudless.core.model import TaskObserved
from cloudless.core.tasks.state_machine_types import Adopted, Event, Exited, Probed, Started, StartFailed, StartFault
from cloudless.observability.secret_filter import redact_registered


def redact_failure(event: Event) -> Event:
    """Redact the error of a start, exit or probe before the crash history truncates it and the journal stores it."""
    match event:
        case StartFailed() if event.fault is not StartFault.AGENT:
            return replace(event, message=redact_registered(event.message))
        case Started(instance) | Exited(instance) | Adopted(instance) if instance and instance.message:
            return replace(event, instance=replace(instance, message=redact_registered(instance.message)))
        case Probed() if event.words or event.failure:
            return replace(event, words=redact_registered(event.words), failure=redact_registered(event.failure))
    return event


class ReportBuffer:
    """Stores the latest status report of each task.

    `changed` is set for every new report, and when the node information changes.
    """

    def __init__(self) -> None:
        self.changed = asyncio.Event()
        self._newest: dict[str, TaskObserved] = {}
        self._pending: dict[str, TaskObserved] = {}

    def put(self, report: TaskObserved) -> None:
        """Store a task report after redacting secrets from its message.

        A program's error message may quote its environment, and reports are visible to all users.
        """
        redacted = redact_registered(report.message)
        report = report if redacted == report.message else replace(report, message=redacted)
        if report.folder_warning:
            report = replace(report, folder_warning=redact_registered(report.folder_warning))
        previous = self._newest.get(report.task_id)
        self._newest[report.task_id] = report
        if previous is None or previous.sequence != report.sequence or report.task_id in self._pending:
            self._pending[report.task_id] = report
        self.changed.set()

    def forget(self, task_id: str) -> None:
        self._newest.pop(task_id, None)
        self._pending.pop(task_id, None)

    def acknowledge(self, task_id: str, sequence: int) -> None:
        report = self._pending.get(task_id)
        if report is not None and sequence >= report.sequence:
            del self._pending[task_id]

    def all(self) -> list[TaskObserved]:
        return list(self._newest.values())

    def pending(self) -> list[TaskObserved]:
        """Return the latest reports that have not been acknowledged."""
        return list(self._pending.values())

    @property
    def pending_count(self) -> int:
        return len(self._pending)


@dataclass(slots=True)
class Outbox:
    """Tracks which reports a session has sent, and when."""

    buffer: ReportBuffer
    resend_s: float
    resent: int = 0
    _sent: dict[str, tuple[int, float]] = field(default_factory=dict)

    def take_all(self, now_s: float) -> list[TaskObserved]:
        """Return the reports of all tasks and mark them as sent. A new primary coordinator needs the full set."""
        return self._mark(self.buffer.all(), now_s)

    def take_due(self, now_s: float, count_max: int) -> list[TaskObserved]:
        """Return the task reports that are due to be sent, and mark them as sent. At most `count_max` new or repeated
        reports are returned.
        """
        due = []
        for report in self.buffer.pending():
            sequence, sent_s = self._sent.get(report.task_id, (0, 0.0))
            if sequence != report.sequence or now_s - sent_s >= self.resend_s:
                self.resent += sequence == report.sequence
                due.append(report)
            if len(due) == count_max:
                break
        return self._mark(due, now_s)

    def _mark(self, reports: list[TaskObserved], now_s: float) -> list[TaskObserved]:
        for report in reports:
            self._sent[report.task_id] = (report.sequence, now_s)
        return reports
