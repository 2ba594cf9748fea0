"""Evaluate whether the newest release of a project has become healthy."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.compose.releases.services import get_service_name, is_stopped, list_awaited_jobs, list_services
from cloudless.core.membership.membership_queries import revision_of
from cloudless.core.model import (
    ComposeProjectRecord,
    ReleaseStatus,
    ReleaseSummary,
    RolloutPhase,
    TaskState,
    WorkloadRecord,
)
from cloudless.core.orchestration.prefetch.prefetch_status import list_prefetch_failures
from cloudless.core.orchestration.revisions import find_rollout, is_rollout_complete
from cloudless.core.orchestration.runs.status import find_pre_deploy_error
from cloudless.core.orchestration.status_summary import WorkloadState, summarize_workload
from cloudless.core.orchestration.task_inventory import TaskInventory, build_task_inventory
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_release
from cloudless.core.tasks.task_template import same_task_template
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.names import IMAGE_VOLUME, parse_name

CRASHES_MIN = 2
"""The number of consecutive crashes of a task that marks a release as failed."""


def plan_status_update(view: View, project: ComposeProjectRecord, now_ms: int) -> Change | None:
    """Return the change that stores a new status for the newest release, or None if the status is unchanged."""
    newest = project.releases[-1]
    evaluated = evaluate_release(view, project.namespace, newest, now_ms)
    if evaluated.status is newest.status:
        return None
    key = keys.project(project.namespace)
    return Change(
        puts=(PutRecord(key, replace(project, releases=(*project.releases[:-1], evaluated))),),
        preconditions=(Precondition(key, revision_of(view, key)),),
        reason=f"release {newest.number} in namespace {project.namespace} is {evaluated.status.value.lower()}",
    )


def evaluate_release(view: View, namespace: str, summary: ReleaseSummary, now_ms: int) -> ReleaseSummary:
    """Return the summary of the newest release with its current status."""
    if summary.status in (ReleaseStatus.HEALTHY, ReleaseStatus.INTERRUPTED):
        return summary
    services = list_services(view, namespace)
    release = find_release(view, namespace, summary.number)
    released = {record.name: record for record in release.services} if release is not None else services
    if not services or released.keys() - services.keys():
        return interrupt(summary, "services were removed before they became ready")
    running = [record for record in services.values() if not is_stopped(record) and record.name in released]
    inventories = {
        record.name: build_task_inventory(view, view.workloads[namespace, record.name], now_ms, {})
        for record in running
    }
    for record in running:
        if failure := _describe_failure(view, record, released[record.name], inventories[record.name]):
            return _with_status(view, namespace, summary, ReleaseStatus.FAILED, f"{get_service_name(record)} {failure}")
    # Stopping a broken service or scaling it to 0 must not make its release healthy.
    changed = {change.service for change in summary.changes}
    stopped = [record for record in services.values() if is_stopped(record)]
    stopped += [record for record in running if not record.spec.replicas and released[record.name].spec.replicas]
    if any(get_service_name(record) in changed for record in stopped):
        return summary
    jobs = list_awaited_jobs(running)
    if all(_is_ready(view, record, inventories[record.name], is_job=record.name in jobs) for record in running):
        return _with_status(view, namespace, summary, ReleaseStatus.HEALTHY, "")
    return summary


def interrupt(summary: ReleaseSummary, reason: str) -> ReleaseSummary:
    """Mark a release as interrupted if it is still deploying."""
    is_deploying = summary.status is ReleaseStatus.DEPLOYING
    return replace(summary, status=ReleaseStatus.INTERRUPTED, reason=reason) if is_deploying else summary


def list_image_volume_users(view: View, namespace: str) -> tuple[str, ...]:
    """Return the names of the workloads whose image volume exists."""
    names = (parse_name(volume.record.name) for volume in list_stored_volumes(view, namespace) if volume.record.node_id)
    return tuple(sorted({name.workload for name in names if name is not None and name.volume == IMAGE_VOLUME}))


def _with_status(
    view: View, namespace: str, summary: ReleaseSummary, status: ReleaseStatus, reason: str
) -> ReleaseSummary:
    return replace(summary, status=status, reason=reason, image_volume_users=list_image_volume_users(view, namespace))


def _describe_failure(view: View, record: WorkloadRecord, released: WorkloadRecord, inventory: TaskInventory) -> str:
    if record.rollback_of and not same_task_template(record.spec, released.spec):
        return "was rolled back"
    if find_pre_deploy_error(view, record):
        return "has a failed pre-deploy step"
    slots = inventory.slots.values()
    if any(slot.outcome.done is not None and slot.outcome.done.state is not TaskState.COMPLETED for slot in slots):
        return "failed and will not be restarted"
    new = (occupant for slot in slots for occupant in slot.occupants if not occupant.outdated)
    if any(not occupant.available and occupant.task.crashes >= CRASHES_MIN for occupant in new):
        return "keeps crashing"
    if list_prefetch_failures(view, inventory):
        return "cannot fetch its new image"
    rollout = find_rollout(view, record)
    is_current = rollout is not None and rollout.record.rollout == record.rollout_generation
    if rollout is not None and is_current and rollout.record.phase is RolloutPhase.FAILED:
        return "did not become ready before its progress deadline"
    return ""


def _is_ready(view: View, record: WorkloadRecord, inventory: TaskInventory, *, is_job: bool) -> bool:
    if record.rollout_generation and not is_rollout_complete(view, record):
        return False
    summary = summarize_workload(view, record.namespace, record.name)
    if is_job and summary.desired:
        return summary.state is WorkloadState.COMPLETED
    return sum(slot.updated for slot in inventory.slots.values()) >= summary.desired
