"""Validate and plan the import of a volume from an archive.

The record is written only after an agent has stored all of the data. A crash between the two steps leaves an ordinary
copy. The ID of that copy is derived from the request ID, so a retry of the request resumes with the same copy.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import ExecutorKind, HeldVolume, VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.tasks.node_features import MOVE_VOLUMES
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.claims import find_group, list_claimed_nodes, list_placed_volumes
from cloudless.core.volumes.operations import VolumeRequest, require_allowed
from cloudless.core.volumes.volume_lookup import (
    find_copies,
    find_undismissed_copies,
    find_volume,
    list_stale_nodes,
    monotonic_timestamp_ms,
)
from cloudless.errors import AlreadyExists, Conflict, NotFound


def build_import_directory(view: View, namespace: str, name: str, request_id: str, now_ms: int) -> HeldVolume:
    """Build the metadata for the directory of an imported volume."""
    seed = f"{namespace}\0{name}\0{request_id}".encode()
    since_ms = monotonic_timestamp_ms(view, namespace, name, find_volume(view, namespace, name), now_ms)
    volume_id = hashlib.blake2b(seed, digest_size=10).hexdigest()
    return HeldVolume(id=volume_id, namespace=namespace, name=name, created_at_ms=since_ms)


def is_imported(view: View, directory: HeldVolume) -> bool:
    """Return whether a volume import has already completed, which means that the volume's record in etcd points to
    `directory`.
    """
    stored = find_volume(view, directory.namespace, directory.name)
    return stored is not None and stored.record.id == directory.id and bool(stored.record.node_id)


def require_new(view: View, directory: HeldVolume) -> None:
    """Check that a volume can be imported without replacing existing data.

    Raises AlreadyExists if data with the same name exists and has not been released. Raises Conflict if that cannot be
    determined.
    """
    stored, full_name = (
        find_volume(view, directory.namespace, directory.name),
        qualified(directory.namespace, directory.name),
    )
    if stored is not None:
        require_allowed(stored.record, VolumeRequest.IMPORT)
    replace_hint = (
        "to replace its data, scale the services that use the volume to 0 so that they do not recreate it, run "
        f"`cloudless volume delete {full_name}`, and repeat the import"
    )
    if (stored is not None and stored.record.node_id) or keys.volume(
        directory.namespace, directory.name
    ) in view.quarantined:
        raise AlreadyExists(f"volume {full_name} already exists", hint=replace_hint)
    for copy in find_undismissed_copies(view, directory.namespace, directory.name):
        if copy.held.id != directory.id and (stored is None or copy.held.created_at_ms > stored.record.released_at_ms):
            hint = (
                f"to reuse the copy, run `cloudless volume adopt {full_name}`; to keep it as a copy, scale the "
                f"services that use the volume to 0, run `cloudless volume release {full_name}`, and repeat the import"
            )
            raise AlreadyExists(f"node {copy.node_id} has a leftover copy of volume {full_name}", hint=hint)
    if stale_nodes := list_stale_nodes(view):
        raise Conflict(
            f"node {stale_nodes[0]} has not reported its volumes since the cluster was restored from a backup",
            hint="wait for the node, or remove it with `cloudless node remove`",
        )


def list_candidates(view: View, directory: HeldVolume, node_id: str) -> list[str]:
    """Return the nodes that can receive an imported volume.

    If `node_id` is set, only that node is returned, unless an earlier attempt already started on another node. Raises
    NotFound or Conflict if no node is eligible.
    """
    in_progress = [
        copy.node_id for copy in find_copies(view, directory.namespace, directory.name) if copy.held.id == directory.id
    ]
    group_volumes = list_placed_volumes(
        view, directory.namespace, find_group(view, directory.namespace, [directory.name])
    )
    preferred = [
        *in_progress,
        node_id,
        *(stored.record.node_id for stored in group_volumes),
        *list_claimed_nodes(view, directory.namespace),
    ]
    if target_id := next(filter(None, preferred), ""):
        if target_id not in view.nodes and target_id == node_id:
            raise NotFound(
                f"node {target_id} does not exist", hint="run `cloudless node list` to see the available nodes"
            )
        if problem := _check_node(view.nodes.get(target_id)):
            hint = "select a different node with --node"
            if target_id == node_id:
                raise Conflict(f"node {target_id} {problem}", hint=hint)
            raise Conflict(
                f"cannot import the volume: node {target_id} {problem}. That node was selected because it already "
                "stores a copy of the volume or other volumes in the project",
                hint=hint,
            )
        return [target_id]
    eligible = [node for _, node in sorted(view.nodes.items()) if not _check_node(node) and not node.spec.taints]
    if not eligible:
        raise Conflict(
            "cannot import the volume: no node is eligible; a node must be schedulable, have no taints and run its "
            "agent as root",
            hint="run `cloudless node list`, or pass --node NODE to see why a node is not eligible",
        )
    with_docker = [node for node in eligible if node.info and ExecutorKind.DOCKER.value in node.info.executors]
    return [node.id for node in with_docker or eligible]


def record_import(view: View, directory: HeldVolume, node_id: str, agent_id: str) -> Change:
    """Return the etcd transaction that completes a volume import by pointing the volume's record to the imported
    directory.

    Raises the same errors as `require_new`.
    """
    require_new(view, directory)
    stored = find_volume(view, directory.namespace, directory.name)
    record = replace(
        stored.record if stored is not None else VolumeRecord(namespace=directory.namespace, name=directory.name),
        id=directory.id,
        node_id=node_id,
        agent_id=agent_id,
        created_at_ms=monotonic_timestamp_ms(
            view, directory.namespace, directory.name, stored, directory.created_at_ms
        ),
        released_at_ms=0,
        move=None,
        restore=None,
    )
    key = keys.volume(directory.namespace, directory.name)
    return Change(
        puts=(PutRecord(key, record),),
        preconditions=(Precondition(key, stored.mod_revision if stored is not None else 0),),
        reason=f"import volume {directory.name} on {node_id}",
    )


def _check_node(node: Node | None) -> str:
    if node is None or node.info is None or not node.reachable:
        return "is offline"
    if not node.schedulable:
        return "is being drained" if node.spec.draining else "is cordoned"
    if node.has_old_agent:
        return "needs an upgrade of its agent"
    if MOVE_VOLUMES not in node.info.capabilities:
        return f"cannot import volumes: {node.info.unable.get(MOVE_VOLUMES, 'the agent has not reported this feature')}"
    return ""
