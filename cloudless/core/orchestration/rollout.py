"""The rollout state machine, which tracks progress and decides when to continue or roll back.

::

                      ┌──────────► PAUSED ◄─────────┐        a user pauses or resumes
                      ▼                             ▼
    (changed) ► PROGRESSING ◄───────────► AWAITING_PROMOTION    while the trial tasks are available
                      │  │                          │
      all tasks are   │  │ no progress within       │ manual or automatic promotion
      updated and     │  │ the deadline             ▼
      available       │  ├─► restore the stable template in a new rollout, which is never rolled back
                      ▼  ▼
              COMPLETED  FAILED ─► (keeps retrying) COMPLETED

The rollout status (`RolloutRecord`) contains everything that a decision needs, so a new leader can resume the rollout.
While a status write is pending, nothing else is planned. `rollout_limits` determines what the stored status permits.

Progress is a score: 2 for each slot whose new task is available, and 1 for each old task that has terminated. Only a
new maximum counts as progress, so a rollout that oscillates does not advance.

A rollout that depends on other workloads (`start_order`) replaces no tasks until its dependencies are met. During that
wait, the deadline is active only while a dependency has failed, and it counts from that failure.

Timestamps in the status come from the leader's wall clock, which does not jump within a term. A leader that finds a
status from another term first rebases its timers onto its own clock, so the clocks of two machines are never compared.
The time since the last write is lost. This is at most a quarter of the deadline, because the status is rewritten at
that interval. The deadline is suspended while a rollout is paused, awaits promotion or waits between two batches, and
while a volume of the workload is moving to another node. A migration that is making progress restarts the deadline, and
it does not expire during the time that the probes of a new task grant (`migrations`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import RevisionRecord, RolloutPhase, RolloutRecord, RolloutStrategy, WorkloadRecord
from cloudless.core.orchestration.migrations import (
    describe_ongoing_work,
    find_data_operation_end_ms,
    find_migration,
    has_time_left,
)
from cloudless.core.orchestration.revisions import StoredRollout, find_revision, find_rollout, restore_revision
from cloudless.core.orchestration.rollout_limits import (
    NO_LIMITS,
    STALL_TIMEOUT_S,
    RolloutLimits,
    batch_size,
    build_rollout_limits,
    trial_size,
)
from cloudless.core.orchestration.runs.status import record_failed_step
from cloudless.core.orchestration.slot_selection import is_blocked_by_replica
from cloudless.core.orchestration.start_first.home_page_check import (
    BASELINE_POLL_S,
    BASELINE_TIMEOUT_S,
    build_baseline_requests,
    find_working_pages,
    is_baseline_pending,
)
from cloudless.core.orchestration.start_order.conditions import UnmetDependency
from cloudless.core.orchestration.task_inventory import Slot, TaskInventory
from cloudless.core.orchestration.task_transactions import DecisionStamp
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View, Workload, record_unchanged
from cloudless.core.state.releases import is_rolled_back_with_release
from cloudless.core.volumes.claims import has_move
from cloudless.core.volumes.database_versions import find_converted_volume
from cloudless.core.waits import Wait, WaitReason

PROGRESS_WRITE_INTERVAL_MS = 2_000
"""The minimum interval between progress writes. Progress that is not written yet still prevents a timeout."""
CHECKPOINTS = 4
"""The number of status writes per deadline or batch delay, which limits the time lost in a leader change."""
CRASH_LOOP_MIN = 2
BLOCKERS_LENGTH_MAX = 400
"""The maximum number of characters of the blocker description that are stored in the rollout status."""
_NO_DEADLINE_IN = (RolloutPhase.PAUSED, RolloutPhase.AWAITING_PROMOTION, RolloutPhase.FAILED)
_Phase = RolloutPhase
_HELD_PHASES = {_Phase.PAUSED: WaitReason.PAUSED, _Phase.AWAITING_PROMOTION: WaitReason.AWAITING_PROMOTION}
UNDONE_BY_USER = "undone by a user"
"""The stored cause of a manual rollback. It is compared later, so it must not be reworded."""
_REPLACING = "replicas are being replaced"
_AWAITING_DEPENDENCIES = "waits for other workloads"
_AWAITING_PRE_DEPLOY = "waits for the pre-deploy steps"
_AWAITING_BASELINE = "checking whether the old version serves its home page"
_DEPENDENCY_FAILED = "a required workload has failed"


@dataclass(frozen=True, slots=True)
class RolloutStep:
    """The next step of a rollout: either a status write or the limits for the planner.

    If `change` is set, nothing else is planned until it is committed. `overdue` means that the rollout has missed its
    deadline. The caller must then pass the planner's blockers to `fail_rollout`.
    """

    change: Change | None = None
    limits: RolloutLimits = NO_LIMITS
    waiting: tuple[Wait, ...] = ()
    deadline_s: float | None = None
    overdue: bool = False
    awaits_baseline: bool = False


@dataclass(frozen=True, slots=True)
class RolloutCounts:
    """The progress of a rollout, counted in slots.

    `updated` slots have an available task of the new generation, or have finished. `blocked` slots have a task of the
    new generation that is blocked as a second database server by an updated replica. The rollout does not wait for
    blocked slots. Waiting would roll back a healthy server, and the previous template would be blocked too.
    """

    replicas: int
    updated: int
    progress: int
    complete: bool
    blocked: int = 0


def plan_rollout(
    view: View,
    workload: Workload,
    inventory: TaskInventory,
    kept: Sequence[Slot],
    replicas: int,
    stamp: DecisionStamp,
    awaited: Sequence[UnmetDependency] = (),
) -> RolloutStep:
    """Return the next step of the workload's rollout.

    `kept` lists the filled slots among the desired `replicas`. `awaited` lists the dependencies that must be met before
    the first new task starts.
    """
    record = workload.record
    if not record.rollout_generation:
        is_new = not inventory.slots and 0 <= stamp.now_ms - record.updated_at_ms < BASELINE_TIMEOUT_S * 1000
        if is_new and is_baseline_pending(view, record):
            return _hold_for_baseline(RolloutLimits(awaits_dependencies=True))
        return RolloutStep(limits=RolloutLimits(awaits_dependencies=bool(awaited)))
    counts = count_rollout_progress(record, inventory, kept, replicas)
    stored = find_rollout(view, record)
    if stored is None or stored.record.rollout != record.rollout_generation:
        status = _build_initial_status(record, inventory, stored, counts, stamp)
        if build_baseline_requests(view, record) or is_baseline_pending(view, record):
            status = replace(status, awaits_baseline=True)
        if awaited:
            status = replace(status, awaits_others=True, reason=_describe_wait(awaited))
        return RolloutStep(
            _write_status(view, workload, status, stamp, f"roll out generation {record.task_generation}")
        )
    status = stored.record
    if status.phase is _Phase.COMPLETED:
        return RolloutStep()
    if status.term != stamp.term:
        return RolloutStep(
            _write_status(
                view,
                workload,
                _rebase_timers(status, stamp),
                stamp,
                "adjust the rollout's timestamps because a new coordinator has become the leader",
            )
        )
    if status.awaits_baseline:
        return _await_baseline(view, workload, status, inventory, stamp)
    if awaited and not counts.complete:
        reason = _DEPENDENCY_FAILED if any(dependency.failed for dependency in awaited) else _describe_wait(awaited)
        after = (
            _enter_phase(status, _Phase.PROGRESSING, reason, counts, stamp.now_ms)
            if status.phase is not _Phase.FAILED
            else status
        )
        if after is not status:  # The deadline restarts now.
            return RolloutStep(_write_status(view, workload, replace(after, awaits_others=True), stamp, reason))
        limits = RolloutLimits(0, _find_fallback(record, status, inventory), awaits_dependencies=True)
        status = replace(status, progress_at_ms=_find_deadline_start_ms(view, record, status, stamp.now_ms))
        return replace(_await_dependencies(record, status, counts, awaited, stamp.now_ms), limits=limits)
    if status.awaits_others:
        resumed = _enter_phase(
            replace(status, awaits_others=False), _Phase.PROGRESSING, _REPLACING, counts, stamp.now_ms
        )
        return RolloutStep(_write_status(view, workload, resumed, stamp, "all dependencies are met"))
    if _is_deadline_active(record, status):
        status = replace(status, progress_at_ms=_find_deadline_start_ms(view, record, status, stamp.now_ms))
    occupants = (occupant for slot in inventory.slots.values() for occupant in slot.occupants)
    if _is_overdue(record, status, counts, stamp.now_ms) and not has_time_left(occupants):
        return RolloutStep(None, build_rollout_limits(record, status, replicas), overdue=True)
    after = _next_status(record, status, counts, stamp.now_ms)
    if after is not status:
        change = _write_status(view, workload, after, stamp, after.reason)
        already_reported = (after.phase, after.reason) == (status.phase, status.reason)
        return RolloutStep(replace(change, routine=already_reported))
    wait = _HELD_PHASES.get(status.phase, WaitReason.REMAINING_WORK).describe(f"rollout: {status.reason}")
    waiting = (wait,) if status.phase is not _Phase.PROGRESSING and status.reason else ()
    stalled = stamp.now_ms - status.progress_at_ms >= STALL_TIMEOUT_S * 1000
    limits = replace(
        build_rollout_limits(record, status, replicas), stalled=stalled, failed=status.phase is _Phase.FAILED
    )
    return RolloutStep(None, limits, waiting, _next_check_s(record, status, counts, stamp.now_ms))


def _await_baseline(
    view: View, workload: Workload, status: RolloutRecord, inventory: TaskInventory, stamp: DecisionStamp
) -> RolloutStep:
    """Keep the old tasks until the project's home pages have been probed. The progress deadline starts afterward."""
    remaining_s = BASELINE_TIMEOUT_S - (stamp.now_ms - status.progress_at_ms) / 1000
    pages = find_working_pages(view, workload.record, is_overdue=remaining_s <= 0)
    if pages is None or (remaining_s > 0 and is_baseline_pending(view, workload.record)):
        limits = RolloutLimits(0, _find_fallback(workload.record, status, inventory), awaits_dependencies=True)
        return _hold_for_baseline(limits)
    measured = replace(status, awaits_baseline=False, working_pages=pages, progress_at_ms=stamp.now_ms)
    return RolloutStep(_write_status(view, workload, measured, stamp, f"working home pages: {len(pages)}"))


def _hold_for_baseline(limits: RolloutLimits) -> RolloutStep:
    wait = WaitReason.TASKS_STARTING.describe(_AWAITING_BASELINE)
    return RolloutStep(None, limits, (wait,), BASELINE_POLL_S, awaits_baseline=True)


def _describe_wait(awaited: Sequence[UnmetDependency]) -> str:
    return _AWAITING_DEPENDENCIES if any(dependency.workload for dependency in awaited) else _AWAITING_PRE_DEPLOY


def _find_fallback(record: WorkloadRecord, status: RolloutRecord, inventory: TaskInventory) -> int:
    """Return the template generation to use for starting missing replicas while a rollout is blocked.

    With RECREATE, two generations must never run at the same time.
    """
    generations = {o.task.desired.task_generation for slot in inventory.slots.values() for o in slot.occupants}
    recreate = record.spec.rollout.strategy is RolloutStrategy.RECREATE
    return max(generations) if generations and recreate else status.stable_generation


def _await_dependencies(
    record: WorkloadRecord,
    status: RolloutRecord,
    counts: RolloutCounts,
    awaited: Sequence[UnmetDependency],
    now_ms: int,
) -> RolloutStep:
    """Return the rollout step that waits for the workload's startup dependencies.

    The progress deadline applies only if one of those workloads has failed.
    """
    if not any(dependency.failed for dependency in awaited) or not _is_deadline_active(record, status):
        return RolloutStep()
    remaining_ms = status.progress_at_ms + int(record.spec.rollout.progress_deadline_s * 1000) - now_ms
    return RolloutStep(deadline_s=max(0, remaining_ms) / 1000, overdue=_is_overdue(record, status, counts, now_ms))


def count_rollout_progress(
    record: WorkloadRecord, inventory: TaskInventory, kept: Sequence[Slot], replicas: int
) -> RolloutCounts:
    """Count how many of the workload's slots have been updated to the current template."""
    updated = sum(1 for slot in kept if slot.updated)
    outdated = sum(1 for slot in inventory.slots.values() if any(o.outdated for o in slot.occupants))
    stopping = sum(1 for occupant in inventory.stopping if occupant.outdated and occupant.absent_s is None)
    waiting = (slot for slot in kept if updated and not slot.updated)
    blocked = sum(1 for slot in waiting if any(map(is_blocked_by_replica, slot.occupants)))
    complete = updated + blocked >= replicas and not outdated
    return RolloutCounts(replicas, updated, 2 * updated + max(0, replicas - outdated) - stopping, complete, blocked)


# --- rollout status ---


def _build_initial_status(
    record: WorkloadRecord,
    inventory: TaskInventory,
    stored: StoredRollout | None,
    counts: RolloutCounts,
    stamp: DecisionStamp,
) -> RolloutRecord:
    trial = trial_size(record, counts.replicas)
    cause = UNDONE_BY_USER if record.rollback_of else ""
    return RolloutRecord(
        namespace=record.namespace,
        workload=record.name,
        workload_uid=record.uid,
        rollout=record.rollout_generation,
        generation=record.task_generation,
        stable_generation=_find_stable_generation(inventory, stored),
        rollback_of=record.rollback_of,
        cause=cause,
        phase=_Phase.PROGRESSING,
        reason=_describe_rollback("is being rolled back", record.rollback_of, cause) or _REPLACING,
        started_at_ms=stamp.now_ms,
        since_ms=stamp.now_ms,
        progress=counts.progress,
        progress_at_ms=stamp.now_ms,
        allowed=trial or batch_size(record, counts.replicas),
        promoted=not trial,
    )


def _find_stable_generation(inventory: TaskInventory, stored: StoredRollout | None) -> int:
    """Return the generation to roll back to.

    This is the last generation whose rollout completed, or else the generation with the most tasks. Those tasks do not
    need to have been ready for long, because a first version that is changed immediately is the only candidate.
    """
    if stored is not None:
        before = stored.record
        return before.generation if before.phase is _Phase.COMPLETED else before.stable_generation
    running: dict[int, int] = {}
    for slot in inventory.slots.values():
        for occupant in slot.occupants:
            if occupant.outdated and (occupant.available_in_s is not None or occupant.absent_s is not None):
                generation = occupant.task.desired.task_generation
                running[generation] = running.get(generation, 0) + 1
    return max(running, key=lambda generation: (running[generation], generation), default=0)


def _rebase_timers(status: RolloutRecord, stamp: DecisionStamp) -> RolloutRecord:
    """Adjust the timers of a rollout after a leader change, so that they use the new leader's clock. The time that had
    elapsed at the last status write is preserved.

    Timestamps that are only displayed stay unchanged. Shifting them would show a start time later than the real one.
    """
    shift_ms = stamp.now_ms - status.at_ms
    return replace(
        status,
        progress_at_ms=status.progress_at_ms + shift_ms,
        rest_from_ms=max(1, status.rest_from_ms + shift_ms) if status.rest_from_ms else 0,
    )


def _next_status(record: WorkloadRecord, status: RolloutRecord, counts: RolloutCounts, now_ms: int) -> RolloutRecord:
    """Compute a rollout's next phase and progress from its replica counts, and return the new rollout status. If no
    write is needed, return the original status object.
    """
    if counts.complete:
        reason = _describe_rollback("was rolled back", status.rollback_of, status.cause) or _describe_completion(counts)
        return _enter_phase(status, _Phase.COMPLETED, reason, counts, now_ms)
    if is_paused(record):
        return _enter_phase(
            status,
            _Phase.PAUSED,
            "the rollout is paused; run `cloudless workload rollout resume` to continue",
            counts,
            now_ms,
        )
    trial = trial_size(record, counts.replicas)
    if trial and not status.promoted:
        trial_passed = counts.updated + counts.blocked >= trial
        by_user = record.promoted_generation == record.rollout_generation
        if by_user or (trial_passed and record.spec.rollout.auto_promote):
            allowed = trial + batch_size(record, counts.replicas)
            reason = (
                "promoted by a user"
                if by_user
                else "the rollout was promoted automatically because the new tasks are available"
            )
            return _enter_phase(
                replace(status, promoted=True, allowed=allowed), _Phase.PROGRESSING, reason, counts, now_ms
            )
        if trial_passed:
            progress = "1 new task is available" if trial == 1 else f"{trial} new tasks are available"
            reason = f"{progress}; run `cloudless workload rollout promote` to continue the rollout"
            return _enter_phase(status, _Phase.AWAITING_PROMOTION, reason, counts, now_ms)
    if status.phase in (_Phase.PAUSED, _Phase.AWAITING_PROMOTION):
        return _enter_phase(status, _Phase.PROGRESSING, "resumed", counts, now_ms)
    after = _next_batch(record, status, counts, now_ms) if status.promoted else status
    return after if after is not status else _checkpoint_progress(record, status, counts, now_ms)


def _describe_completion(counts: RolloutCounts) -> str:
    if not counts.blocked:
        return "all tasks are available"
    return (
        f"{counts.updated} of {counts.replicas} tasks are available; the rest cannot start because their volume is "
        "in use by another database server"
    )


def _enter_phase(
    status: RolloutRecord, phase: RolloutPhase, reason: str, counts: RolloutCounts, now_ms: int
) -> RolloutRecord:
    if (status.phase, status.reason) == (phase, reason):
        return status
    progress = max(status.progress, counts.progress)
    return replace(status, phase=phase, reason=reason, since_ms=now_ms, progress=progress, progress_at_ms=now_ms)


def _next_batch(record: WorkloadRecord, status: RolloutRecord, counts: RolloutCounts, now_ms: int) -> RolloutRecord:
    """Advance a rollout to its next batch of tasks. If a delay between batches applies, start the delay instead."""
    size = batch_size(record, counts.replicas)
    if not size or status.allowed >= counts.replicas or counts.updated + counts.blocked < status.allowed:
        return status
    pause_ms = int(record.spec.rollout.pause_s * 1000)
    if pause_ms and not status.rest_from_ms:
        return replace(status, rest_from_ms=max(1, now_ms))  # 0 would mean that no delay is active.
    if now_ms - status.rest_from_ms < pause_ms:
        return status
    return replace(
        status,
        allowed=status.allowed + size,
        rest_from_ms=0,
        progress=max(status.progress, counts.progress),
        progress_at_ms=now_ms,
    )


def _checkpoint_progress(
    record: WorkloadRecord, status: RolloutRecord, counts: RolloutCounts, now_ms: int
) -> RolloutRecord:
    """Return the rollout status with an updated progress count or timestamp if a periodic checkpoint is due."""
    age_ms = now_ms - status.at_ms
    has_progressed = counts.progress > status.progress
    checkpoint = _is_timer_running(record, status) and age_ms >= _checkpoint_ms(record, status)
    if not checkpoint and not (has_progressed and age_ms >= PROGRESS_WRITE_INTERVAL_MS):
        return status
    # Checkpoints include progress. Otherwise frequent checkpoints would prevent it from ever being written.
    if has_progressed:
        return replace(status, progress=counts.progress, progress_at_ms=now_ms)
    return replace(status, at_ms=now_ms)


def _write_status(view: View, workload: Workload, status: RolloutRecord, stamp: DecisionStamp, reason: str) -> Change:
    """Return the change that stores the rollout status. The change applies only if the workload and the old status are
    unchanged.

    The precondition on the workload protects the first write. If its response is lost and it is retried, it could
    otherwise recreate a status that was deleted with the workload.
    """
    record = workload.record
    key = keys.rollout(record.namespace, record.name)
    return Change(
        puts=(PutRecord(key, replace(status, term=stamp.term, at_ms=stamp.now_ms)),),
        preconditions=(
            Precondition(keys.workload(record.namespace, record.name), workload.mod_revision),
            record_unchanged(view, key),
        ),
        reason=f"rollout of {record.namespace}/{record.name} to generation {status.generation}: {reason}",
    )


# --- failure and rollback ---


def _find_deadline_start_ms(view: View, record: WorkloadRecord, status: RolloutRecord, now_ms: int) -> int:
    """A task that keeps crashing does not restart the deadline, even if each of its attempts does some work."""
    migration = find_migration(view, record)
    if has_move(view, record.namespace, record.name) or (migration and migration.crashes < CRASH_LOOP_MIN):
        return now_ms
    end_ms = find_data_operation_end_ms(view, record, now_ms)
    return max(status.progress_at_ms, end_ms) if end_ms else status.progress_at_ms


def _is_overdue(record: WorkloadRecord, status: RolloutRecord, counts: RolloutCounts, now_ms: int) -> bool:
    if (
        not _is_deadline_active(record, status)
        or counts.complete
        or is_paused(record)
        or counts.progress > status.progress
    ):
        return False
    return now_ms - status.progress_at_ms >= record.spec.rollout.progress_deadline_s * 1000


def fail_rollout(
    view: View, workload: Workload, blockers: Sequence[str], stamp: DecisionStamp, cause: str = ""
) -> Change:
    """Handle a failed rollout by rolling back to the stable template. If a rollback is impossible or disabled, only
    mark the rollout as failed. The default `cause` is the progress deadline.
    """
    record, stored = workload.record, find_rollout(view, workload.record)
    assert stored is not None, "the rollout exceeded its progress deadline, but its status record is missing"
    status = stored.record
    reason = cause or f"no progress for {record.spec.rollout.progress_deadline_s:g} s"
    if blockers:
        reason += f": {'; '.join(blockers)[:BLOCKERS_LENGTH_MAX]}"
    target = _find_rollback_target(view, record, status)
    if target is None:
        is_in_release = is_rolled_back_with_release(view, record)
        message = reason if is_in_release else f"{reason}; {_explain_no_rollback(view, record, status)}"
        failed = replace(
            status, phase=_Phase.FAILED, reason=message, since_ms=stamp.now_ms, progress_at_ms=stamp.now_ms
        )
        return _write_status(view, workload, failed, stamp, message)
    changed = restore_revision(view, record, target, stamp.now_ms, f"rolled back: {reason}")
    changed = record_failed_step(view, record, changed)
    rollback = replace(
        status,
        rollout=changed.record.rollout_generation,
        generation=changed.record.task_generation,
        rollback_of=status.generation,
        cause=reason,
        reason=_describe_rollback("is being rolled back", status.generation, reason),
        started_at_ms=stamp.now_ms,
        since_ms=stamp.now_ms,
        progress=0,
        progress_at_ms=stamp.now_ms,
        allowed=0,
        rest_from_ms=0,
        promoted=True,
        awaits_others=False,
    )
    status_change = _write_status(view, workload, rollback, stamp, rollback.reason)
    key = keys.workload(record.namespace, record.name)
    return replace(
        status_change,
        puts=(PutRecord(key, changed.record), *changed.puts, *status_change.puts),
        deletes=changed.deletes,
    )


def find_rollback_in_s(view: View, record: WorkloadRecord, now_ms: int) -> int | None:
    """Return the seconds until a stalled rollout is rolled back, or None if no rollback is pending.

    The result is for display only, because `now_ms` may come from a different clock than the stored timestamps.
    """
    stored = find_rollout(view, record)
    if stored is None or stored.record.rollout != record.rollout_generation or stored.record.phase is _Phase.COMPLETED:
        return None
    if (
        stored.record.awaits_others
        or has_move(view, record.namespace, record.name)
        or describe_ongoing_work(view, record)
    ):
        return None
    status, deadline_s = stored.record, record.spec.rollout.progress_deadline_s
    if (
        not _is_deadline_active(record, status)
        or is_paused(record)
        or _find_rollback_target(view, record, status) is None
    ):
        return None
    return int(min(deadline_s, max(0.0, deadline_s - (now_ms - status.progress_at_ms) / 1000)))


def _find_rollback_target(view: View, record: WorkloadRecord, status: RolloutRecord) -> RevisionRecord | None:
    """Return the revision to roll back to, or None if a rollback is impossible or disabled."""
    if not record.spec.rollout.auto_rollback or record.rollback_of or status.stable_generation == status.generation:
        return None
    if is_rolled_back_with_release(view, record) or _has_converted_data(view, record, status):
        return None
    return find_revision(view, record, status.stable_generation)


def _has_converted_data(view: View, record: WorkloadRecord, status: RolloutRecord) -> bool:
    stable = find_revision(view, record, status.stable_generation)
    return stable is not None and find_converted_volume(view, record, stable.spec) is not None


def _describe_rollback(action: str, generation: int, cause: str) -> str:
    return f"generation {generation} {action}: {cause}" if generation else ""


def _explain_no_rollback(view: View, record: WorkloadRecord, status: RolloutRecord) -> str:
    stable = status.stable_generation
    if _has_converted_data(view, record, status):
        return "its data was converted to another major version, so only `cloudless rollback` switches back"
    if record.rollback_of:
        return "the failed rollout was itself a rollback, so it is not rolled back automatically"
    if not record.spec.rollout.auto_rollback:
        return "automatic rollback is off (`rollout.autoRollback`)"
    if stable == status.generation:
        return "a rollback would have no effect, because the workload already uses its last stable version"
    return (
        f"generation {stable} is no longer in the history"
        if stable
        else "the workload has no earlier stable generation to roll back to"
    )


# --- time ---


def is_paused(record: WorkloadRecord) -> bool:
    """Return whether a user has paused the workload's current rollout. The result is False if the rollout strategy does
    not support pausing.
    """
    paused = record.rollout_generation > 0 and record.paused_generation == record.rollout_generation
    return paused and record.spec.rollout.strategy is not RolloutStrategy.RECREATE


def _is_deadline_active(record: WorkloadRecord, status: RolloutRecord) -> bool:
    limited = record.spec.rollout.progress_deadline_s > 0
    return limited and status.phase not in _NO_DEADLINE_IN and not status.rest_from_ms


def _is_timer_running(record: WorkloadRecord, status: RolloutRecord) -> bool:
    return status.rest_from_ms > 0 or _is_deadline_active(record, status)


def _checkpoint_ms(record: WorkloadRecord, status: RolloutRecord) -> int:
    rollout = record.spec.rollout
    counted_s = rollout.pause_s if status.rest_from_ms else rollout.progress_deadline_s
    return max(1_000, int(counted_s * 1000 / CHECKPOINTS))


def _next_check_s(record: WorkloadRecord, status: RolloutRecord, counts: RolloutCounts, now_ms: int) -> float | None:
    """Return the seconds until the next rollout timer expires, or None if no timer is running."""
    timers_ms = (
        [remaining_ms] if (remaining_ms := status.progress_at_ms + int(STALL_TIMEOUT_S * 1000) - now_ms) > 0 else []
    )
    if status.rest_from_ms:
        timers_ms.append(status.rest_from_ms + int(record.spec.rollout.pause_s * 1000) - now_ms)
    if counts.progress > status.progress:
        timers_ms.append(status.at_ms + PROGRESS_WRITE_INTERVAL_MS - now_ms)
    if _is_deadline_active(record, status):
        overdue_ms = status.progress_at_ms + int(record.spec.rollout.progress_deadline_s * 1000)
        if overdue_ms > now_ms:  # Otherwise, a task has time left, and its next report ends the wait.
            timers_ms.append(overdue_ms - now_ms)
    if _is_timer_running(record, status):
        timers_ms.append(status.at_ms + _checkpoint_ms(record, status) - now_ms)
    return max(0.0, min(timers_ms) / 1000) if timers_ms else None
