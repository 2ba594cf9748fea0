"""Plan the next step for a release that the leader monitors. `AutoRollbackState` describes the states.

Each step is derived from the stored state, so a new leader continues where the previous leader stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.compose.releases.auto_rollback.data_safety import (
    explain_wait,
    has_writable_volume,
    update_protections,
)
from cloudless.core.compose.releases.auto_rollback.failures import FailureAnalysis
from cloudless.core.compose.releases.auto_rollback.selection import select_exceptions, select_folders
from cloudless.core.compose.releases.restore_points.rollback_requests import start_rollback
from cloudless.core.compose.releases.restore_points.selection import record_start
from cloudless.core.compose.releases.restore_points.write_evidence import find_obstacle, give_up_baseline, record_writes
from cloudless.core.compose.releases.rollback import RollbackOptions, RollbackPlan, plan_rollback
from cloudless.core.compose.releases.service_state import Failure, ServiceState, observe_services
from cloudless.core.compose.releases.services import as_started, map_released, stays_stopped
from cloudless.core.compose.releases.status import describe_failure, evaluate_release
from cloudless.core.model import (
    AutoRollback,
    AutoRollbackState,
    ComposeProjectRecord,
    DataRollback,
    ReleaseStatus,
    ReleaseSummary,
    RestorePoint,
)
from cloudless.core.orchestration.task_transactions import build_task_id, newest_by_slot
from cloudless.core.plan import Change, Precondition
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.errors import Conflict, UserError

ACTOR = "cluster"
GUARDED_SLOTS_MAX = 8
"""Limits the preconditions for each service, so that a large service cannot make the rollback too large to commit."""
_State = AutoRollbackState


@dataclass(frozen=True, slots=True)
class Decision:
    """The new summary of the release. If `plan` is set, it includes that summary and requires `preconditions`.

    `data_rollback` also includes the summary, and starts the rollback of code and data.
    """

    summary: ReleaseSummary
    plan: RollbackPlan | None = None
    preconditions: tuple[Precondition, ...] = ()
    data_rollback: Change | None = None


def plan_auto_rollback(view: View, project: ComposeProjectRecord, now_ms: int, new_uid: Callable[[], str]) -> Decision:
    stored = project.releases[-1]
    summary, rollback = evaluate_release(view, project.namespace, stored, now_ms), _get_rollback(stored)
    if summary.status is ReleaseStatus.HEALTHY:
        return Decision(enter_state(summary, _State.UNNEEDED))
    if view.cluster is not None and view.cluster.recovering:  # The volumes may be older or newer than the release.
        return Decision(enter_state(summary, _State.SKIPPED, ["the cluster was restored during the release"]))
    states = observe_services(view, project.namespace, summary.number, now_ms)
    if intervention := _find_intervention(states, rollback):
        return Decision(enter_state(summary, _State.SKIPPED, [intervention]))
    if (point := stored.restore_point) is not None and point.baseline is not None and point.obstacle:
        # The rollback with data has stopped the failed tasks, and then found that it could lose a write.
        return _restore_code(view, project, give_up_baseline(stored, point.obstacle), [], states, now_ms, new_uid)
    summary = record_writes(view, project, summary)
    changed = [states[name] for name in rollback.workloads]
    target = map_released(view, project.namespace, rollback.target_number)
    protections = update_protections(rollback.protections, changed, target, summary.number)
    summary = replace(summary, auto_rollback=replace(rollback, protections=protections))
    analysis = FailureAnalysis(states, rollback.workloads, rollback.startup_ms, now_ms)
    paused = [name for name in analysis.failures if not _rolls_back(states[name])]
    triggers = [name for name in analysis.failures if name not in paused]
    if not triggers and not analysis.is_settled():
        return Decision(enter_state(summary, _State.MONITORING))
    if not analysis.failures:
        return Decision(enter_state(summary, _State.UNNEEDED))
    failed = [*triggers, *paused][0]
    summary = _mark_failed(summary, states[failed], analysis.failures[failed])
    # `up --rollback-on-failure` rolls back a skipped release, so the decision to skip must wait too.
    affected = (state for state in changed if not (triggers and state.record.name in paused))
    if waits := [wait for state in affected if (wait := explain_wait(state, target, now_ms))]:
        return Decision(enter_state(summary, _State.WAITING, waits))
    summary = _assess_data(view, project, summary)
    if not triggers:
        note = f"the `failure_action` of {states[failed].service} is not `rollback`"
        return Decision(enter_state(summary, _State.SKIPPED, [note]))
    point = summary.restore_point
    if point is not None and point.has_started and point.baseline is not None:
        try:
            return _start_data_rollback(view, project, summary, paused, now_ms, new_uid)
        except UserError as error:
            summary = give_up_baseline(summary, error.message)
    return _restore_code(view, project, summary, paused, states, now_ms, new_uid)


def _restore_code(
    view: View,
    project: ComposeProjectRecord,
    summary: ReleaseSummary,
    paused: list[str],
    states: Mapping[str, ServiceState],
    now_ms: int,
    new_uid: Callable[[], str],
) -> Decision:
    try:
        decision = _plan_restoration(view, project, summary, paused, states, now_ms, new_uid)
    except UserError as error:
        return Decision(enter_state(summary, _State.BLOCKED, [error.message]))
    changed = (states[name] for name in _get_rollback(summary).workloads)
    return replace(decision, preconditions=tuple(_require_same_tasks(view, changed)))


def plan_lossless_rollback(
    view: View, project: ComposeProjectRecord, now_ms: int, new_uid: Callable[[], str]
) -> RollbackPlan:
    """Plan the rollback that accompanies the data of the newest release's point. Raises NotFound or Conflict."""
    summary = project.releases[-1]
    rollback = _get_rollback(summary)
    inherited = tuple(protection for protection in rollback.protections if protection.number != summary.number)
    summary = replace(summary, auto_rollback=replace(rollback, protections=inherited))
    states = observe_services(view, project.namespace, summary.number, now_ms)
    if intervention := _find_intervention(states, rollback):
        raise Conflict(intervention)
    decision = _plan_restoration(view, project, summary, [], states, now_ms, new_uid, summary.restore_point)
    result = _get_rollback(decision.summary)
    if decision.plan is None or result.is_partial:
        raise Conflict(result.notes[0])
    return decision.plan


def _assess_data(view: View, project: ComposeProjectRecord, summary: ReleaseSummary) -> ReleaseSummary:
    """Record whether a failed release may have changed data, and why that cannot be reverted automatically."""
    summary = record_start(view, project.namespace, summary)
    point = summary.restore_point
    if point is None or not point.has_started or point.baseline is not None:
        return summary
    return give_up_baseline(summary, point.obstacle or find_obstacle(view, project))


def _start_data_rollback(
    view: View,
    project: ComposeProjectRecord,
    summary: ReleaseSummary,
    paused: list[str],
    now_ms: int,
    new_uid: Callable[[], str],
) -> Decision:
    """Raises NotFound or Conflict if code and data cannot both be restored completely."""
    if paused:
        raise Conflict(f"the `failure_action` of {paused[0]} is not `rollback`")
    summary = enter_state(summary, _State.WAITING, ["the cluster is restoring the data from before the release"])
    project = replace(project, releases=(*project.releases[:-1], summary))
    request = DataRollback(
        order=new_uid(),
        target_number=_get_rollback(summary).target_number,
        point_number=summary.number,
        replaced_number=summary.number,
        created_by=ACTOR,
        is_automatic=True,
    )
    plan = plan_lossless_rollback(view, project, now_ms, new_uid)
    return Decision(summary, data_rollback=start_rollback(view, project, request, plan, now_ms)[0])


def enter_state(summary: ReleaseSummary, state: AutoRollbackState, notes: Iterable[str] = ()) -> ReleaseSummary:
    rollback = replace(_get_rollback(summary), state=state, notes=tuple(map(escape_controls, notes)))
    if state is _State.BLOCKED and summary.restore_point is not None and summary.restore_point.baseline is not None:
        summary = give_up_baseline(summary, "the rollback was blocked")
    return replace(summary, auto_rollback=rollback)


def _get_rollback(summary: ReleaseSummary) -> AutoRollback:
    assert summary.auto_rollback is not None, "only a monitored release can be rolled back automatically"
    return summary.auto_rollback


def _rolls_back(state: ServiceState) -> bool:
    return state.record.spec.rollout.auto_rollback


def _find_intervention(states: Mapping[str, ServiceState], rollback: AutoRollback) -> str:
    """Describe a change with which a user has taken over. A later rollback would undo that change."""
    for name in rollback.workloads:
        if (state := states.get(name)) is None:
            return "services were removed during the release"
        if stays_stopped(state.record) or (state.released.spec.replicas and not as_started(state.record).spec.replicas):
            return f"{state.service} was stopped during the release"
        if state.is_undone:
            return f"{state.service} was rolled back separately"
    return ""


def _mark_failed(summary: ReleaseSummary, state: ServiceState, failure: Failure) -> ReleaseSummary:
    rollback = replace(
        _get_rollback(summary), failed_workload=state.record.name, failed_generation=state.record.task_generation
    )
    return replace(
        summary, status=ReleaseStatus.FAILED, reason=describe_failure(state, failure), auto_rollback=rollback
    )


def _plan_restoration(
    view: View,
    project: ComposeProjectRecord,
    summary: ReleaseSummary,
    paused: list[str],
    states: Mapping[str, ServiceState],
    now_ms: int,
    new_uid: Callable[[], str],
    point: RestorePoint | None = None,
) -> Decision:
    """Raises NotFound or Conflict if the target cannot be restored at the moment. `point` is restored with it."""
    rollback = _get_rollback(summary)
    exceptions = select_exceptions(view, project, rollback, states, paused)
    jobs = [name for name, state in states.items() if state.is_job]
    options = RollbackOptions(
        number=rollback.target_number,
        synced_folders=select_folders(view, project.namespace, rollback, exceptions),
        jobs=jobs,
        substitutes={name: record for name, (record, _) in exceptions.items()},
        point_number=summary.number if point is not None else 0,
    )
    plan = plan_rollback(view, project, options, ACTOR, now_ms, new_uid)
    notes = [note for _, note in exceptions.values() if note]
    notes += [
        f"volume {describe_volume_name(folder.name)} keeps its new files, because a service on the new version uses it"
        for folder in plan.folder_changes
        if folder.name not in options.synced_folders
    ]
    summary = replace(summary, auto_rollback=replace(rollback, is_partial=bool(notes)))
    if plan.history is None or not (plan.changes or point):
        notes = notes or [f"the services already match release {rollback.target_number}"]
        return Decision(enter_state(summary, _State.SKIPPED, notes))
    summary = enter_state(summary, _State.DONE, [*notes, *plan.notes])
    *earlier, _, added = plan.history.project.releases
    releases = (*earlier, summary, replace(added, auto_rollback=summary.auto_rollback))
    history = replace(plan.history, project=replace(plan.history.project, releases=releases))
    return Decision(summary, replace(plan, history=history))


def _require_same_tasks(view: View, changed: Iterable[ServiceState]) -> Iterator[Precondition]:
    """Reject the rollback if a task that can change data has since been created, has started or has ended."""
    for state in changed:
        ref = state.record.namespace, state.record.name
        if state.record.spec.pre_deploy:
            yield record_unchanged(view, keys.runs(*ref))
        if not state.is_job and not has_writable_volume(state):
            continue
        for task in state.tasks:
            if not task.ended:
                yield Precondition(keys.task_observed(task.id), task.observed_revision)
        workload = view.workloads[ref]
        newest = newest_by_slot(view, workload)
        for slot in range(min(state.record.spec.replicas, GUARDED_SLOTS_MAX)):
            yield Precondition(keys.task_desired(build_task_id(view, workload, slot, newest.get(slot, 0))), 0)
