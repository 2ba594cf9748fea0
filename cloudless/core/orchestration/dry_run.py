"""Predict the effect of workload changes by running the planner as a dry run.

The planner runs on an overlay view, in which some workload records are replaced or added as if they had been committed
at the current revision. Nothing is written to the store. For a rollout, the leader first writes the rollout record and
acts on it in the next round. The dry run applies these writes to the overlay as well, until there are no more.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, cast

from cloudless.core import keys
from cloudless.core.model import Desired, Record, RolloutRecord, TaskDesired, WorkloadRecord
from cloudless.core.orchestration.revisions import SpecChange
from cloudless.core.orchestration.status_summary import stored_downtimes
from cloudless.core.orchestration.workload_planner import OrchestrationPlan, WorkloadPlan, plan_workloads
from cloudless.core.plan import Change, PutRecord
from cloudless.core.scheduling import FreeCapacity
from cloudless.core.state.cluster_view import View, Workload
from cloudless.core.state.store_events import R, StoredEntry

Ref = tuple[str, str]

ROLLOUT_ROUNDS_MAX = 4
"""The maximum number of simulated rollout record writes. A new rollout needs one round, a running rollout two."""


@dataclass(frozen=True, slots=True)
class PredictedActions:
    """The first steps that the leader would take for one workload: task starts, task stops and the full plan."""

    starts: tuple[TaskDesired, ...]
    stops: tuple[TaskDesired, ...]
    plan: WorkloadPlan


def predict_actions(
    view: View, changes: Iterable[SpecChange], now_ms: int, *, skip_waits: bool = False
) -> tuple[PredictedActions, ...]:
    """Return the actions that the leader would take for each proposed workload change. The results are in the same
    order as the changes.

    As on the leader, workloads with a higher priority are planned first, and all workloads share the free capacity.
    With `skip_waits`, a workload is planned after its dependencies instead of waiting for them.
    """
    changes = tuple(changes)
    overlay = declared = _OverlayView(view, changes)
    refs = [(record.namespace, record.name) for record in overlay.changed_records]
    unreachable_s = stored_downtimes(view, now_ms)
    order = refs
    if skip_waits:
        overlay = _OverlayView(view, map(_remove_dependencies, changes))
        order = _sort_by_start_order(declared.changed_records)

    def plan_round() -> OrchestrationPlan:
        capacity = FreeCapacity(cast("View", declared), unreachable_s, explains=True)  # Dependencies affect placement.
        return plan_workloads(cast("View", overlay), order, now_ms, 0, unreachable_s, capacity)

    plan = plan_round()
    for _ in range(ROLLOUT_ROUNDS_MAX):
        if not overlay.apply_rollout_writes(plan):
            break
        plan = plan_round()
    plans = {(planned.namespace, planned.name): planned for planned in plan.workloads}
    return tuple(_collect_actions(plans.get(ref) or WorkloadPlan(*ref)) for ref in refs)


def _remove_dependencies(change: SpecChange) -> SpecChange:
    spec = replace(change.record.spec, after=())
    return replace(change, record=replace(change.record, spec=spec))


def _sort_by_start_order(records: Iterable[WorkloadRecord]) -> list[Ref]:
    waiting = {(record.namespace, record.name): record.spec.after for record in records}
    order: list[Ref] = []
    while waiting:
        ready = [ref for ref, after in waiting.items() if all((ref[0], item.workload) not in waiting for item in after)]
        for ref in ready or list(waiting):
            order.append(ref)
            del waiting[ref]
    return order


class _OverlayView:
    """A `View` that overrides some workloads, their revision history and their rollout records."""

    def __init__(self, view: View, changes: Iterable[SpecChange]) -> None:
        self._view = view
        changed = tuple(changes)
        self.changed_records = tuple(change.record for change in changed)
        self.workloads: Mapping[Ref, Workload] = dict(view.workloads) | {
            (record.namespace, record.name): self._as_workload(record) for record in self.changed_records
        }
        self._entries: dict[type[Record], dict[tuple[str, ...], StoredEntry[Any]]] = {}
        for change in changed:
            self._apply_puts(change.puts)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._view, name)

    def entries_of(self, record_class: type[R]) -> Mapping[tuple[str, ...], StoredEntry[R]]:
        stored, overrides = self._view.entries_of(record_class), self._entries.get(record_class)
        return {**stored, **overrides} if overrides else stored

    def apply_rollout_writes(self, plan: OrchestrationPlan) -> bool:
        """Apply a plan's rollout updates to the simulated cluster state of a dry run. Return whether the plan contained
        any such updates.
        """
        puts = [
            PutRecord(put.key, replace(put.record, awaits_baseline=False))  # No agent reports in a dry run.
            for change in plan.plan.changes
            for put in change.puts
            if isinstance(put.record, RolloutRecord)
        ]
        self._apply_puts(puts)
        return bool(puts)

    def _apply_puts(self, puts: Iterable[PutRecord]) -> None:
        for put in puts:
            parsed = keys.parse(put.key)
            assert parsed is not None, f"unrecognized store key: {put.key}"
            revision = self._view.revision
            entries = self._entries.setdefault(type(put.record), {})
            entries[parsed.parts] = StoredEntry(put.key, parsed, put.record, revision, revision, 0)

    def _as_workload(self, record: WorkloadRecord) -> Workload:
        existing = self._view.workloads.get((record.namespace, record.name))
        return Workload(record, existing.create_revision if existing else 0, existing.mod_revision if existing else 0)


def _collect_actions(plan: WorkloadPlan) -> PredictedActions:
    written = [record for change in plan.changes if not change.routine for record in _tasks_in(change)]
    return PredictedActions(
        tuple(task for task in written if task.desired is Desired.RUNNING),
        tuple(task for task in written if task.desired is Desired.STOPPED),
        plan,
    )


def _tasks_in(change: Change) -> Iterable[TaskDesired]:
    return (put.record for put in change.puts if isinstance(put.record, TaskDesired))
