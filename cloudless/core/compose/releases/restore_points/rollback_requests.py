"""Validate and record a request to restore a release together with its data. `rollback_steps` carries it out."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.compose.releases.restore_points.data_access import list_engines, list_reaching, list_written_volumes
from cloudless.core.compose.releases.rollback import RollbackOptions, RollbackPlan
from cloudless.core.compose.releases.rollback_target import select_target
from cloudless.core.compose.releases.services import get_service_name, list_services
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import ComposeProjectRecord, DataRollback, PointState, ReleaseSummary, RestorePoint
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.plan import Change, PutRecord, merge_changes
from cloudless.core.standbys.groups import VolumeGroup, split_by_disk
from cloudless.core.standbys.undo_snapshots import Existing, is_stored, plan_revert, require_snapshot_disk
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.state.restore_points import find_point_release, find_snapshot, is_recorded, list_unrepaired
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict

BACKUP_HINT = "run `cloudless backup list` to see the backups of the volumes"


def select_point(view: View, project: ComposeProjectRecord, number: int) -> tuple[int, ReleaseSummary]:
    """Return the release to restore and the release that has its point. Raises NotFound or Conflict.

    After a rollback of only the code, the default is the release that was restored.
    """
    newest = project.releases[-1]
    if not number and not newest.restored_point_number:
        number = newest.restored_number
    target = select_target(view, project, number)[0]
    release = find_point_release(project, target.number)
    if release is not None and is_recorded(view, project.namespace, get_point(release)):
        return target.number, release
    restorations = (other for other in project.releases if release and other.restored_point_number == release.number)
    if restoration := next(restorations, None):
        raise Conflict(
            f"the data of release {target.number} has already been restored, by release {restoration.number}",
            hint="nothing was changed; a restore point can be restored only once, because it becomes the volume's data",
        )
    if release is None:
        reason = "no later release has a restore point"
    elif get_point(release).state is PointState.TAKEN and get_point(release).volumes:
        reason = f"the restore point of release {release.number} is no longer stored"
    else:
        reason = f"release {release.number} has no restore point"
    points = ((summary.number, find_point_release(project, summary.number)) for summary in project.releases)
    deployments = ((number, other) for number, other in points if other and not other.restored_point_number)
    others = [number for number, other in deployments if is_recorded(view, project.namespace, get_point(other))]
    alternative = "restore only the code (`cloudless rollback`)"
    if others:
        alternative = f"select release {others[-1]} (`--to {others[-1]}`), which has one"
    raise Conflict(
        f"cannot restore the data of release {target.number}, because {reason}",
        hint=f"nothing was changed; {alternative}, or {BACKUP_HINT}",
    )


def get_point(release: ReleaseSummary) -> RestorePoint:
    assert release.restore_point is not None, "expected a release with a restore point"
    return release.restore_point


def get_release(project: ComposeProjectRecord, number: int) -> ReleaseSummary:
    return next(release for release in project.releases if release.number == number)


def list_point_groups(view: View, namespace: str, point: RestorePoint) -> list[VolumeGroup]:
    """Return the point's volumes that exist, grouped by disk."""
    return split_by_disk(filter(None, (find_volume(view, namespace, name) for name in point.volumes)))


def build_options(request: DataRollback, point: RestorePoint) -> RollbackOptions:
    """A restored folder already has the files of the restored release, so its sync deletes nothing."""
    return RollbackOptions(
        number=request.target_number,
        run_jobs=request.run_jobs,
        synced_folders={*request.synced_folders, *point.volumes},
        point_number=request.point_number,
    )


def require_stored(view: View, namespace: str, release: ReleaseSummary, existing: Existing) -> None:
    point = get_point(release)
    for record in (record for group in list_point_groups(view, namespace, point) for record in group.records):
        snapshot = find_snapshot(record, point.snapshot_id)
        if snapshot is None or not is_stored(view, record, snapshot, existing):
            raise Conflict(
                f"node {record.node_id} no longer stores volume {describe_volume_name(record.name)} as it was before "
                f"release {release.number}, so no volume is restored",
                hint=BACKUP_HINT,
            )


def start_rollback(
    view: View, project: ComposeProjectRecord, request: DataRollback, plan: RollbackPlan, now_ms: int
) -> tuple[Change, DataRollback]:
    """Return the change that records a request, and the request with the workloads that must stop. Raises Conflict."""
    namespace, point = project.namespace, get_point(get_release(project, request.point_number))
    if plan.data_switches:
        raise Conflict(
            f"release {request.target_number} has another major version of PostgreSQL",
            hint="use an ordinary rollback (`cloudless rollback`), which switches the image and its data together",
        )
    if not list_services(view, namespace):
        raise Conflict(
            "the project has no services", hint=f"run `cloudless rollback --to {request.target_number}` first"
        )
    reaching = list_reaching(view, namespace, (*point.volumes, *point.omitted), point.workloads)
    clients = (record for record in reaching if not list_engines(view, record))
    request = replace(request, workloads=tuple(r.name for r in clients if ONE_OFF_ANNOTATION not in r.annotations))
    if command := describe_running_command(view, namespace, point):
        raise Conflict(f"cannot restore the data, because {command}", hint="end that command, and try again")
    reverts = []
    for group in list_point_groups(view, namespace, point):
        snapshot = find_snapshot(group.records[0], point.snapshot_id)
        assert snapshot is not None, "the point must have been checked with `is_recorded`"
        require_snapshot_disk(view, group, snapshot.id)
        reverts.append(plan_revert(view, group, snapshot, request.order, now_ms, with_release=True))
    reason = f"restore release {request.target_number} in namespace {namespace} with its data"
    return merge_changes(write_project(view, replace(project, data_rollback=request), reason), *reverts), request


def describe_running_command(view: View, namespace: str, point: RestorePoint) -> str:
    """A one-off command cannot be stopped or delayed, because it would then run its image on the restored data."""
    for record in list_reaching(view, namespace, point.volumes, point.workloads):
        tasks = tasks_of(view, namespace, record.name)
        is_running = any(not task.ended for task in tasks) if tasks else not record.deleted_at_ms
        if is_running and ONE_OFF_ANNOTATION in record.annotations:
            return f"the one-off command {record.name} is running"
    return ""


def write_project(view: View, project: ComposeProjectRecord, reason: str) -> Change:
    key = keys.project(project.namespace)
    return Change(puts=(PutRecord(key, project),), preconditions=(record_unchanged(view, key),), reason=reason)


def list_data_notes(view: View, project: ComposeProjectRecord, release: ReleaseSummary) -> Iterator[str]:
    """Describe the data that a point does not restore."""
    point = get_point(release)
    for name in point.omitted:
        yield f"volume {describe_volume_name(name)} keeps its current files, because it was too large to copy"
    yield from (f"{path} keeps its current data, because no restore point contains it" for path in point.host_paths)
    later = (other.restore_point for other in project.releases if other.number > release.number)
    names = {name for other in later if other is not None for name in other.volumes}
    for name in sorted(names - {*point.volumes, *point.omitted}):
        yield f"volume {describe_volume_name(name)} keeps its current data, which a later release may have changed"
    reaching = list_reaching(view, project.namespace, point.volumes, point.workloads)
    others = {volume.name for record in reaching for volume in list_written_volumes(view, record)}
    for name in sorted(others - names - {*point.volumes, *point.omitted}):
        yield f"volume {describe_volume_name(name)} keeps its current data, because it is not in the restore point"
    earlier = next(iter(list_unrepaired(project)), release)
    if earlier.number < release.number and is_recorded(view, project.namespace, get_point(earlier)):
        yield (
            f"release {earlier.number} may have changed the data too; to undo that, select release "
            f"{earlier.number - 1} (`--to {earlier.number - 1}`)"
        )


def warn_about_newer_data(view: View, project: ComposeProjectRecord, request: DataRollback) -> Iterator[str]:
    """Name the releases before the point that had none, as in a cluster whose upgrade was not finished yet."""
    workloads = get_point(get_release(project, request.point_number)).workloads
    deployed = list_services(view, project.namespace)
    services = {get_service_name(deployed[name]) for name in workloads if name in deployed}
    for release in project.releases:
        if request.target_number < release.number < request.point_number and release.restore_point is None:
            updated = (change.service for change in release.changes if any("image" in name for name in change.fields))
            if service := next((service for service in updated if service in services), ""):
                yield (
                    f"release {release.number} changed the image of {service} without a restore point, so the restored "
                    f"data may be too new for release {request.target_number}"
                )
