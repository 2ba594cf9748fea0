"""Counters for the coordinator's metrics: transactions, task restarts and task failures since startup."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from cloudless.core.keys import Kind
from cloudless.core.model import TaskObserved, TaskState
from cloudless.core.state import Applied
from cloudless.observability.metrics_registry import ProcessMetrics


def ignore_transaction(changes: int, took_s: float) -> None:
    """Do nothing. This is the default `on_transaction` callback."""


@dataclass(slots=True)
class CommitCounters:
    """Counters for committed transactions.

    One instance counts writes for users and agents, and another counts the leader's writes across all terms.
    `on_transaction` is called for each completed transaction with the number of changes and the seconds since the first
    attempt. `unanswered_total` counts attempts that timed out. `fenced_total` counts transactions that were rejected
    because their term had ended.
    """

    on_transaction: Callable[[int, float], None] = ignore_transaction
    transactions_total: int = 0
    changes_total: int = 0
    unanswered_total: int = 0
    fenced_total: int = 0

    def count(self, changes: int, took_s: float) -> None:
        """Increment the transaction and change counters after an etcd transaction completes."""
        self.transactions_total += 1
        self.changes_total += changes
        self.on_transaction(changes, took_s)


class TaskCounters:
    """Counts task restarts, task failures and probe failures from the task reports that this coordinator observes.

    Register `on_applied` with the state replica. A full reload of the state does not change the counters.
    """

    def __init__(self) -> None:
        self.restarts_total = 0
        self.failures_total = 0
        self.probe_failures_total = 0

    def on_applied(self, applied: Applied) -> None:
        for transition in applied.transitions:
            if transition.kind is Kind.TASK_OBSERVED:
                self._count(transition.before, transition.after)

    def _count(self, before: object, after: object) -> None:
        """Update the restart and failure counters by comparing a task's new status report with its previous report.

        A report without a predecessor is ignored, because the events in it may have happened long ago.
        """
        if not (isinstance(before, TaskObserved) and isinstance(after, TaskObserved)):
            return
        self.restarts_total += max(0, after.restarts - before.restarts)
        self.probe_failures_total += max(0, after.probe_failures - before.probe_failures)
        self.failures_total += after.state is TaskState.FAILED and before.state is not TaskState.FAILED


def build_commit_counters(metrics: ProcessMetrics, writer: str) -> CommitCounters:
    """Build the metrics counters for etcd transactions. The size and duration of each transaction are also recorded in
    histograms.
    """
    size, duration = metrics.observer("commit_batch_changes", writer), metrics.observer("commit_seconds", writer)

    def observe(changes: int, took_s: float) -> None:
        size(changes)
        duration(took_s)

    return CommitCounters(on_transaction=observe)
