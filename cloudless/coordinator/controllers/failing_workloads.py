"""Isolate workloads that cause scheduler errors and retry them with backoff.

Workloads are planned and written in batches, so one unexpected failure would otherwise block the whole batch. A failing
workload is skipped until its backoff expires or its record changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.failure_backoff import FailureBackoff
from cloudless.coordinator.workers.planner_thread import MakePlan
from cloudless.core import keys
from cloudless.core.model import RolloutRecord, RunHistory, TaskDesired, WorkloadRecord
from cloudless.core.orchestration import count_planned, plan_workloads
from cloudless.core.plan import Change

Ref = tuple[str, str]


class FailingWorkloads:
    """Tracks the workloads that the scheduler cannot plan or write.

    Failures are recorded in `backoff`. `make_plan` is the same function that the scheduler uses.
    """

    def __init__(self, replica: Replica, backoff: FailureBackoff, make_plan: MakePlan) -> None:
        self._replica = replica
        self._backoff = backoff
        self._make_plan = make_plan

    def find_backed_off(self, refs: Sequence[Ref]) -> dict[Ref, float]:
        """Return the workloads in `refs` that are waiting for a retry after a scheduler error. Each workload maps to
        its remaining delay in seconds.
        """
        delays_s = {ref: self._backoff.retry_in_s(_subject(ref), self._revision_of(ref)) for ref in refs}
        return {ref: delay_s for ref, delay_s in delays_s.items() if delay_s}

    async def isolate_failures(
        self, refs: Sequence[Ref], now_ms: int, term: int, unreachable_s: Mapping[str, float], error: Exception
    ) -> None:
        """Find the workloads that caused a scheduling batch to fail. Each workload is planned separately, and workloads
        that fail again are retried with backoff.

        `error` is the error of the whole batch.
        """
        machine, failed = self._replica.machine, dict[Ref, Exception]()
        for ref in refs:
            plan = partial(plan_workloads, refs=[ref], now_ms=now_ms, term=term, unreachable_s=unreachable_s)
            try:
                await self._make_plan(machine, count_planned(machine, *ref), "", plan)
            except Exception as workload_error:
                failed[ref] = workload_error
        for ref, reason in (failed or dict.fromkeys(refs, error)).items():  # no single culprit: blame the whole batch
            self._backoff.add(_subject(ref), reason, self._revision_of(ref))

    def record_results(self, refs: Iterable[Ref], unwritable: Mapping[Ref, Exception]) -> None:
        """Apply a retry backoff to workloads whose scheduling changes were permanently rejected. Clear the backoff of
        the other workloads in `refs`.
        """
        for ref in refs:
            if ref in unwritable:
                self._backoff.add(_subject(ref), unwritable[ref], self._revision_of(ref))
            else:
                self._backoff.clear(_subject(ref))

    def _revision_of(self, ref: Ref) -> int:
        return self._replica.machine.mod_revision(keys.workload(*ref))


def workload_of(change: Change) -> Ref:
    """Return the workload that a planned change belongs to."""
    for put in change.puts:
        match put.record:
            case WorkloadRecord(namespace=namespace, name=name) | RunHistory(namespace=namespace, workload=name):
                return namespace, name
            case TaskDesired(namespace=namespace, workload=name) | RolloutRecord(namespace=namespace, workload=name):
                return namespace, name
    return "", ""


def _subject(ref: Ref) -> str:
    return f"workload {'/'.join(ref)}"
