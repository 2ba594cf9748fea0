"""Garbage-collect task records and events that are no longer needed.

A task is finished when it has terminated or its node was removed. A finished task is no longer needed if it was asked
to stop, if it is outdated and the rollout is complete, or if its slot has a newer task. Some of these tasks are kept
anyway:

- The newest few tasks of each workload, so that users can see what happened.
- The tasks of the runs in the run history, so that users can read their logs.
- Failed tasks that still count toward the backoff of their slot.
- A few tasks of the current template that have crashed within the last hour, so that their crashes still count.
- The newest task of each slot that may be filled again. The next task ID is derived from it, and must not repeat the ID
  of a deleted task.
- All tasks of a project whose data may still be reverted automatically, because their reports decide that.
- Tasks that may still write to a network drive, because the next task waits for them.
- The newest task of a workload that was never updated, while the pre-deploy hook of a dependency has failed. Without
  any task, the workload would count as new, and the failed hook would block its replacement tasks.

Finished tasks that belong to no workload, or to an earlier workload with the same name, are deleted immediately. So are
status reports without a task. `workload_planner` handles the tasks of a workload that is being deleted.

`plan_reap` only needs to run occasionally. Without it the cluster still works, but the store keeps growing.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core import keys
from cloudless.core.model import NotificationDestination, NotificationStatus, RolloutPhase, WorkloadMode, WorkloadRecord
from cloudless.core.model.event import NOTIFIED_EVENTS
from cloudless.core.orchestration.node_downtime import REMOVED_S, node_downtime_s
from cloudless.core.orchestration.restart_backoff import TRACKED_EXITS_MAX
from cloudless.core.orchestration.revisions import find_rollout
from cloudless.core.orchestration.runs.status import read_history
from cloudless.core.orchestration.start_order.failed_hooks import find_blocking_hook
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.orchestration.task_transactions import delete_task
from cloudless.core.plan import Change, Precondition
from cloudless.core.state.cluster_view import Task, View, find_record
from cloudless.core.state.restore_points import has_baseline
from cloudless.core.tasks.crash_history import INCIDENTS_MAX, WINDOW_MS
from cloudless.core.volumes.drive_fencing import may_write

Ref = tuple[str, str]
EVENTS_PER_CHANGE = 200
DATA_LOSS_RETENTION_MS = 2 * 3_600_000
RECENT_MS = 600_000
"""How long an exit counts toward the backoff. This is ten times the maximum backoff."""


def plan_reap(
    view: View, now_ms: int, keep_per_workload: int = 5, refs: Iterable[Ref] | None = None
) -> tuple[Change, ...]:
    """Plan the deletion of unneeded task records and orphaned status reports.

    `refs` limits the check to these workloads, given as (namespace, name). It may include deleted workloads that still
    have tasks. If it is None, all workloads are checked.
    """
    changes: list[Change] = []
    for namespace, name in sorted(find_workload_refs(view) if refs is None else refs):
        if keys.workload(namespace, name) not in view.quarantined and not has_baseline(view, namespace):
            changes.extend(_reap_workload(view, namespace, name, now_ms, keep_per_workload))
    for task_id in sorted(view.stray_observed):
        if keys.task_desired(task_id) not in view.quarantined:
            changes.append(_delete_stray(task_id, view.stray_observed[task_id]))
    return tuple(changes)


def find_workload_refs(view: View) -> set[Ref]:
    """Return the (namespace, name) of every workload that has tasks, including deleted workloads."""
    return {(task.desired.namespace, task.desired.workload) for task in view.tasks.values()}


def plan_event_reap(view: View, now_ms: int, keep: int = 5_000) -> tuple[Change, ...]:
    """Plan the deletion of all but the newest `keep` events, and of old data loss events, which have no lease.

    A busy cluster produces too many events to keep all of them until their lease expires. Other events never push out
    a data loss event that a notification destination has yet to queue.
    """
    losses = {event_id for event_id, event in view.events.items() if event.kind in NOTIFIED_EVENTS}
    queued = _select_queued_events(view, losses)
    expired = {event_id for event_id in queued if abs(now_ms - view.events[event_id].at_ms) > DATA_LOSS_RETENTION_MS}
    unqueued = losses - queued
    remaining = [*sorted(view.events.keys() - unqueued - expired), *sorted(unqueued)]
    surplus = [*sorted(expired), *remaining[: max(0, len(remaining) - keep)]]
    batches = (tuple(surplus[start : start + EVENTS_PER_CHANGE]) for start in range(0, len(surplus), EVENTS_PER_CHANGE))
    return tuple(Change(deletes=tuple(map(keys.event, batch)), reason="delete old events") for batch in batches)


def _select_queued_events(view: View, event_ids: set[str]) -> set[str]:
    """Return the events that every notification destination has queued or received."""
    for name, destination in view.entries_of(NotificationDestination).items():
        if not destination.record.heartbeat:
            status = find_record(view, NotificationStatus, *name)
            if status is None:
                return set()
            event_ids = event_ids.intersection(status.event_ids)
    return event_ids


def _reap_workload(view: View, namespace: str, name: str, now_ms: int, keep: int) -> list[Change]:
    workload = view.workloads.get((namespace, name))
    tasks = tasks_of(view, namespace, name)
    if workload is None:
        return [delete_task(task, "its workload was removed") for task in tasks if _is_finished(view, task)]
    record = workload.record
    if record.deleted_at_ms > 0:
        return []
    foreign = [task for task in tasks if task.desired.workload_uid != record.uid and _is_finished(view, task)]
    own = sorted(
        (task for task in tasks if task.desired.workload_uid == record.uid and not task.desired.run),
        key=lambda task: (task.desired_create_revision, task.id),
        reverse=True,
    )
    unneeded = [task for task in _find_unneeded(own, _needed_generations(view, record)) if _is_finished(view, task)]
    kept = {task.id for task in [task for task in unneeded if not _is_node_removed(view, task)][:keep]}
    kept |= _find_backoff_history(own, _needed_generations(view, record), now_ms)
    kept.update([task.id for task in unneeded if _has_recent_incident(view, record, task, now_ms)][:INCIDENTS_MAX])
    if runs := [task for task in tasks if task.desired.run and task.desired.workload_uid == record.uid]:
        unneeded += [task for task in runs if _is_finished(view, task)]
        kept |= {run.task_id for run in read_history(view, record).runs if run.active or run.node_id in view.nodes}
    kept |= {task.id for task in unneeded if may_write(task, tasks)}
    dependencies = (dependency.workload for dependency in record.spec.after)
    if own and not record.rollout_generation and any(find_blocking_hook(view, record, name) for name in dependencies):
        kept.add(own[0].id)
    if record.spec.mode is WorkloadMode.REPLICATED:
        newest = {task.desired.slot: task.id for task in reversed(own) if not _is_node_removed(view, task)}
        kept |= {task_id for slot, task_id in newest.items() if slot < record.spec.replicas}
    return [
        *(
            delete_task(task, "the task belongs to an earlier workload with the same name")
            for task in foreign
            if not may_write(task, tasks)
        ),
        *(delete_task(task, "the task has terminated") for task in unneeded if task.id not in kept),
    ]


def _needed_generations(view: View, record: WorkloadRecord) -> frozenset[int]:
    """Return the template generations whose tasks a workload still needs. These are the current generation and, during
    a rollout, the generation to roll back to.
    """
    stored = find_rollout(view, record)
    if stored is None:
        in_progress = record.rollout_generation > 0
        return frozenset((record.task_generation, *(record.history[-1:] if in_progress else ())))
    if stored.record.rollout == record.rollout_generation and stored.record.phase is RolloutPhase.COMPLETED:
        return frozenset((record.task_generation,))
    return frozenset((record.task_generation, stored.record.stable_generation))


def _find_unneeded(newest_first: list[Task], needed: frozenset[int]) -> list[Task]:
    """Return the tasks that are candidates for garbage collection. These tasks were asked to stop, have an obsolete
    generation, or are superseded in their slot.
    """
    newer_in: set[int] = set()
    unneeded: list[Task] = []
    for task in newest_first:
        slot = task.desired.slot
        outdated = task.desired.task_generation not in needed
        if not task.wanted or slot in newer_in or outdated:
            unneeded.append(task)
        if task.wanted:
            newer_in.add(slot)
    return unneeded


def _find_backoff_history(newest_first: list[Task], needed: frozenset[int], now_ms: int) -> set[str]:
    """Return the IDs of the exited tasks that are needed to compute the restart backoff or the retry limit."""
    by_slot: dict[int, list[str]] = {}
    for task in newest_first:
        current = task.wanted and task.ended and task.desired.task_generation in needed
        finished_ms = task.observed.finished_at_ms if task.observed else 0
        if current and now_ms - max(finished_ms, task.desired.created_at_ms) < RECENT_MS:
            by_slot.setdefault(task.desired.slot, []).append(task.id)
    return {task_id for ids in by_slot.values() for task_id in ids[:TRACKED_EXITS_MAX]}


def _has_recent_incident(view: View, record: WorkloadRecord, task: Task, now_ms: int) -> bool:
    history = task.observed.crash_history if task.observed else None
    if history is None or task.desired.task_generation != record.task_generation or _is_node_removed(view, task):
        return False
    return bool(history.incidents_ms) and abs(now_ms - history.last_at_ms) < WINDOW_MS


def _is_finished(view: View, task: Task) -> bool:
    return task.ended or (not task.wanted and _is_node_removed(view, task))


def _is_node_removed(view: View, task: Task) -> bool:
    return node_downtime_s(view, task.desired.node_id, {}) == REMOVED_S


def _delete_stray(task_id: str, observed_revision: int) -> Change:
    key = keys.task_observed(task_id)
    return Change(
        deletes=(key,),
        preconditions=(Precondition(key, observed_revision), Precondition(keys.task_desired(task_id), 0)),
        reason=f"delete the leftover status record of task {task_id} because the task no longer exists",
    )
