"""Validate a request to undelete a volume, and build the record of the restored volume.

The agent restores the directory first, and the record is written afterwards. An undelete therefore never succeeds for
data that the agent has started to purge. A crash between the two steps leaves an ordinary copy, which does not expire.

The restored volume gets a new ID, so that an outdated deletion request, for example from a restored backup, cannot
delete it again. The ID is derived from the request ID, which lets a retry resume with the copy.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from cloudless.core import keys
from cloudless.core.model import HeldVolume, VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes import trash
from cloudless.core.volumes.data_directory_selection import build_ambiguity_error, select_data
from cloudless.core.volumes.network_drive_volumes import find_drive_volume
from cloudless.core.volumes.operations import VolumeRequest, find_blocking_operation
from cloudless.core.volumes.status import VolumeStatus, find_tasks_using
from cloudless.core.volumes.volume_lookup import (
    StoredVolume,
    find_copies,
    find_volume,
    list_stale_nodes,
    monotonic_timestamp_ms,
    write_records,
)
from cloudless.errors import AlreadyExists, Conflict, NotFound


@dataclass(frozen=True, slots=True, kw_only=True)
class UndeleteRequest:
    """A request to restore a deleted volume from the trash.

    `node_id` and `volume_id` select among the deleted volumes called `name`. An empty string matches any value.
    With `allow_copy`, the data becomes a copy of the volume `name` if that exists.
    """

    request_id: str
    namespace: str
    name: str
    new_name: str
    node_id: str = ""
    volume_id: str = ""
    allow_copy: bool = False

    @property
    def restored_id(self) -> str:
        """The ID that the restored volume will have."""
        parts = (self.namespace, self.name, self.new_name, self.node_id, self.volume_id, self.request_id)
        return hashlib.blake2b("\0".join(parts).encode(), digest_size=10).hexdigest()


@dataclass(frozen=True, slots=True)
class Restore:
    """A plan to restore a deleted volume on a node.

    `source_id` is the volume's ID in the trash, or "" if the agent has already restored the directory. If
    `is_copy` is set, the volume keeps its current data.
    """

    node_id: str
    agent_id: str
    source_id: str
    restored: HeldVolume
    hostnames: Mapping[str, str] = field(default_factory=dict)
    is_copy: bool = False


def plan_restore(view: View, request: UndeleteRequest, now_ms: int) -> Restore:
    """Find the deleted volume that an undelete request refers to, and check that the volume can be restored. Raises
    NotFound, AlreadyExists or Conflict.
    """
    namespace, new_name = request.namespace, request.new_name
    owner = _find_copy_owner(view, request)
    for copy in find_copies(view, namespace, new_name):
        if copy.held.id == request.restored_id:
            return Restore(
                copy.node_id,
                copy.agent_id,
                "",
                copy.held,
                _find_hostnames(view, request, copy.node_id, request.volume_id),
                is_copy=owner is not None,
            )
    source = _select_source(view, request, now_ms)
    node = view.nodes[source.node_id]
    assert node.info is not None, "cannot undelete the volume: the node's agent has not reported its node information"
    if not node.reachable or node.info.stale:
        raise Conflict(
            f"cannot undelete volume {request.name}: its node {node.id} is offline",
            hint="try again when the node is online; time while its agent is stopped does not count toward "
            "the volume's 24-hour retention period",
        )
    if owner is not None and owner.id != source.id:
        # A copy that is newer than its volume would keep the volume's tasks from starting.
        since_ms = min(source.created_at_ms, owner.created_at_ms)
        held = HeldVolume(id=request.restored_id, namespace=namespace, name=new_name, created_at_ms=since_ms)
        return Restore(node.id, node.info.agent_id, source.id, held, is_copy=True)
    created_at_ms = monotonic_timestamp_ms(view, namespace, new_name, find_volume(view, namespace, new_name), now_ms)
    restored = HeldVolume(
        id=request.restored_id,
        namespace=namespace,
        name=new_name,
        # Must be newer than any backed-up record of the source.
        created_at_ms=max(created_at_ms, source.created_at_ms + 1),
    )
    restore = Restore(
        node.id, node.info.agent_id, source.id, restored, _find_hostnames(view, request, node.id, source.id)
    )
    if conflict := _find_name_conflict(view, restore):
        raise AlreadyExists(
            f"cannot undelete volume {request.name}: {conflict}", hint=_explain_choices(request, source)
        )
    if stale_nodes := list_stale_nodes(view):
        raise Conflict(
            f"cannot undelete volume {request.name}: node {stale_nodes[0]} has not reported its volumes since the "
            "cluster was restored from a backup",
            hint="wait for the node, or remove it with `cloudless node remove`",
        )
    return restore


def record_restore(view: View, restore: Restore) -> Change | None:
    """Return the etcd transaction that writes the record of a volume that was restored from the trash, or None if the
    record already exists.

    Raises Conflict if the volume or its node was deleted in the meantime, or if the name is taken.
    """
    restored = restore.restored
    stored = find_volume(view, restored.namespace, restored.name)
    if stored is not None and stored.record.id == restored.id:
        return None
    if restore.is_copy:
        return _record_copy(stored, restore)
    node = view.nodes.get(restore.node_id)
    if node is None or restored.id in (*node.spec.deleted_volumes, *node.spec.trashed_volumes):
        raise Conflict(f"volume {restored.name} or its node was deleted while the volume was being restored")
    if conflict := _find_name_conflict(view, restore):
        full_name = qualified(restored.namespace, restored.name)
        raise Conflict(
            f"the volume's data was restored on node {restore.node_id} as an unused copy, because {conflict}",
            hint=f"to use the copy, stop the services and run `cloudless volume adopt {full_name} --id {restored.id}`",
        )
    record = replace(
        stored.record if stored is not None else VolumeRecord(namespace=restored.namespace, name=restored.name),
        id=restored.id,
        node_id=restore.node_id,
        agent_id=restore.agent_id,
        created_at_ms=monotonic_timestamp_ms(view, restored.namespace, restored.name, stored, restored.created_at_ms),
        released_at_ms=0,
        move=None,
        restore=None,
        hostnames=restore.hostnames,
    )
    key = keys.volume(restored.namespace, restored.name)
    return Change(
        puts=(PutRecord(key, record),),
        preconditions=(
            Precondition(key, stored.mod_revision if stored is not None else 0),
            Precondition(keys.node_spec(node.id), node.spec_revision),
        ),
        reason=f"undelete volume {restored.name} on {restore.node_id}",
    )


def _find_copy_owner(view: View, request: UndeleteRequest) -> VolumeRecord | None:
    """Return the volume whose copy the data may become."""
    stored = find_volume(view, request.namespace, request.name)
    if not request.allow_copy or request.new_name != request.name or stored is None:
        return None
    return stored.record if stored.record.node_id else None


def _record_copy(stored: StoredVolume | None, restore: Restore) -> Change:
    """A copy has no record. If the last restore has displaced it, the undo of that restore needs its new ID."""
    reason = f"undelete a copy of volume {restore.restored.name} on {restore.node_id}"
    last = stored.record.restore if stored is not None else None
    if stored is None or last is None or not last.displaced_id or last.displaced_id != restore.source_id:
        return Change(reason=reason)
    record = replace(stored.record, restore=replace(last, displaced_id=restore.restored.id))
    return write_records([replace(stored, record=record)], reason)


def _find_hostnames(view: View, request: UndeleteRequest, node_id: str, source_id: str) -> Mapping[str, str]:
    """If a repeated request has no `source_id`, it refers to the last volume that was deleted with its name."""
    for entry in reversed(view.nodes[node_id].spec.trashed_hostnames):
        if entry.volume == f"{request.namespace}/{request.name}" and entry.volume_id.startswith(source_id):
            return entry.hostnames
    return {}


def _explain_choices(request: UndeleteRequest, source: VolumeStatus) -> str:
    undelete = f"cloudless volume undelete {qualified(request.namespace, request.name)} --id {source.id}"
    if request.new_name != request.name:
        return "choose another name (`--as NAME`)"
    return (
        f"to keep both, run `{undelete} --as NAME`. "
        "To replace the existing volume, remove its services (`cloudless compose down`), then run "
        f"`cloudless volume delete {qualified(request.namespace, request.name)}` and `{undelete}`"
    )


def _select_source(view: View, request: UndeleteRequest, now_ms: int) -> VolumeStatus:
    deleted = trash.find_deleted(view, request.namespace, request.name)
    matches = select_data(deleted, request.node_id, request.volume_id)
    if len(matches) > 1:
        flags = f"--as {request.new_name}" if request.new_name != request.name else ""
        raise build_ambiguity_error("undelete", request.namespace, request.name, matches, now_ms, flags)
    if not matches:
        raise _explain_missing(view, request)
    return matches[0]


def _explain_missing(view: View, request: UndeleteRequest) -> NotFound:
    for node_id, node in sorted(view.nodes.items()):
        for entry in node.info.trash if node.info is not None and request.node_id in ("", node_id) else ():
            volume = entry.volume
            is_named = (volume.namespace, volume.name) == (request.namespace, request.name)
            if entry.purge_reason and is_named and request.volume_id in ("", volume.id):
                reason = (
                    f"node {node_id} purged the data before the end of the retention period because "
                    f"{entry.purge_reason}"
                )
                return NotFound(f"cannot undelete volume {request.name}: {reason}")
    hint = "deleted volumes are retained for 24 hours; see `cloudless volume list --deleted`"
    if find_copies(view, request.namespace, request.new_name) and not find_volume(
        view, request.namespace, request.new_name
    ):
        full_name = qualified(request.namespace, request.new_name)
        hint = f"a node has a copy of a volume with this name; run `cloudless volume adopt {full_name}` to use the copy"
    selection = " with the specified ID or node" if request.node_id or request.volume_id else ""
    return NotFound(f"deleted volume {request.name}{selection} was not found in project {request.namespace}", hint=hint)


def _find_name_conflict(view: View, restore: Restore) -> str:
    """Check whether a volume cannot be restored from the trash because another volume already uses the requested name.
    Return a description of the conflict, or "".
    """
    namespace, name = restore.restored.namespace, restore.restored.name
    stored = find_volume(view, namespace, name)
    if stored is not None and (operation := find_blocking_operation(stored.record, VolumeRequest.UNDELETE)):
        return f"volume {qualified(namespace, name)} {operation.activity}"
    # A record that refers to the deleted directory itself comes from a backup, so replacing it loses no data.
    if stored is not None and stored.record.node_id and stored.record.id != restore.source_id:
        return f"volume {qualified(namespace, name)} already exists on node {stored.record.node_id}"
    if keys.volume(namespace, name) in view.quarantined or find_drive_volume(view, namespace, name) is not None:
        return f"volume {qualified(namespace, name)} already exists"
    for copy in find_copies(view, namespace, name):
        if users := find_tasks_using(view, copy.held.id, copy.node_id):
            return f"container {users[0].id} uses a copy of volume {name} on node {copy.node_id}"
    return ""
