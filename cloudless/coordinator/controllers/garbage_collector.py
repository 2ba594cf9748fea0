"""Delete obsolete records from the cluster store. `core.orchestration.task_reaper` decides which records are obsolete.

Each pass covers the workloads whose tasks were created, stopped or terminated since the previous pass. A periodic full
pass covers all workloads, because some records expire over time and a missed notification must not leave garbage
forever. Tasks are processed in batches, and the controller yields to the event loop between batches.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.failure_backoff import FailureBackoff
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.keys import Kind
from cloudless.core.model import RolloutRecord, RunHistory, TaskDesired, TaskObserved, WorkloadRecord
from cloudless.core.network.maintenance.switching import plan_switch_reap
from cloudless.core.orchestration.task_reaper import Ref, find_workload_refs, plan_event_reap, plan_reap
from cloudless.core.plan import Change
from cloudless.core.state import Applied, Transition, View
from cloudless.core.tasks.state_transitions import is_final
from cloudless.ports import Clock

TASKS_PER_BATCH = 2_000


class GarbageCollector:
    """Leader controller that deletes obsolete tasks, status reports and maintenance switches, and old events."""

    PERIOD_S = 5.0
    FULL_PERIOD_S = 60.0

    def __init__(self, replica: Replica, clock: Clock, backoff: FailureBackoff | None = None) -> None:
        self._replica = replica
        self._clock = clock
        self._backoff = backoff or FailureBackoff(clock)
        self._dirty: set[Ref] = set()
        self._full_pass_due = True

    async def run(self, term: int, committer: Committer) -> None:
        self._full_pass_due = True
        full_at_s = 0.0
        stop_listening = self._replica.listen(self._on_applied)
        try:
            while True:
                now_s, refs = self._clock.monotonic_s(), self._dirty
                if self._full_pass_due or now_s >= full_at_s:
                    self._full_pass_due = False
                    full_at_s = now_s + self.FULL_PERIOD_S
                    refs = find_workload_refs(self._replica.machine)
                self._dirty = set()
                await self._reap(refs, committer)
                await self._reap_maintenance(committer)
                await self._clock.sleep(self.PERIOD_S)
        finally:
            stop_listening()

    async def _reap(self, refs: Iterable[Ref], committer: Committer) -> None:
        machine = self._replica.machine
        for batch in _split_into_batches(machine, refs):
            changes = (*self._plan(batch), *plan_event_reap(machine, self._clock.wall_ms()))
            if changes:
                self._dirty.update(batch)  # check again in the next pass
                await commit_changes(committer, self._replica, changes)
            else:
                await self._clock.sleep(0)

    async def _reap_maintenance(self, committer: Committer) -> None:
        if changes := tuple(plan_switch_reap(self._replica.machine, self._clock.wall_ms())):
            await commit_changes(committer, self._replica, changes)

    def _plan(self, refs: Sequence[Ref]) -> Sequence[Change]:
        """Plan the garbage collection for a batch of workloads.

        If the batch fails, each workload is planned separately, and the failing workloads are put into backoff.
        """
        machine, now_ms = self._replica.machine, self._clock.wall_ms()
        try:
            return plan_reap(machine, now_ms, refs=refs)
        except Exception:
            changes: list[Change] = []
            for ref in refs:
                subject = f"terminated tasks of workload {'/'.join(ref)}"
                if self._backoff.retry_in_s(subject):
                    continue
                try:
                    changes.extend(plan_reap(machine, now_ms, refs=[ref]))
                except Exception as error:
                    self._backoff.add(subject, error)
            return changes

    def _on_applied(self, applied: Applied) -> None:
        for transition in applied.transitions:
            if transition.kind is Kind.NODE_INFO and transition.after is None:
                self._full_pass_due = True  # the tasks of the removed node have terminated
            elif (ref := _find_ref(self._replica.machine, transition)) is not None:
                self._dirty.add(ref)


def _find_ref(view: View, transition: Transition) -> Ref | None:
    """Return the workload that needs garbage collection after a state change, or None."""
    record = transition.after or transition.before
    match record:
        case WorkloadRecord():
            return record.namespace, record.name
        case TaskDesired() | RolloutRecord() | RunHistory():
            return record.namespace, record.workload
        case TaskObserved() if is_final(record.state) and (task := view.tasks.get(record.task_id)) is not None:
            return task.desired.namespace, task.desired.workload
    return None


def _split_into_batches(view: View, refs: Iterable[Ref]) -> Iterator[list[Ref]]:
    """Split the workloads into batches, limiting the total number of tasks in each batch.

    A single empty batch is yielded if there are no workloads.
    """
    batch: list[Ref] = []
    tasks = 0
    for ref in sorted(refs):
        batch.append(ref)
        tasks += len(view.tasks_of(*ref))
        if tasks >= TASKS_PER_BATCH:
            yield batch
            batch, tasks = [], 0
    if batch or not tasks:
        yield batch
