"""Evaluate the dependencies that must be met before a workload starts.

Conditions are evaluated on the newest template of the dependency::

    condition    met when
    READY        a task has completed or is ready (its readiness probe passes, or it has no probe and has been
                 running for `min_ready_s`)
    STARTED      a task is running or has terminated
    COMPLETED    the desired number of tasks has completed, and the template was not restored by a rollback

A workload with a schedule is always started and ready, and has completed if its last run has succeeded.

While a rollout is paused, awaits promotion or has failed, the tasks of the previous template also count, because they
are the tasks that are actually running.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from cloudless.core import keys
from cloudless.core.model import (
    RestartCondition,
    RolloutPhase,
    StartAfter,
    StartCondition,
    TaskState,
    WorkloadRecord,
)
from cloudless.core.orchestration.per_node_planner import count_desired_tasks
from cloudless.core.orchestration.revisions import find_rollout
from cloudless.core.orchestration.runs.status import find_last_result, find_pre_deploy_error, read_history
from cloudless.core.orchestration.start_order.failed_hooks import find_blocking_hook
from cloudless.core.orchestration.start_order.required_snapshots import (
    describe_point_failure,
    describe_snapshot_failure,
    requires_snapshot,
)
from cloudless.core.orchestration.task_inventory import Occupant, Slot, TaskInventory, build_task_inventory
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified

SNAPSHOT_POLL_PERIOD_S = 2.0
_CONDITION_PHRASES: Mapping[StartCondition, str] = {
    StartCondition.READY: "is ready",
    StartCondition.STARTED: "has started",
    StartCondition.COMPLETED: "has completed",
}


@dataclass(frozen=True, slots=True)
class UnmetDependency:
    """A start condition on another workload that is not met yet.

    `text` describes the condition to users. `failed` means that the condition cannot be met without user action.
    `due_s` is the number of seconds until the condition is met if nothing changes, or None if that is unknown.
    """

    text: str
    failed: bool = False
    due_s: float | None = None
    workload: str = ""


def find_unmet_dependencies(
    view: View, record: WorkloadRecord, now_ms: int, unreachable_s: Mapping[str, float]
) -> tuple[UnmetDependency, ...]:
    """Return the unmet dependencies that block a workload's new tasks.

    The result is empty once the workload or its newest rollout has started.
    """
    if error := find_snapshot_error(view, record):
        return (UnmetDependency(error, failed=True, due_s=SNAPSHOT_POLL_PERIOD_S, workload=record.name),)
    if not record.spec.after or record.spec.schedule or _has_started(view, record):
        return ()
    return check_dependencies(view, record, now_ms, unreachable_s)


def needs_snapshot(view: View, record: WorkloadRecord) -> bool:
    """Return whether a failed undo snapshot would block the workload's new tasks at the moment."""
    rollout = record.spec.rollout
    may_require = bool(rollout.require_snapshot or rollout.rollback_release)  # Most workloads need no lookup.
    return may_require and not _has_started(view, record) and requires_snapshot(view, record)


def find_snapshot_error(view: View, record: WorkloadRecord) -> str:
    if error := describe_point_failure(view, record, partial(_has_started, view, record)):
        return error
    return describe_snapshot_failure(view, record.namespace) if needs_snapshot(view, record) else ""


def check_dependencies(
    view: View, record: WorkloadRecord, now_ms: int, unreachable_s: Mapping[str, float]
) -> tuple[UnmetDependency, ...]:
    """Return the dependencies of a workload that are not met at the moment."""
    results = (
        (dependency, _check_dependency(view, record, dependency, now_ms, unreachable_s))
        for dependency in record.spec.after
    )
    return tuple(
        replace(
            unmet,
            text=f"new tasks are waiting until workload {dependency.workload} "
            f"{_CONDITION_PHRASES[dependency.condition]}: {unmet.text}",
            workload=dependency.workload,
        )
        for dependency, unmet in results
        if unmet is not None
    )


def _check_dependency(
    view: View, record: WorkloadRecord, dependency: StartAfter, now_ms: int, unreachable_s: Mapping[str, float]
) -> UnmetDependency | None:
    unmet = check_condition(view, record.namespace, dependency, now_ms, unreachable_s)
    if not (unmet and unmet.failed) and (name := find_blocking_hook(view, record, dependency.workload)):
        return UnmetDependency(f"the pre-deploy hook of workload {name} has failed; deploy {name} again", failed=True)
    return unmet


def find_failed_dependency(
    view: View, namespace: str, awaited: Iterable[UnmetDependency], now_ms: int, unreachable_s: Mapping[str, float]
) -> UnmetDependency | None:
    """Return the first direct or transitive dependency that has failed, or None if none has failed."""
    queue, seen = list(awaited), set[str]()
    while queue:
        dependency = queue.pop(0)
        if dependency.failed:
            return dependency
        workload = view.workloads.get((namespace, dependency.workload))
        if workload is not None and dependency.workload not in seen:
            seen.add(dependency.workload)
            transitive = find_unmet_dependencies(view, workload.record, now_ms, unreachable_s)
            queue += [replace(other, text=f"{dependency.workload}: {other.text}") for other in transitive]
    return None


def describe_missing_dependencies(
    view: View, namespace: str, after: Iterable[StartAfter], known: Collection[tuple[str, str]] = ()
) -> tuple[str, ...]:
    """Return a warning for each dependency that does not exist.

    `known` lists the workloads that are being created in the same request, which do not cause a warning.
    """
    missing = [
        dependency
        for dependency in after
        if (namespace, dependency.workload) not in view.workloads and (namespace, dependency.workload) not in known
    ]
    return tuple(
        f"spec.after: workload {dependency.workload} does not exist yet; new tasks will wait until that workload "
        f"{_CONDITION_PHRASES[dependency.condition]}"
        for dependency in missing
    )


def _has_started(view: View, record: WorkloadRecord) -> bool:
    if record.rollback_of:
        return True
    if not record.rollout_generation:
        tasks = (view.tasks[task_id] for task_id in view.tasks_of(record.namespace, record.name))
        return any(task.desired.workload_uid == record.uid and not task.desired.run for task in tasks)
    stored = find_rollout(view, record)
    current = stored is not None and stored.record.rollout == record.rollout_generation
    return current and stored is not None and not stored.record.awaits_others


def check_condition(
    view: View, namespace: str, dependency: StartAfter, now_ms: int, unreachable_s: Mapping[str, float]
) -> UnmetDependency | None:
    """Return the reason why a start condition is not met, or None if it is met."""
    workload = view.workloads.get((namespace, dependency.workload))
    if workload is None:
        unreadable = keys.workload(namespace, dependency.workload) in view.quarantined
        return UnmetDependency("its record cannot be read" if unreadable else "the workload does not exist yet")
    record = workload.record
    if record.deleted_at_ms:
        return UnmetDependency("it is being deleted")
    if record.spec.schedule and record.spec.replicas:
        last = find_last_result(read_history(view, record))
        is_met = dependency.condition is not StartCondition.COMPLETED or (last is not None and not last.failed)
        return None if is_met else UnmetDependency("its last run has not succeeded")
    if error := find_pre_deploy_error(view, record):
        return UnmetDependency(f"its {error}; {_restart_hint(record)}", failed=True)
    replicas = count_desired_tasks(view, record)
    if not replicas:
        return UnmetDependency(
            "it is scaled to 0" if not record.spec.replicas else "no node is eligible to run the workload"
        )
    inventory = build_task_inventory(view, workload, now_ms, unreachable_s)
    if dependency.condition is StartCondition.COMPLETED:
        return _check_completion(record, inventory, replicas)
    if any(
        slot.outcome.done is not None and slot.outcome.done.state is TaskState.COMPLETED for slot in _slots(inventory)
    ):
        return None
    running = [o for o in _list_relevant_tasks(view, record, inventory) if o.running]
    if dependency.condition is StartCondition.STARTED:
        started = running or any(slot.outcome.last is not None for slot in _slots(inventory))
        return None if started else UnmetDependency("no task has started")
    waits_s = [0.0 if _has_readiness_probe(o) else o.available_in_s for o in running if o.available_in_s is not None]
    if 0 in waits_s:
        return None
    failed = bool(inventory.slots) and all(slot.outcome.done is not None for slot in _slots(inventory))
    return (
        _failed_dependency(record) if failed else UnmetDependency("no task is ready", due_s=min(waits_s, default=None))
    )


def _check_completion(record: WorkloadRecord, inventory: TaskInventory, replicas: int) -> UnmetDependency | None:
    if record.spec.restart_policy.condition is RestartCondition.ALWAYS:
        return UnmetDependency("a workload that always restarts (`restartPolicy`) never completes", failed=True)
    if record.rollback_of:
        return UnmetDependency(f"it was rolled back; {_restart_hint(record)}", failed=True)
    final_states = [slot.outcome.done.state for slot in _slots(inventory) if slot.outcome.done is not None]
    completed = final_states.count(TaskState.COMPLETED)
    if completed < len(final_states):
        return _failed_dependency(record)
    return None if completed >= replicas else UnmetDependency(f"{completed} of {replicas} tasks have completed")


def _failed_dependency(record: WorkloadRecord) -> UnmetDependency:
    return UnmetDependency(f"it has failed; {_restart_hint(record)}", failed=True)


def _restart_hint(record: WorkloadRecord) -> str:
    return f"run `cloudless workload restart {qualified(record.namespace, record.name)}` to try again"


def _slots(inventory: TaskInventory) -> Iterator[Slot]:
    return (slot for _, slot in sorted(inventory.slots.items()))


def _list_relevant_tasks(view: View, record: WorkloadRecord, inventory: TaskInventory) -> list[Occupant]:
    """Return the tasks of a dependency that determine whether its start condition is met.

    These are the tasks of the newest template, or all tasks if the rollout is paused, awaits promotion or has failed.
    """
    stored = find_rollout(view, record)
    current = stored is not None and stored.record.rollout == record.rollout_generation
    halted = (
        current and stored is not None and stored.record.phase not in (RolloutPhase.PROGRESSING, RolloutPhase.COMPLETED)
    )
    return [o for slot in _slots(inventory) for o in slot.occupants if halted or not o.outdated]


def _has_readiness_probe(occupant: Occupant) -> bool:
    return occupant.task.desired.spec.readiness_probe is not None
