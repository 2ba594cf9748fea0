"""Plan the workload changes that restore an earlier release.

::

    service                                         change
    differs from the release                        gets the release's spec in an ordinary rollout
    was added after the release                     is deleted; its volumes are kept
    was removed after the release                   is created again
    is stopped                                      gets the release's spec and stays stopped
    has failed permanently                          runs again
    is a completed job that other services await    gets the release's spec, but does not run again

An old migration often fails on a newer database schema, and the services that wait for it would then never be restored.
A completed job therefore runs again only on request.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.compose.releases.data_switches import (
    describe_engine_rollback,
    describe_redis_rollback,
    plan_rollback_switch,
)
from cloudless.core.compose.releases.history import HistoryUpdate, add_release, list_changes
from cloudless.core.compose.releases.restored_versions import FolderChange, VersionSelector, plan_promotions
from cloudless.core.compose.releases.rollback_target import select_target
from cloudless.core.compose.releases.services import (
    Services,
    as_started,
    as_stopped,
    diff_services,
    get_service_name,
    is_stopped,
    list_awaited_jobs,
    list_services,
    stays_stopped,
    with_pending_start,
)
from cloudless.core.compose.releases.startup import Updates, shares_claim, with_metadata
from cloudless.core.compose.releases.volume_changes import describe_volume_changes
from cloudless.core.compose_labels import PENDING_START_ANNOTATION
from cloudless.core.model import (
    ComposeProjectRecord,
    ReleaseKind,
    ReleaseStatus,
    ReleaseSummary,
    ServiceChange,
    WorkloadRecord,
)
from cloudless.core.orchestration.revisions import SpecChange, change_spec, renew_template
from cloudless.core.orchestration.status_summary import WorkloadState, summarize_workload
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.plan import Change
from cloudless.core.registry_images.rollbacks import describe_unrestored_images
from cloudless.core.state.cluster_view import View, feature_level_of
from cloudless.core.tasks.task_template import build_task_spec, same_task_template
from cloudless.errors import Conflict

_REASON = "replaced by a rollback of the Compose project"


@dataclass(frozen=True, slots=True, kw_only=True)
class RollbackOptions:
    """`number` is the release to restore, or 0 for the default. See `VersionSelector` for `synced_folders`.

    `substitutes` replaces services of the release, where None omits a service. It is set only by an automatic rollback,
    which also avoids running the services in `jobs` again. `point_number` is the release whose restore point is
    restored in the same transaction, or 0.
    """

    number: int = 0
    run_jobs: bool = False
    synced_folders: Collection[str] = ()
    jobs: Collection[str] = ()
    substitutes: Mapping[str, WorkloadRecord | None] | None = None
    point_number: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class RollbackPlan:
    """The changes of a rollback. `history` is None if the project is already in the requested state.

    `volume_changes` must be confirmed by the user. `notes` lists what is not restored, and why. `risks` lists the
    databases whose restored images may not open their data.
    """

    target: ReleaseSummary
    updates: Updates
    promotions: tuple[Change, ...]
    history: HistoryUpdate | None
    changes: tuple[ServiceChange, ...]
    volume_changes: tuple[str, ...]
    folder_changes: tuple[FolderChange, ...]
    notes: tuple[str, ...]
    data_switches: tuple[Change, ...]
    risks: tuple[str, ...]


def plan_rollback(
    view: View,
    project: ComposeProjectRecord,
    options: RollbackOptions,
    actor: str,
    now_ms: int,
    new_uid: Callable[[], str],
) -> RollbackPlan:
    """Plan a rollback. Raises NotFound or Conflict if the release cannot be restored completely."""
    namespace = project.namespace
    target, release = select_target(view, project, options.number)
    deployed = list_services(view, namespace)
    selector = VersionSelector(view, namespace, deployed, options.synced_folders)
    selected = {**{record.name: record for record in release.services}, **(options.substitutes or {})}
    restored = {name: record for name, record in selected.items() if record is not None}
    for name, record in restored.items():
        if name not in (options.substitutes or ()) or name not in deployed or record != as_started(deployed[name]):
            restored[name] = replace(record, spec=selector.restore(record.spec))
    if blockers := [*selector.missing, *_describe_taken_names(view, deployed, restored)]:
        raise Conflict(
            f"cannot restore release {target.number}: {'; '.join(blockers)}",
            hint="nothing was changed; select another release (`--to RELEASE`), or deploy the earlier Compose files "
            "with `cloudless compose up`",
        )
    skipped_jobs = set() if options.run_jobs else _list_completed_jobs(view, deployed, restored, options)
    updates = _plan_updates(view, deployed, restored, skipped_jobs, options.run_jobs, now_ms, new_uid)
    if options.substitutes is not None:
        updates = _avoid_reruns(view, updates, deployed, restored, set(options.jobs) - skipped_jobs, now_ms)
    changes, newest = list_changes(deployed, restored), project.releases[-1]
    summary = ReleaseSummary(
        number=0,
        kind=ReleaseKind.ROLLBACK,
        created_at_ms=now_ms,
        created_by=actor,
        restored_number=target.number,
        changes=changes,
        source=target.source,
        restored_point_number=options.point_number,
    )
    is_current = not (changes or options.point_number) and target.number in (newest.number, newest.restored_number)
    switches = (plan_rollback_switch(view, record, now_ms) for record in restored.values())
    return RollbackPlan(
        target=target,
        updates=updates,
        promotions=tuple(plan_promotions(view, namespace, [record.spec for record in restored.values()])),
        history=None if is_current else add_release(view, namespace, restored, summary),
        changes=changes,
        volume_changes=tuple(describe_volume_changes(view, deployed, restored, target)),
        data_switches=tuple(filter(None, switches)) if options.substitutes is None else (),
        folder_changes=tuple(selector.folder_changes.values()),
        notes=(
            *(() if is_current else _warn_about_failure(target)),
            *_list_notes(deployed, updates, () if options.point_number else skipped_jobs, selector),
            *describe_unrestored_images(deployed, restored),
        ),
        risks=() if options.point_number else _list_database_risks(view, restored),
    )


def _list_database_risks(view: View, restored: Services) -> tuple[str, ...]:
    rules = (describe_engine_rollback, describe_redis_rollback)
    return tuple(risk for record in restored.values() for rule in rules for risk in rule(view, record))


def _warn_about_failure(target: ReleaseSummary) -> list[str]:
    if target.status is not ReleaseStatus.FAILED:
        return []
    return [f"release {target.number} failed when it was deployed, and may fail again: {target.reason}"]


def _avoid_reruns(
    view: View, updates: Updates, deployed: Services, restored: Services, jobs: Collection[str], now_ms: int
) -> Updates:
    """Leave unchanged services alone, and return an unfinished job to the generation whose task has completed."""
    result = dict(updates)
    for name in sorted(updates.keys() & deployed.keys() & restored.keys()):
        existing, record = deployed[name], restored[name]
        if name not in jobs and not diff_services(existing, record):
            del result[name]
        elif name in jobs and not is_stopped(existing) and not same_task_template(existing.spec, record.spec):
            update = change_spec(view, existing, record.spec, now_ms, _REASON)
            result[name] = replace(update, record=with_metadata(update.record, record))
    return result


def _describe_taken_names(view: View, deployed: Services, restored: Services) -> list[str]:
    problems = []
    for name, record in restored.items():
        existing = view.workloads.get((record.namespace, name))
        if keys.workload(record.namespace, name) in view.quarantined:
            problems.append(f"the stored record of workload {name} cannot be decoded")
        elif existing is not None and existing.record.deleted_at_ms:
            problems.append(f"service {get_service_name(record)} is still being removed")
        elif existing is not None and name not in deployed:
            problems.append(f"the name {name} is now used by a workload outside the project")
    return problems


def _list_completed_jobs(view: View, deployed: Services, restored: Services, options: RollbackOptions) -> set[str]:
    jobs = sorted({*list_awaited_jobs(restored.values()), *options.jobs} & deployed.keys() & restored.keys())
    return {name for name in jobs if _get_state(view, deployed[name]) is WorkloadState.COMPLETED}


def _plan_updates(
    view: View,
    deployed: Services,
    restored: Services,
    skipped_jobs: Collection[str],
    run_jobs: bool,
    now_ms: int,
    new_uid: Callable[[], str],
) -> Updates:
    removed = [record for name, record in deployed.items() if name not in restored]
    updates = {
        record.name: SpecChange(replace(record, deleted_at_ms=now_ms, updated_at_ms=now_ms)) for record in removed
    }
    rerun_jobs = list_awaited_jobs(restored.values()) if run_jobs else set()
    for name, record in restored.items():
        if name not in deployed:
            updates[name] = SpecChange(_recreate(view, record, removed, new_uid(), now_ms))
        elif name in skipped_jobs:
            if diff_services(deployed[name], record):
                updates[name] = SpecChange(_restore_without_running(deployed[name], record, now_ms))
        elif update := _restore(view, deployed[name], record, removed, now_ms, must_run=name in rerun_jobs):
            updates[name] = update
    # A job that was rolled back automatically counts as failed, so the restored services would wait for it forever.
    for name in sorted(list_awaited_jobs(restored.values()) & deployed.keys() & restored.keys()):
        job = updates.get(name) or SpecChange(deployed[name])
        if job.record.rollback_of:
            updates[name] = replace(job, record=replace(job.record, rollback_of=0))
    return updates


def _recreate(
    view: View, released: WorkloadRecord, removed: list[WorkloadRecord], uid: str, now_ms: int
) -> WorkloadRecord:
    record = WorkloadRecord(
        namespace=released.namespace,
        name=released.name,
        uid=uid,
        spec=released.spec,
        created_at_ms=now_ms,
        updated_at_ms=now_ms,
        created_level=feature_level_of(view),
    )
    record = with_metadata(record, released)
    # If the service was renamed, its successor must exit first, because both write to the same volume.
    if any(shares_claim(record, other) for other in removed):
        return _defer_start(record)
    return record


def _defer_start(record: WorkloadRecord) -> WorkloadRecord:
    """Leave the start to the leader, which waits for the dependencies and for removed services on the same volumes."""
    return with_pending_start(as_stopped(record), (dependency.workload for dependency in record.spec.after))


def _restore_without_running(existing: WorkloadRecord, released: WorkloadRecord, now_ms: int) -> WorkloadRecord:
    """Replace the spec of a completed job but keep its template generation, so its completed tasks still count."""
    record = replace(existing, spec=released.spec, generation=existing.generation + 1, updated_at_ms=now_ms)
    return with_metadata(record, released)


def _restore(
    view: View,
    existing: WorkloadRecord,
    released: WorkloadRecord,
    removed: list[WorkloadRecord],
    now_ms: int,
    *,
    must_run: bool,
) -> SpecChange | None:
    state = _get_state(view, existing)
    is_updated = not same_task_template(existing.spec, released.spec)
    if is_stopped(existing):
        pending = existing.annotations.get(PENDING_START_ANNOTATION)
        released = as_stopped(released) if pending is None else with_pending_start(as_stopped(released), [pending])
    elif any(shares_claim(released, other) and not shares_claim(existing, other) for other in removed):
        released = _defer_start(released)
    # A template that was used before gets its old generation back. Tasks of that generation that have exited would then
    # keep the service from running, so such a service needs a new generation.
    is_unusable = is_updated and (_has_exited_tasks(view, existing, released) or _has_stale_files(view, released))
    if state is WorkloadState.FAILED or must_run or is_unusable:
        update = renew_template(view, existing, now_ms, _REASON, released.spec)
    elif diff_services(existing, released):
        update = change_spec(view, existing, released.spec, now_ms, _REASON)
    elif existing.failed_pre_deploy_run:
        update = SpecChange(existing)
    else:
        return None
    return replace(update, record=replace(with_metadata(update.record, released), failed_pre_deploy_run=0))


def _has_exited_tasks(view: View, existing: WorkloadRecord, released: WorkloadRecord) -> bool:
    """Return whether a task with the released template has exited on its own and no such task is still running."""
    template = build_task_spec(released.spec)
    tasks = [task for task in tasks_of(view, existing.namespace, existing.name) if task.desired.spec == template]
    return any(task.ended and task.wanted and not task.desired.run for task in tasks) and not any(
        task.active for task in tasks
    )


def _has_stale_files(view: View, released: WorkloadRecord) -> bool:
    """Return whether a task with the released template still runs, although a later task has changed its files.

    Only the start of a task syncs a writable folder.
    """
    template = build_task_spec(released.spec)
    restored = {volume.claim: volume.folder_digest for volume in template.volumes if volume.claim and volume.folder}
    own = tasks_of(view, released.namespace, released.name) if restored else ()
    running = [task.desired_create_revision for task in own if task.active and task.desired.spec == template]
    if not running:
        return False
    started = (task for task in view.tasks.values() if task.desired.namespace == released.namespace and task.observed)
    return any(
        volume.claim in restored and volume.folder_digest not in ("", restored[volume.claim])
        for task in started
        if task.desired_create_revision > min(running)
        for volume in task.desired.spec.volumes
    )


def _get_state(view: View, record: WorkloadRecord) -> WorkloadState:
    return summarize_workload(view, record.namespace, record.name).state


def _list_notes(
    deployed: Services, updates: Updates, skipped_jobs: Collection[str], selector: VersionSelector
) -> tuple[str, ...]:
    notes = [
        f"secret {name} is not rolled back, because it was set outside of `compose up` after this release"
        for name in selector.rotated_secrets
    ]
    notes += [
        f"job {get_service_name(deployed[name])} does not run again, and its changes to your data are not reverted"
        for name in sorted(updates)
        if name in skipped_jobs
    ]
    needed = {dependency.workload for update in updates.values() for dependency in update.record.spec.after}
    notes += [
        f"service {get_service_name(record)} stays stopped, and the new tasks of services that depend on it wait; to "
        f"start it, run `cloudless compose start {get_service_name(record)}`"
        if name in needed
        else f"service {get_service_name(record)} stays stopped"
        for name, record in deployed.items()
        if stays_stopped(record)
        if name in needed or (name in updates and not updates[name].record.deleted_at_ms)
    ]
    return tuple(notes)
