"""Decide whether a rollout has succeeded, has failed or is still pending.

A rollout has succeeded when every replica runs the latest template and is available, and every surplus task has
stopped or is on an unreachable node. The same rule applies after a workload is created or scaled.

The decision uses only facts that `GetRollout` returns. A client can therefore make the same decision for a coordinator
that is too old to make it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from cloudless.core.text.durations import format_duration
from cloudless.core.text.task_counts import TaskCounts, format_task_counts


class OutcomeState(StrEnum):
    PENDING = "pending"
    SUCCEEDED = "succeeded"
    FAILED = "failed"


class OutcomeReason(StrEnum):
    """The cause of an outcome. The values are part of the API and never change."""

    COMPLETED = "completed"
    # Reasons for a pending rollout
    NOT_STARTED = "not-started"
    PROGRESSING = "progressing"
    PAUSED = "paused"
    AWAITING_PROMOTION = "awaiting-promotion"
    STOPPING = "stopping"
    # Reasons for a failed rollout
    DELETED = "deleted"
    ROLLED_BACK = "rolled-back"
    SUPERSEDED = "superseded"
    STALLED = "stalled"
    DEPENDENCY_FAILED = "dependency-failed"
    SECOND_SERVER = "second-server"
    TASKS_FAILED = "tasks-failed"
    CRASHING = "crashing"
    IMAGE_UNAVAILABLE = "image-unavailable"
    PRE_DEPLOY_FAILED = "pre-deploy-failed"


_HELD_PHASES = {"PAUSED": OutcomeReason.PAUSED, "AWAITING_PROMOTION": OutcomeReason.AWAITING_PROMOTION}


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutFacts:
    """The status of a workload and of its latest rollout. See `GetRolloutResponse` for the meaning of the fields.

    `workload` has the form `namespace/name`. `phase` is the name of the rollout's phase, or "" if the leader has not
    recorded the rollout. `available` is None if it is unknown.
    """

    workload: str
    counts: TaskCounts
    generation: int = 1
    rollout_generation: int = 0
    rollback_of: int = 0
    is_deleted: bool = False
    phase: str = ""
    phase_reason: str = ""
    hindrances: tuple[str, ...] = ()
    available: int | None = None
    surplus: int = 0
    crashing: str = ""
    start_failed: bool = False
    rollback_in_s: int | None = None
    blocked_by: str = ""
    second_server: str = ""
    prefetch_error: str = ""
    pre_deploy_error: str = ""


@dataclass(frozen=True, slots=True)
class RolloutOutcome:
    """The decision about the rollout that was started by `generation`."""

    state: OutcomeState
    reason: OutcomeReason
    message: str
    hint: str
    generation: int


_Failure = tuple[OutcomeReason, str, str]
"""The reason, message and hint of a failure."""


def evaluate_rollout(facts: RolloutFacts, generation: int = 0) -> RolloutOutcome:
    """Return the outcome for a caller that waits for a workload generation. 0 selects the latest rollout.

    Scaling does not start a rollout, so it does not supersede an earlier generation. A generation that the workload has
    not reached belongs to a deleted workload with the same name.
    """
    is_superseded = generation > 0 and not facts.rollout_generation <= generation <= max(facts.generation, 1)
    evaluated = generation if is_superseded else max(facts.rollout_generation, 1)
    if failure := next(_list_failures(facts, generation if is_superseded else 0), None):
        return RolloutOutcome(OutcomeState.FAILED, *failure, evaluated)
    reason, message = _evaluate_progress(facts)
    state = OutcomeState.SUCCEEDED if reason is OutcomeReason.COMPLETED else OutcomeState.PENDING
    return RolloutOutcome(state, reason, message, "", evaluated)


def _list_failures(facts: RolloutFacts, superseded_generation: int) -> Iterator[_Failure]:
    """Yield the reasons why the rollout has failed, most important first."""
    name = facts.workload
    explain_hint = f"run `cloudless workload explain {name}`"
    if facts.is_deleted:
        yield OutcomeReason.DELETED, f"{name} is being deleted", ""
    if superseded_generation:
        yield _describe_superseded(facts, superseded_generation)
    if _is_awaiting_leader(facts):  # the remaining facts still describe the previous rollout
        return
    if facts.pre_deploy_error:
        hint = f"run `cloudless workload runs {name}` to see the steps and their output"
        yield OutcomeReason.PRE_DEPLOY_FAILED, f"{name}: {facts.pre_deploy_error}", hint
    if facts.phase == "FAILED":
        yield OutcomeReason.STALLED, f"{name}: {facts.phase_reason}", explain_hint
    if facts.second_server:
        yield OutcomeReason.SECOND_SERVER, f"{name}: {facts.second_server}", explain_hint
    if facts.blocked_by:
        yield OutcomeReason.DEPENDENCY_FAILED, f"{name}: {'; '.join(facts.hindrances)}", explain_hint
    if facts.counts.state == "FAILED":
        yield (
            OutcomeReason.TASKS_FAILED,
            f"the tasks of workload {name} failed and will not be restarted ({format_task_counts(facts.counts)})",
            f"{_suggest_task_list(name)}; run `cloudless workload restart {name}` to try again",
        )
    if facts.crashing:
        yield _describe_crashing(facts)
    if facts.prefetch_error:
        yield _describe_prefetch_error(facts)


def _describe_superseded(facts: RolloutFacts, generation: int) -> _Failure:
    name = facts.workload
    if 0 < facts.rollback_of <= generation <= facts.generation:
        reason = facts.phase_reason if facts.phase else f"generation {facts.rollback_of} was rolled back"
        return OutcomeReason.ROLLED_BACK, f"{name}: {reason}", _suggest_task_list(name)
    message = (
        f"the rollout of workload {name} did not finish because a newer change (generation {facts.generation}) "
        "replaced it"
    )
    return OutcomeReason.SUPERSEDED, message, ""


def _describe_crashing(facts: RolloutFacts) -> _Failure:
    """Describe a rollout whose new tasks are crashing or cannot start. They are still being retried at this point."""
    name = facts.workload
    message = f"the tasks of workload {name} are crashing ({facts.crashing})"
    hint = f"run `cloudless workload logs {name} --previous` to see the tasks' output"
    if facts.start_failed:
        message = f"the tasks of workload {name} cannot start ({facts.crashing})"
        hint = f"run `cloudless workload explain {name}`"
    if facts.rollback_in_s is not None:
        message += (
            f"; the workload will be rolled back automatically in {format_duration(facts.rollback_in_s)} "
            "unless the tasks recover"
        )
        hint += f"; run `cloudless workload rollout undo {name}` to roll back now"
    return OutcomeReason.CRASHING, message, hint


def _describe_prefetch_error(facts: RolloutFacts) -> _Failure:
    name = facts.workload
    message = f"cannot fetch the new image of workload {name} {facts.prefetch_error}; the old task keeps running"
    if facts.rollback_in_s is not None:
        message += (
            f", and the workload will be rolled back automatically in {format_duration(facts.rollback_in_s)} "
            "unless a retry succeeds"
        )
    hint = (
        "check the image name, push the image, or run `cloudless registry login` if the image is private; to roll "
        f"back now, run `cloudless workload rollout undo {name}`"
    )
    return OutcomeReason.IMAGE_UNAVAILABLE, message, hint


def _suggest_task_list(name: str) -> str:
    return f"run `cloudless task list -w {name} --all -o wide` to see why the tasks exited"


def _is_awaiting_leader(facts: RolloutFacts) -> bool:
    return facts.rollout_generation > 0 and not facts.phase


def _evaluate_progress(facts: RolloutFacts) -> tuple[OutcomeReason, str]:
    counts, summary = facts.counts, format_task_counts(facts.counts)
    if _is_awaiting_leader(facts):
        return OutcomeReason.NOT_STARTED, "the leader has not started the rollout yet"
    if facts.phase not in ("", "COMPLETED", "PROGRESSING"):
        return _HELD_PHASES.get(facts.phase, OutcomeReason.PROGRESSING), f"{summary}; {facts.phase_reason}"
    # The leader records no rollout for a new workload, whose tasks must stay ready for as long as after an update.
    is_available = facts.available is None or facts.available >= counts.desired
    is_rolled_out = facts.phase == "COMPLETED" if facts.phase else is_available
    is_ready = counts.ready + counts.completed >= counts.desired and counts.active == counts.updated
    if not (is_rolled_out and is_ready):
        return OutcomeReason.PROGRESSING, "; ".join([summary, *facts.hindrances])
    if facts.surplus:
        tasks = "1 task has" if facts.surplus == 1 else f"{facts.surplus} tasks have"
        return OutcomeReason.STOPPING, f"{tasks} not stopped yet"
    return OutcomeReason.COMPLETED, "; ".join([summary, *facts.hindrances])
