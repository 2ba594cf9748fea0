"""Look up the restore points of Compose projects. `core.compose.releases.restore_points` explains them."""

from __future__ import annotations

from cloudless.core.model import (
    ComposeProjectRecord,
    DataRollback,
    ReleaseKind,
    ReleaseSummary,
    RestorePoint,
    UndoSnapshot,
    VolumeRecord,
)
from cloudless.core.state.cluster_view import Task, View, find_record
from cloudless.core.state.releases import find_project, get_release_revision


def find_point(view: View, namespace: str) -> RestorePoint | None:
    """Return the restore point of a project's newest release, in any state."""
    project = find_project(view, namespace)
    return project.releases[-1].restore_point if project is not None else None


def has_baseline(view: View, namespace: str) -> bool:
    """Return whether the leader may still revert the data of the newest release by itself.

    Until that is decided, the old version must not start, and no task is deleted, because its report is evidence.
    """
    project = find_project(view, namespace)
    if project is None or not project.releases[-1].is_monitored:
        return False
    point = project.releases[-1].restore_point
    return point is not None and point.baseline is not None


def find_active_rollback(project: ComposeProjectRecord | None) -> DataRollback | None:
    """Return the rollback with data that has yet to switch the volumes."""
    rollback = project.data_rollback if project is not None else None
    return rollback if rollback is not None and rollback.is_active else None


def list_new_tasks(view: View, namespace: str, release: ReleaseSummary) -> list[Task]:
    """Return the tasks of the newest release that may migrate data."""
    since_revision, tasks = get_release_revision(view, namespace, release.number), []
    for name in release.restore_point.workloads if release.restore_point is not None else ():
        if (workload := view.workloads.get((namespace, name))) is not None:
            own = (view.tasks[task_id] for task_id in sorted(view.tasks_of(namespace, name)))
            current = (task for task in own if task.desired.task_generation == workload.record.task_generation)
            tasks += [task for task in current if task.desired_create_revision > since_revision]
    return tasks


def find_snapshot(record: VolumeRecord, snapshot_id: str) -> UndoSnapshot | None:
    return next((snapshot for snapshot in record.undo_snapshots if snapshot.id == snapshot_id), None)


def is_recorded(view: View, namespace: str, point: RestorePoint) -> bool:
    """Return whether every volume of a point still lists its snapshot, and has not left the snapshot's node."""
    records = [find_record(view, VolumeRecord, namespace, name) for name in point.volumes]
    return bool(records) and all(record and _has_snapshot(view, record, point.snapshot_id) for record in records)


def find_point_release(project: ComposeProjectRecord, target_number: int) -> ReleaseSummary | None:
    """Return the release whose point has the last data of release `target_number`.

    This is the first later release that may have changed the data. It is unknown after a gap in the history.
    """
    later = [release for release in project.releases if release.number > target_number]
    for number, release in enumerate(later, target_number + 1):
        if release.number != number:
            return None
        if (point := release.restore_point) is not None and (point.has_started or release is later[-1]):
            return release
    return None


def list_unrepaired(project: ComposeProjectRecord) -> list[ReleaseSummary]:
    """Return the releases that may have changed the data since it was last known to be good, oldest first."""
    releases: list[ReleaseSummary] = []
    restored_number = project.releases[-1].number
    for release in reversed(project.releases):
        is_kept = release.kind is ReleaseKind.DEPLOYMENT and release.number <= restored_number
        if release.restored_point_number or (is_kept and release.has_succeeded):
            break
        restored_number = min(restored_number, release.restored_number or restored_number)
        if release.restore_point is not None and release.restore_point.has_started:
            releases.insert(0, release)
    return releases


def _has_snapshot(view: View, record: VolumeRecord, snapshot_id: str) -> bool:
    snapshot, node = find_snapshot(record, snapshot_id), view.nodes.get(record.node_id)
    if snapshot is None or node is None or node.info is None:
        return False
    return any(directory.id in (snapshot.source_id, snapshot.directory_id) for directory in node.info.volumes)
