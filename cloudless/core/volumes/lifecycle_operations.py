"""Validate and plan user requests to release, adopt or delete a persistent volume.

None of these operations is ever triggered by a timeout. Each change has preconditions on the records that it was
validated against, so the request is validated again if a task is placed in the meantime.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes import network_drive_volumes, trash
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.data_directory_selection import COPY, DELETED, build_ambiguity_error, select_data
from cloudless.core.volumes.database_versions import follow_data
from cloudless.core.volumes.deletions import dismiss_copies, schedule_deletion
from cloudless.core.volumes.directory_installs import Cause, Installation, install_directories
from cloudless.core.volumes.operations import VolumeRequest, require_allowed
from cloudless.core.volumes.restore_state import has_unfinished_restore
from cloudless.core.volumes.status import VolumeStatus, find_tasks_using, list_volumes
from cloudless.core.volumes.task_binding import describe_newer_copy
from cloudless.core.volumes.volume_lookup import (
    StoredVolume,
    VolumeCopy,
    find_copies,
    find_volume,
    matches_record,
    monotonic_timestamp_ms,
)
from cloudless.errors import Conflict, NotFound


@dataclass(frozen=True, slots=True)
class Deletion:
    """A planned volume deletion.

    `node_ids` lists the nodes that store the data. `undoable` is true if the data is retained in the trash.
    """

    change: Change
    node_ids: tuple[str, ...]
    undoable: bool = False


def release(view: View, namespace: str, name: str, now_ms: int) -> Change | None:
    """Return the etcd transaction that unbinds a volume from its node without deleting any data. Return None if the
    volume is already unbound (released).

    If only copies exist, the transaction writes a released record, so the next task starts with an empty volume.
    Raises NotFound or Conflict.
    """
    if (drive := network_drive_volumes.find_drive_volume(view, namespace, name)) is not None:
        return network_drive_volumes.release(view, drive, now_ms)
    stored = find_volume(view, namespace, name) or _build_record_for_copies(view, namespace, name)
    record = stored.record
    require_allowed(record, VolumeRequest.RELEASE)
    is_released = stored.mod_revision and not record.node_id and not has_unfinished_restore(record)
    if is_released and not describe_newer_copy(view, record):
        return None
    _require_unused_if_reachable(view, record, "released")
    since_ms = monotonic_timestamp_ms(view, namespace, name, stored, now_ms)
    released = replace(record, node_id="", agent_id="", released_at_ms=since_ms, move=None, restore=None, switch=None)
    key = keys.volume(namespace, name)
    return Change(
        puts=(PutRecord(key, released),),
        preconditions=(Precondition(key, stored.mod_revision),),
        reason=f"release volume {name}{f' on {record.node_id}' if record.node_id else ''}",
    )


def adopt(
    view: View,
    namespace: str,
    name: str,
    now_ms: int,
    node_id: str = "",
    volume_id: str = "",
    *,
    with_matching: bool = False,
) -> Change | None:
    """Return the etcd transaction that switches a volume to an existing copy of its data on a node. Return None if the
    volume already uses that copy.

    Raises NotFound or Conflict.
    """
    stored = find_volume(view, namespace, name)
    if stored is not None:
        require_allowed(stored.record, VolumeRequest.ADOPT)
    copies = _filter_copies(find_copies(view, namespace, name), node_id, volume_id)
    others = [copy for copy in copies if stored is None or not matches_record(copy, stored.record)]
    if copies and not others:
        return None
    copies = others
    if not copies:
        raise NotFound(
            f"no node has a copy of volume {name} to adopt",
            hint="run `cloudless volume list` to see the volumes and their copies",
        )
    if len(copies) > 1:
        places = {(copy.node_id, copy.held.id) for copy in copies}
        data = [status for status in _list_data(view, namespace, name) if (status.node_id, status.id) in places]
        raise build_ambiguity_error("adopt", namespace, name, data, now_ms)
    (copy,) = copies
    group = [copy, *find_matching_copies(view, namespace, name, copy.held.id)] if with_matching else [copy]
    installations = [_plan_installation(view, member, now_ms) for member in group]
    names = ", ".join(member.held.name for member in group)
    return install_directories(view, Cause.ADOPTION, installations, f"adopt volume {names} on {copy.node_id}")


def find_matching_copies(view: View, namespace: str, name: str, copy_id: str) -> list[VolumeCopy]:
    """Return the copies of other volumes that a restore, or its undo, has displaced together with a copy."""
    stored = find_volume(view, namespace, name)
    own = stored.record.restore if stored is not None else None
    if own is None or own.displaced_id != copy_id:
        return []
    matching = []
    for volume in list_stored_volumes(view, namespace):
        record, restore = volume.record, volume.record.restore
        if record.name != name and restore is not None and (restore.order, restore.phase) == (own.order, own.phase):
            copies = find_copies(view, namespace, record.name)
            matching += [copy for copy in copies if copy.held.id == restore.displaced_id][:1]
    return matching


def _plan_installation(view: View, copy: VolumeCopy, now_ms: int) -> Installation:
    namespace, name = copy.held.namespace, copy.held.name
    previous = find_volume(view, namespace, name) or StoredVolume(VolumeRecord(namespace=namespace, name=name), 0)
    require_allowed(previous.record, VolumeRequest.ADOPT)
    _require_unused_if_reachable(view, previous.record, "replaced by a copy")
    other_version = follow_data(view, previous.record, copy.held.id, copy.held.id, now_ms)
    volume = replace(previous, record=replace(previous.record, other_version=other_version))
    return Installation(volume, copy.held.id, copy.node_id, copy.agent_id, now_ms, now_ms)


def delete(
    view: View, namespace: str, name: str, now_ms: int, node_id: str = "", volume_id: str = "", *, purge: bool = False
) -> Deletion:
    """Plan the deletion of a volume, or of a single copy of the volume's data, and return the etcd transaction and the
    affected nodes.

    The node retains the data if it can, unless `purge` is set. `purge` also applies to volumes that are already
    deleted. If the name refers to several sets of data, the node or the ID must select exactly one. The copies of a
    deleted volume remain, except the data of a failed release, and do not block a new volume. Raises NotFound or
    Conflict.
    """
    stored = find_volume(view, namespace, name)
    if stored is not None:
        require_allowed(stored.record, VolumeRequest.DELETE)
    deleted = trash.find_deleted(view, namespace, name) if purge else []
    existing = _list_data(view, namespace, name)
    expiring = {data.id: data.node_id for data in existing if data.expires_at_ms}
    candidates = (data for data in existing if volume_id or data.id not in expiring)
    selected = select_data([*candidates, *deleted], node_id, volume_id)
    if stored is not None and not stored.record.node_id and not node_id and not volume_id:
        selected = []  # The volume was already released, so delete only its record and keep the copies.
    if len(selected) > 1:
        raise build_ambiguity_error("delete", namespace, name, selected, now_ms, "--purge" if purge else "")
    change = Change()
    if stored is not None and (selected[0].state not in (COPY, DELETED) if selected else not node_id and not volume_id):
        key = keys.volume(namespace, name)
        change = Change(deletes=(key,), preconditions=(Precondition(key, stored.mod_revision),))
    elif not selected:
        if (drive := network_drive_volumes.find_drive_volume(view, namespace, name)) is not None:
            raise network_drive_volumes.build_deletion_error(drive)
        raise trash.explain_deleted(view, namespace, name, node_id, volume_id) or _build_no_match_error(
            name, node_id, volume_id
        )
    if not selected:
        return Deletion(dismiss_copies(view, namespace, name, replace(change, reason=f"delete volume {name}")), ())
    (data,) = selected
    # A removed node never reports that its tasks have stopped.
    if data.node_id in view.nodes or any(task.wanted for task in find_tasks_using(view, data.id, data.node_id)):
        # A rollback or an undo can have activated the copy since its ID was printed.
        command = f"cloudless volume get {qualified(namespace, name)}"
        is_current = volume_id and data.state != COPY
        hint = f"ID {data.id} is the volume's current data; run `{command}` to list its copies" if is_current else ""
        _require_unused(view, name, data.id, data.node_id, "deleted", hint)
    change = schedule_deletion(view, {data.id: data.node_id}, change, retain=not purge)
    if change.deletes:
        change = dismiss_copies(view, namespace, name, schedule_deletion(view, expiring, change))
    undoable = not purge and trash.is_undoable(view, data)
    subject = {COPY: "the copy of volume", DELETED: "the deleted volume"}.get(data.state, "volume")
    reason = f"delete {subject} {name} on {data.node_id}{'' if undoable else ' permanently'}"
    return Deletion(replace(change, reason=reason), (data.node_id,) if data.node_id in view.nodes else (), undoable)


def _list_data(view: View, namespace: str, name: str) -> list[VolumeStatus]:
    """Return the status of each directory on any node that stores data for the named volume. The active directory is
    listed before the copies.
    """
    return [
        status for status in list_volumes(view) if (status.namespace, status.name) == (namespace, name) and status.id
    ]


def _filter_copies(copies: Iterable[VolumeCopy], node_id: str, volume_id: str) -> list[VolumeCopy]:
    return [copy for copy in copies if node_id in ("", copy.node_id) and volume_id in ("", copy.held.id)]


def _build_record_for_copies(view: View, namespace: str, name: str) -> StoredVolume:
    copies = find_copies(view, namespace, name)
    if not copies:
        raise _build_not_found_error(name)
    for copy in copies:
        _require_unused(view, name, copy.held.id, copy.node_id, "released")
    return StoredVolume(VolumeRecord(namespace=namespace, name=name), 0)


def _build_no_match_error(name: str, node_id: str, volume_id: str) -> NotFound:
    if not node_id and not volume_id:
        return _build_not_found_error(name)
    selection = " ".join([f"on {node_id}"] * bool(node_id) + [f"with id {volume_id}"] * bool(volume_id))
    return NotFound(
        f"volume {name} has no data directory {selection}",
        hint="run `cloudless volume list -o wide` to see the nodes and IDs",
    )


def _build_not_found_error(name: str) -> NotFound:
    return NotFound(f"volume {name} does not exist", hint="run `cloudless volume list` to see the available volumes")


def _require_unused_if_reachable(view: View, record: VolumeRecord, action: str) -> None:
    """Raise Conflict if a volume is in use on a reachable node.

    If the node is unreachable, a user may abandon the volume.
    """
    node = view.nodes.get(record.node_id)
    if node is not None and node.reachable:
        _require_unused(view, record.name, record.id, record.node_id, action)


def _require_unused(view: View, name: str, volume_id: str, node_id: str, action: str, hint: str = "") -> None:
    users: Sequence[str] = [task.id for task in find_tasks_using(view, volume_id, node_id)]
    if users:
        raise Conflict(
            f"volume {name} cannot be {action} while it is in use by container {', '.join(users[:3])} "
            f"on node {node_id}",
            hint=hint or "scale down or delete the service first",
        )
