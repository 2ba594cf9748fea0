"""A volume that is imported from an archive: whether and where it may be made, and its record.

An agent has all of it on its disk before the record is written. What a crash leaves in between is a copy like any
other. Its id follows from the request's, so the same request goes on with it.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import ExecutorKind, HeldVolume, VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.view import Node, View, feature_level_of
from cloudless.core.tasks.node_features import FIELDS_OF_0_4, MOVE_VOLUMES
from cloudless.core.text.qualified import qualified
from cloudless.core.versions import has_reached
from cloudless.core.volumes.claims import find_group, list_claimed_nodes, list_placed
from cloudless.core.volumes.copies import find_copies, find_unheard, find_volume, latest_ms
from cloudless.core.volumes.names import is_claim
from cloudless.errors import AlreadyExists, Conflict, NotFound

LEVEL = "0.3"
SLOT_LEVEL = "0.4"
"""The feature level from which the volume of a slot can be imported, and not only a claim."""


def build_held(view: View, namespace: str, name: str, request_id: str, now_ms: int) -> HeldVolume:
    """Return the directory that a request makes."""
    seed = f"{namespace}\0{name}\0{request_id}".encode()
    since_ms = latest_ms(view, namespace, name, find_volume(view, namespace, name), now_ms)
    volume_id = hashlib.blake2b(seed, digest_size=10).hexdigest()
    return HeldVolume(id=volume_id, namespace=namespace, name=name, created_at_ms=since_ms)


def is_imported(view: View, held: HeldVolume) -> bool:
    """Return whether the directory is the volume already."""
    known = find_volume(view, held.namespace, held.name)
    return known is not None and known.record.id == held.id and bool(known.record.node_id)


def require_new(view: View, held: HeldVolume) -> None:
    """Raise AlreadyExists if there are data of that name that nobody has given up, Conflict if nobody can tell."""
    if not has_reached(feature_level_of(view), LEVEL):
        hint = "`cloudless cluster upgrade --finish` says what is missing"
        raise Conflict(f"volumes cannot be imported before all coordinators run {LEVEL}", hint=hint)
    if not is_claim(held.name) and not has_reached(feature_level_of(view), SLOT_LEVEL):
        hint = "import a claim, or run `cloudless cluster upgrade --finish` first"
        raise Conflict(f"importing {held.name}, which is not a claim, needs feature level {SLOT_LEVEL}", hint=hint)
    known, full = find_volume(view, held.namespace, held.name), qualified(held.namespace, held.name)
    if (known is not None and known.record.node_id) or keys.volume(held.namespace, held.name) in view.quarantined:
        raise AlreadyExists(f"volume {held.name} exists", hint=f"`cloudless volume delete {full}` deletes its data")
    for copy in find_copies(view, held.namespace, held.name):
        if copy.held.id != held.id and (known is None or copy.held.created_at_ms > known.record.released_at_ms):
            hint = f"`cloudless volume adopt {full}` takes it, `cloudless volume delete {full}` deletes it"
            raise AlreadyExists(f"node {copy.node_id} holds a volume {held.name} of before", hint=hint)
    if unheard := find_unheard(view):
        raise Conflict(
            f"node {unheard[0]} has not said which volumes it holds since the state was restored from a backup",
            hint="`cloudless node remove` gives a node up",
        )


def list_candidates(view: View, held: HeldVolume, node_id: str) -> list[str]:
    """Return the nodes that may get the volume, `node_id` if one is asked for. Raises NotFound, Conflict."""
    begun = [copy.node_id for copy in find_copies(view, held.namespace, held.name) if copy.held.id == held.id]
    near = list_placed(view, held.namespace, find_group(view, held.namespace, [held.name]))
    bound = [*begun, node_id, *(known.record.node_id for known in near), *list_claimed_nodes(view, held.namespace)]
    if wanted := next(filter(None, bound), ""):
        if wanted not in view.nodes and wanted == node_id:
            raise NotFound(f"there is no node {wanted}", hint="see cloudless node list")
        if fault := _find_fault(view.nodes.get(wanted), held):
            why = "" if wanted == node_id else ", which has other volumes of the namespace,"
            raise Conflict(f"node {wanted}{why} {fault}", hint="name another by --node")
        return [wanted]
    able = [node for _, node in sorted(view.nodes.items()) if not _find_fault(node, held) and not node.spec.taints]
    if not able:
        raise Conflict(
            "no node can take a volume in: that needs one without taints that takes tasks, with an agent that is root",
            hint="see cloudless node list; --node NODE says what speaks against one",
        )
    with_docker = [node for node in able if node.info and ExecutorKind.DOCKER.value in node.info.executors]
    return [node.id for node in with_docker or able]


def record_import(view: View, held: HeldVolume, node_id: str, agent_id: str) -> Change:
    """Return the change that makes an agent's directory the volume. Raises as `require_new` does."""
    require_new(view, held)
    known = find_volume(view, held.namespace, held.name)
    record = replace(
        known.record if known is not None else VolumeRecord(namespace=held.namespace, name=held.name),
        id=held.id,
        node_id=node_id,
        agent_id=agent_id,
        created_at_ms=latest_ms(view, held.namespace, held.name, known, held.created_at_ms),
        released_at_ms=0,
        move=None,
    )
    key = keys.volume(held.namespace, held.name)
    return Change(
        puts=(PutRecord(key, record),),
        preconditions=(Precondition(key, known.mod_revision if known is not None else 0),),
        reason=f"import volume {held.name} on {node_id}",
    )


def _find_fault(node: Node | None, held: HeldVolume) -> str:
    if node is None or node.info is None or not node.reachable:
        return "is offline"
    if not node.schedulable:
        return "is being drained" if node.spec.draining else "is cordoned"
    if MOVE_VOLUMES not in node.info.capabilities:
        return f"cannot take volumes in: {node.info.unable.get(MOVE_VOLUMES, 'its agent is older than 0.3')}"
    if not is_claim(held.name) and FIELDS_OF_0_4 not in node.info.capabilities:
        return "can import only claims: its agent is older than 0.4"
    return ""
