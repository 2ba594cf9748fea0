"""Pass a replica's host name on to its next task, and record the name with the replica's volumes.

A new task gets the first of these names that exists:

1. The name that its volumes record. The name therefore follows the data through restores and clones.
2. The name of the container that the workload has taken over.
3. The name of the slot's previous task. A replica without data gets a new name in a release, as in Docker Compose.
4. For a replica with data, a name that is derived from the workload and the slot. It also fits data that has lost its
   record, such as an imported volume.

Otherwise, Docker uses the container ID.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import TaskDesired, WorkloadRecord
from cloudless.core.name_patterns import VOLUME_HOSTNAMES_MAX, is_hostname
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.tasks.hostnames import (
    INFERRED_HOSTNAME_ANNOTATION,
    INITIAL_HOSTNAMES_ANNOTATION,
    keeps_hostname,
)
from cloudless.core.tasks.network_drives import is_single_writer
from cloudless.core.volumes.image_volumes import IMAGE_MOUNT, find_image_volume_id
from cloudless.core.volumes.names import build_volume_name
from cloudless.core.volumes.volume_lookup import StoredVolume, find_volume


def assign_hostname(view: View, record: WorkloadRecord, start: Change) -> Change:
    """Add the host name to the change that creates a task. The task must already be bound to its volumes."""
    task = next(put.record for put in start.puts if isinstance(put.record, TaskDesired))
    if not _is_managed(view, record, task):
        return start
    named = replace(task, hostname=_choose_hostname(view, record, task))
    return replace(start, puts=tuple(put._replace(record=named) if put.record is task else put for put in start.puts))


def plan_hostname_records(view: View, record: WorkloadRecord) -> tuple[Change, ...]:
    """Return the changes that record the reported host names of a workload's replicas with their volumes."""
    updated: dict[str, StoredVolume] = {}
    for task in tasks_of(view, record.namespace, record.name):
        name = task.observed.hostname if task.observed else ""
        if not (name and task.desired.volume_ids and _is_current(view, record, task)):
            continue
        for stored in _list_volumes(view, task.desired):
            volume = updated.get(stored.record.name, stored).record
            hostnames = {**volume.hostnames, _build_key(task.desired): name}
            if len(hostnames) > VOLUME_HOSTNAMES_MAX:
                hostnames = _evict_unused_name(view, record.namespace, hostnames)
            if hostnames != volume.hostnames and len(hostnames) <= VOLUME_HOSTNAMES_MAX:
                updated[volume.name] = replace(stored, record=replace(volume, hostnames=hostnames))
    return tuple(map(_write_hostnames, updated.values()))


def _evict_unused_name(view: View, namespace: str, hostnames: dict[str, str]) -> dict[str, str]:
    """Remove one name of a deleted workload. Names are otherwise kept, because `up` may follow `down`."""
    for key in sorted(hostnames):
        workload = key.partition("/")[0]
        if (namespace, workload) not in view.workloads:
            return {other: name for other, name in hostnames.items() if other != key}
    return hostnames


def _is_managed(view: View, record: WorkloadRecord, task: TaskDesired) -> bool:
    if not keeps_hostname(task) or ONE_OFF_ANNOTATION in record.annotations:
        return False
    return task.spec.container.hostname in ("", record.annotations.get(INFERRED_HOSTNAME_ANNOTATION))


def _is_current(view: View, record: WorkloadRecord, task: Task) -> bool:
    """A task that overlaps with its predecessor may still be rolled back, so its name is not recorded yet."""
    if not task.active or task.desired.workload_uid != record.uid or not _is_managed(view, record, task.desired):
        return False
    return not any(other.active for other in _list_slot_tasks(view, task.desired))


def _choose_hostname(view: View, record: WorkloadRecord, task: TaskDesired) -> str:
    # After the restore of one of several volumes, the name of the restored data applies.
    for stored in sorted(_list_volumes(view, task), key=lambda stored: -stored.record.created_at_ms):
        if name := stored.record.hostnames.get(_build_key(task)):
            return name
    earlier = _list_slot_tasks(view, task)
    name = next(filter(None, _list_candidates(view, record, task, earlier)), "")
    if any(_get_hostname(other) == name and _may_run_elsewhere(view, other, task) for other in earlier):
        return ""
    return name


def _list_candidates(view: View, record: WorkloadRecord, task: TaskDesired, earlier: Sequence[Task]) -> Iterator[str]:
    named = [other for other in earlier if _get_hostname(other) and _is_managed(view, record, other.desired)]
    if not named or any(_list_volumes(view, task)):
        initial = record.annotations.get(INITIAL_HOSTNAMES_ANNOTATION, "").split(",")
        yield from filter(is_hostname, initial[task.slot : task.slot + 1])
    if named:
        previous = max(named, key=lambda other: other.desired_create_revision)
        is_restart = task.task_generation in (previous.desired.task_generation, record.resumed_generation)
        if is_restart or _has_data(task):
            yield _get_hostname(previous)
    if _has_data(task) and not task.spec.container.hostname:
        digest = hashlib.sha256(f"{task.namespace}/{_build_key(task)}".encode()).hexdigest()
        yield f"c{digest[:11]}"  # This has the form of a container ID, and cannot be mistaken for a number.


def _has_data(task: TaskDesired) -> bool:
    writable = (volume for volume in task.spec.volumes if not volume.read_only)
    has_mount = any(volume.persistent or volume.host_path or volume.on_drive for volume in writable)
    return has_mount or bool(find_image_volume_id(task))


def _may_run_elsewhere(view: View, other: Task, task: TaskDesired) -> bool:
    """The agent resolves conflicts on its own node. The next writer of a network drive waits for the previous one."""
    if other.ended or other.desired.given_up or other.desired.node_id == task.node_id:
        return False
    is_fenced = any(map(is_single_writer, task.spec.volumes))
    return not is_fenced and other.desired.node_id in view.nodes


def _list_slot_tasks(view: View, task: TaskDesired) -> list[Task]:
    """Return the other tasks of a task's replica."""
    in_slot = (other for other in tasks_of(view, task.namespace, task.workload) if other.desired.slot == task.slot)
    replicas = (other for other in in_slot if other.desired.workload_uid == task.workload_uid and not other.desired.run)
    return [other for other in replicas if other.id != task.id]


def _list_volumes(view: View, task: TaskDesired) -> Iterator[StoredVolume]:
    """Yield the existing volumes whose current directories a task can write to."""
    image_mounts = (IMAGE_MOUNT,) if find_image_volume_id(task) else ()
    for mount in (*task.spec.volumes, *image_mounts):
        if mount.name in task.volume_ids and not mount.read_only:
            stored = find_volume(view, task.namespace, build_volume_name(task.workload, mount, task.slot))
            if stored is not None and stored.record.id == task.volume_ids[mount.name]:
                yield stored


def _get_hostname(task: Task) -> str:
    return task.observed.hostname if task.observed and task.observed.hostname else task.desired.hostname


def _build_key(task: TaskDesired) -> str:
    return f"{task.workload}/{task.slot}"


def _write_hostnames(stored: StoredVolume) -> Change:
    key = keys.volume(stored.record.namespace, stored.record.name)
    return Change(
        puts=(PutRecord(key, stored.record),),
        preconditions=(Precondition(key, stored.mod_revision),),
        reason=f"record the host names that use volume {stored.record.name}",
    )
