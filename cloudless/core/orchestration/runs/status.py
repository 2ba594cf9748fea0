"""Look up the runs of a workload and the status of its pre-deploy hook."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import ImagePullPolicy, WorkloadRecord
from cloudless.core.model.run import Run, RunHistory, RunState, RunTrigger
from cloudless.core.orchestration.node_downtime import REMOVED_S, node_downtime_s
from cloudless.core.orchestration.revisions import SpecChange, find_revision
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import Task, View, find_record
from cloudless.core.state.releases import is_compose_service
from cloudless.core.tasks.task_template import same_task_template


def uses_runs(view: View, record: WorkloadRecord) -> bool:
    spec = record.spec
    return bool(spec.schedule or spec.pre_deploy) or (record.namespace, record.name) in view.entries_of(RunHistory)


def read_history(view: View, record: WorkloadRecord) -> RunHistory:
    """Return the workload's stored run history, or an empty history."""
    history = find_record(view, RunHistory, record.namespace, record.name)
    if history is not None and history.workload_uid == record.uid:
        return history
    return RunHistory(namespace=record.namespace, workload=record.name, workload_uid=record.uid)


def list_live_run_tasks(view: View, record: WorkloadRecord) -> list[Task]:
    """Return the run tasks that may still be running. This includes stopped tasks on unreachable nodes."""
    return [
        task
        for task in tasks_of(view, record.namespace, record.name)
        if task.desired.run
        and task.desired.workload_uid == record.uid
        and not (task.ended or task.desired.given_up)
        and node_downtime_s(view, task.desired.node_id, {}) != REMOVED_S
    ]


def find_last_result(history: RunHistory) -> Run | None:
    """Return the newest run of the workload's own command that has succeeded or failed."""
    own = (run for run in reversed(history.runs) if run.trigger is not RunTrigger.PRE_DEPLOY and not run.args)
    return next((run for run in own if run.failed or run.state is RunState.SUCCEEDED), None)


def find_first_unsuccessful(history: RunHistory) -> Run | None:
    """Return the oldest run since the last run that succeeded or that a user stopped."""
    first = None
    for run in reversed(history.runs):
        if run.step or run.state is RunState.SKIPPED or (run.args and not run.active):
            continue
        if not (run.active or run.failed or ReasonCode.RUN_REPLACED.matches(run.reason_code)):
            break
        first = run
    return first


def is_automation_paused(view: View) -> bool:
    return view.cluster is not None and view.cluster.automation_paused


def needs_pre_deploy(view: View, record: WorkloadRecord) -> bool:
    """Return whether replicas of the current template must wait for the pre-deploy steps."""
    spec = record.spec
    return bool(spec.pre_deploy and spec.replicas and not spec.schedule) and not is_prepared(view, record)


def is_prepared(view: View, record: WorkloadRecord) -> bool:
    """Return whether the pre-deploy steps have succeeded for the current template.

    A restart gives an unchanged template a new generation. The earlier success remains valid, unless the restart may
    deploy another image under the same name.
    """
    prepared = read_history(view, record).prepared_generations
    if record.task_generation in prepared:
        return True
    revisions = filter(None, (find_revision(view, record, generation) for generation in record.history))
    same = [revision.generation for revision in revisions if same_task_template(revision.spec, record.spec)]
    if not same or same[-1] not in prepared:
        return False
    return not (same[-1] == record.history[-1] and may_have_new_image(record))


def may_have_new_image(record: WorkloadRecord) -> bool:
    """Return whether a restart that led to the current template may deploy another image under the same name."""
    may_change_image = record.spec.image_pull_policy is ImagePullPolicy.ALWAYS or is_compose_service(record)
    return may_change_image and record.resumed_generation != record.task_generation


def find_current_step(history: RunHistory, record: WorkloadRecord) -> Run | None:
    """Return the newest pre-deploy run of the current rollout, ignoring runs that were canceled before they started."""
    steps = (run for run in reversed(history.runs) if run.step and run.rollout == record.rollout_generation)
    return next((run for run in steps if run.task_id or run.state is not RunState.STOPPED), None)


def find_failed_step(view: View, record: WorkloadRecord) -> Run | None:
    """Return the pre-deploy run that has failed the current rollout."""
    run = find_current_step(read_history(view, record), record) if needs_pre_deploy(view, record) else None
    return None if run is None or run.active or run.state is RunState.SUCCEEDED else run


def find_pre_deploy_error(view: View, record: WorkloadRecord) -> str:
    """Return why the pre-deploy hook of the current rollout has failed, or "" if it has not failed."""
    run = find_failed_step(view, record)
    return describe_failed_step(run) if run is not None else ""


def describe_failed_step(run: Run) -> str:
    return f"pre-deploy step {run.step} failed: {run.message or 'its success was reported too late'}"


def find_rolled_back_step(history: RunHistory, record: WorkloadRecord) -> Run | None:
    return next((run for run in history.runs if run.number == record.failed_pre_deploy_run), None)


def record_failed_step(view: View, record: WorkloadRecord, rollback: SpecChange) -> SpecChange:
    """Extend the rollback of `record`, so that the failure of its pre-deploy hook remains visible afterward."""
    if (run := find_failed_step(view, record)) is None:
        return rollback
    return replace(rollback, record=replace(rollback.record, failed_pre_deploy_run=run.number))


def describe_pre_deploy_wait(view: View, record: WorkloadRecord) -> str:
    run = find_current_step(read_history(view, record), record) or Run(step=1)
    waiting = f"new tasks are waiting for pre-deploy step {run.step} of {len(record.spec.pre_deploy)}"
    return find_pre_deploy_error(view, record) or (f"{waiting}: {run.message}" if run.message else waiting)
