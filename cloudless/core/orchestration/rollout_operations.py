"""User commands that restart a workload or pause, resume, promote or undo its rollout.

The rollout commands apply to the rollout that is in progress when they are issued. They store the generation of that
rollout in the workload record, so they do not affect the next rollout. A command that is invalid in the current state
is rejected with a reason. Repeating a command that has already taken effect changes nothing.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import RolloutPhase, RolloutStrategy, WorkloadRecord, WorkloadSpec
from cloudless.core.orchestration.revisions import (
    RESTARTED,
    UNFINISHED,
    SpecChange,
    find_revision,
    find_rollout,
    renew_template,
    restore_revision,
)
from cloudless.core.orchestration.runs.status import record_failed_step
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.task_template import same_task_template
from cloudless.core.volumes.database_versions import find_converted_volume
from cloudless.errors import Conflict, NotFound


def pause(view: View, record: WorkloadRecord) -> SpecChange | None:
    """Return the change that pauses the current rollout, or None if it is already paused.

    A paused rollout does not start any more replacements. Raises Conflict if no rollout is in progress or the strategy
    is RECREATE.
    """
    _require_active_rollout(view, record, "paused")
    if record.spec.rollout.strategy is RolloutStrategy.RECREATE:
        raise Conflict(
            "cannot pause the rollout because it uses the RECREATE strategy, which stops all old tasks at the same "
            "time",
            hint="run `cloudless workload rollout undo` to revert the rollout",
        )
    if record.paused_generation == record.rollout_generation:
        return None
    return SpecChange(replace(record, paused_generation=record.rollout_generation))


def resume(view: View, record: WorkloadRecord) -> SpecChange | None:
    """Return the change that resumes a paused rollout, or None if the rollout is not paused."""
    return SpecChange(replace(record, paused_generation=0)) if record.paused_generation else None


def promote(view: View, record: WorkloadRecord) -> SpecChange | None:
    """Return the change that promotes a canary or blue-green rollout, or None if it is already promoted.

    Raises Conflict if the trial tasks are not available yet, or if the rollout has no trial phase.
    """
    if record.promoted_generation == record.rollout_generation > 0:
        return None
    phase = _require_active_rollout(view, record, "promoted")
    if phase is not RolloutPhase.AWAITING_PROMOTION:
        raise Conflict(
            f"the rollout of workload {record.namespace}/{record.name} is not awaiting promotion: its phase is "
            f"{phase.value}",
            hint="run `cloudless workload rollout status` to see the progress of the rollout",
        )
    return SpecChange(replace(record, promoted_generation=record.rollout_generation))


def undo(view: View, record: WorkloadRecord, generation: int, now_ms: int) -> SpecChange | None:
    """Roll a workload back to an earlier task template. Return the store update, or None if the workload already uses
    that template.

    If `generation` is 0, restore the most recent earlier template whose rollout completed, or else the most recent
    template. A restored template is not rolled back automatically if it fails.

    A second undo without a generation is rejected. It may come from another user, who wants neither the reverted
    template nor an even older one. Raises NotFound or Conflict.
    """
    if not generation and record.rollback_of:
        raise Conflict(
            f"generation {record.rollback_of} of workload {record.namespace}/{record.name} has already been rolled "
            f"back to generation {record.task_generation}",
            hint=f"select another generation with `--to GENERATION`; available generations: {_format_history(record)}",
        )
    target = generation or _find_last_good_generation(view, record)
    if target == record.task_generation:
        return None
    revision = find_revision(view, record, target) if target else None
    if revision is None:
        name = f"{record.namespace}/{record.name}"
        raise NotFound(
            f"the history of workload {name} contains no generation {target}"
            if target
            else f"cannot roll back workload {name}: its history contains no earlier task template",
            hint=f"select a generation with `--to GENERATION`; available generations: {_format_history(record)}"
            if record.history
            else "to change the workload, apply a manifest with `cloudless workload apply`",
        )
    if converted := find_converted_volume(view, record, revision.spec):
        raise Conflict(
            f"generation {target} cannot open volume {converted.record.name}, which has another major version",
            hint="run `cloudless rollback`, which switches the image and the data together",
        )
    return record_failed_step(view, record, restore_revision(view, record, revision, now_ms, "undone by a user"))


def _format_history(record: WorkloadRecord) -> str:
    return ", ".join(str(number) for number in reversed(record.history)) or "none"


def restart(view: View, record: WorkloadRecord, now_ms: int, spec: WorkloadSpec | None = None) -> SpecChange:
    """Return the store update that restarts a workload by replacing all of its tasks in a rollout.

    The new tasks use the current template, or the template of `spec` if it is given. Tasks that have completed or
    failed permanently run again.
    """
    return renew_template(view, record, now_ms, RESTARTED, spec)


def _find_last_good_generation(view: View, record: WorkloadRecord) -> int:
    stored = find_rollout(view, record)
    in_progress = stored is not None and stored.record.phase is not RolloutPhase.COMPLETED
    if stored is not None and in_progress and stored.record.stable_generation in record.history:
        return stored.record.stable_generation
    # A template that was undone or rolled back has a reason. A template that another manifest replaced has none.
    for reasons in (("", RESTARTED), (UNFINISHED,)):
        for generation in reversed(record.history):
            revision = find_revision(view, record, generation)
            # A restart is not undone.
            if (
                revision is not None
                and revision.reason in reasons
                and not same_task_template(revision.spec, record.spec)
            ):
                return generation
    return 0


def _require_active_rollout(view: View, record: WorkloadRecord, action: str) -> RolloutPhase:
    """Check that a rollout is in progress, and return its phase. Raises Conflict if there is no such rollout."""
    stored = find_rollout(view, record)
    current = stored is not None and stored.record.rollout == record.rollout_generation
    phase = stored.record.phase if stored is not None and current else RolloutPhase.PROGRESSING
    if not record.rollout_generation or phase is RolloutPhase.COMPLETED:
        raise Conflict(
            f"the rollout of workload {record.namespace}/{record.name} cannot be {action}: no rollout is in progress",
            hint="change the workload's template to start a rollout",
        )
    return phase
