"""List the volumes on network drives, and handle user requests to release or delete them.

These volumes have no records, because the cluster does not store their data. They are derived from the workloads that
declare them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from cloudless.core import keys
from cloudless.core.model import TaskDesired, Volume, WorkloadMode
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Task, View, Workload
from cloudless.core.tasks.network_drives import fill_slot
from cloudless.core.volumes.drive_fencing import find_writers, may_write
from cloudless.core.volumes.names import build_volume_name, parse_name
from cloudless.errors import Conflict


@dataclass(frozen=True, slots=True)
class DriveVolume:
    """A volume on a network drive. `tasks` lists the tasks that use the volume and are not known to have exited."""

    namespace: str
    workload: str
    name: str
    volume: Volume
    slot: int
    tasks: tuple[Task, ...]
    created_at_ms: int

    @property
    def location(self) -> str:
        """A short description of the volume's storage location, such as a host path or device."""
        filled = fill_slot(self.volume, self.slot)
        return filled.host_path or filled.driver_options.get("device") or filled.volume_name or filled.driver


def list_drive_volumes(view: View) -> Iterator[DriveVolume]:
    """Yield all volumes on network drives, sorted by workload."""
    for _, workload in sorted(view.workloads.items()):
        yield from _list_workload_volumes(view, workload)


def find_drive_volume(view: View, namespace: str, name: str) -> DriveVolume | None:
    """Return the volume with the given name if it is on a network drive, or None otherwise."""
    parsed = parse_name(name)
    workload = view.workloads.get((namespace, parsed.workload)) if parsed is not None else None
    volumes = _list_workload_volumes(view, workload) if workload is not None else iter(())
    return next((volume for volume in volumes if volume.name == name), None)


def release(view: View, drive: DriveVolume, now_ms: int) -> Change | None:
    """Return the etcd transaction that abandons the tasks on unreachable nodes that use a network drive volume, so that
    a new task can mount the volume.

    Return None if no task uses the volume. Raises Conflict if any of the tasks is on a reachable node.
    """
    tasks = _list_tasks(view, drive.namespace, drive.workload)
    writers = [writer.task for writer in find_writers(tasks, drive.workload, (drive.volume,), drive.slot)]
    for task in writers:
        node = view.nodes.get(task.desired.node_id)
        if node is not None and node.reachable:
            raise Conflict(
                f"cannot release volume {drive.name}, because container {task.id} on node {node.id} is still using it",
                hint="scale down or delete the service first",
            )
    if not writers:
        return None
    return Change(
        puts=tuple(PutRecord(keys.task_desired(task.id), _abandon_task(task, drive.name, now_ms)) for task in writers),
        preconditions=tuple(Precondition(keys.task_desired(task.id), task.desired_revision) for task in writers),
        reason=f"release volume {drive.name} of {', '.join(task.id for task in writers)}",
    )


def build_deletion_error(drive: DriveVolume) -> Conflict:
    """Build the error for a request to delete a network drive volume. cloudless never deletes data on a drive."""
    return Conflict(
        f"cannot delete volume {drive.name}: its data is on a network drive ({drive.location}), and cloudless never "
        "deletes data from network drives",
        hint="remove the volume from the manifest, and delete the data on the drive manually",
    )


def _abandon_task(task: Task, volume: str, now_ms: int) -> TaskDesired:
    reason = f"a user released volume {volume}"
    return task.desired.give_up(reason, now_ms)


def _list_workload_volumes(view: View, workload: Workload) -> Iterator[DriveVolume]:
    record = workload.record
    volumes = [volume for volume in record.spec.volumes if volume.on_drive]
    all_tasks = _list_tasks(view, record.namespace, record.name) if volumes else ()
    tasks = [task for task in all_tasks if not task.ended and not task.desired.given_up]
    is_per_node = record.spec.mode is WorkloadMode.PER_NODE
    for volume in volumes:
        for slot in range(1 if volume.shared or is_per_node else record.spec.replicas):
            name = build_volume_name(record.name, volume, slot)
            users = tuple(
                task for task in tasks if _mounts_volume(task, name) and (volume.shared or may_write(task, all_tasks))
            )
            yield DriveVolume(record.namespace, record.name, name, volume, slot, users, record.created_at_ms)


def _mounts_volume(task: Task, name: str) -> bool:
    desired = task.desired
    return any(
        volume.on_drive and build_volume_name(desired.workload, volume, desired.slot) == name
        for volume in desired.spec.volumes
    )


def _list_tasks(view: View, namespace: str, name: str) -> Sequence[Task]:
    return [view.tasks[task_id] for task_id in sorted(view.tasks_of(namespace, name))]
