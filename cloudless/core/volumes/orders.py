"""What a person may order of a persistent volume: give its data up, take a copy back, delete it.

No time-out does any of these. Each order names the records it was judged by, so that a task that is placed meanwhile
makes it be judged anew.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.view import View
from cloudless.core.text.qualified import qualified
from cloudless.core.volumes import drive_volumes, trash
from cloudless.core.volumes.choices import COPY, DELETED, choose_data, refuse_unclear
from cloudless.core.volumes.copies import Copy, Known, find_copies, find_move, find_volume, is_volume, latest_ms
from cloudless.core.volumes.deletions import order_deletion
from cloudless.core.volumes.listing import VolumeStatus, find_users, list_volumes
from cloudless.errors import Conflict, NotFound


@dataclass(frozen=True, slots=True)
class Deletion:
    """`node_ids` are the nodes that store the data. `undoable`: the data are retained in the trash."""

    change: Change
    node_ids: tuple[str, ...]
    undoable: bool = False


def release(view: View, namespace: str, name: str, now_ms: int) -> Change | None:
    """Return the change that gives a volume's data up; None if that is done. Raises NotFound, Conflict."""
    if (drive := drive_volumes.find_drive_volume(view, namespace, name)) is not None:
        return drive_volumes.release(view, drive, now_ms)
    known = _get(view, namespace, name)
    record = known.record
    if not record.node_id:
        return None
    _refuse_move(record, "released")
    _refuse_seen_use(view, record, "released")
    since_ms = latest_ms(view, namespace, name, known, now_ms)
    released = replace(record, node_id="", agent_id="", released_at_ms=since_ms, move=None)
    key = keys.volume(namespace, name)
    return Change(
        puts=(PutRecord(key, released),),
        preconditions=(Precondition(key, known.mod_revision),),
        reason=f"release volume {name} on {record.node_id}",
    )


def adopt(view: View, namespace: str, name: str, now_ms: int, node_id: str = "", volume_id: str = "") -> Change | None:
    """Return the change that makes a copy the volume; None if it is that already. Raises NotFound, Conflict."""
    known = find_volume(view, namespace, name)
    copies = _choose(find_copies(view, namespace, name), node_id, volume_id)
    others = [copy for copy in copies if known is None or not is_volume(copy, known.record)]
    if copies and not others:
        return None
    copies = others
    if not copies:
        raise NotFound(f"no node holds a copy of volume {name} to adopt", hint="see cloudless volume list")
    if len(copies) > 1:
        places = {(copy.node_id, copy.held.id) for copy in copies}
        data = [one for one in _list_data(view, namespace, name) if (one.node_id, one.id) in places]
        raise refuse_unclear("adopt", namespace, name, data, now_ms)
    if known is not None and known.record.node_id:
        _refuse_move(known.record, "replaced by a copy")
        _refuse_seen_use(view, known.record, "replaced by a copy")
    (copy,) = copies
    before = known.record if known is not None else VolumeRecord(namespace=namespace, name=name)
    adopted = replace(
        before,
        id=copy.held.id,
        node_id=copy.node_id,
        agent_id=copy.agent_id,
        created_at_ms=latest_ms(view, namespace, name, known, now_ms),
        released_at_ms=0,
        move=None,
    )
    key = keys.volume(namespace, name)
    return Change(
        puts=(PutRecord(key, adopted),),
        preconditions=(
            Precondition(key, known.mod_revision if known is not None else 0),
            Precondition(keys.node_info(copy.node_id), view.nodes[copy.node_id].info_revision),
        ),
        reason=f"adopt volume {name} on {copy.node_id}",
    )


def delete(
    view: View, namespace: str, name: str, now_ms: int, node_id: str = "", volume_id: str = "", *, purge: bool = False
) -> Deletion:
    """Return the change that deletes a volume or a copy. Raises NotFound, Conflict.

    The node retains the data if it can, unless `purge` is set; `purge` also applies to volumes that are already
    deleted. If the name refers to several sets of data, the node or the id must select exactly one.
    """
    known = find_volume(view, namespace, name)
    if known is not None:
        _refuse_move(known.record, "deleted")
    deleted = trash.find_deleted(view, namespace, name) if purge else []
    chosen = choose_data([*_list_data(view, namespace, name), *deleted], node_id, volume_id)
    if known is not None and not known.record.node_id and not node_id and not volume_id:
        chosen = []  # the data were given up already: only the record goes, and copies stay
    if len(chosen) > 1:
        raise refuse_unclear("delete", namespace, name, chosen, now_ms, "--purge" if purge else "")
    change = Change()
    if known is not None and (chosen[0].state not in (COPY, DELETED) if chosen else not node_id and not volume_id):
        key = keys.volume(namespace, name)
        change = Change(deletes=(key,), preconditions=(Precondition(key, known.mod_revision),))
    elif not chosen:
        if (drive := drive_volumes.find_drive_volume(view, namespace, name)) is not None:
            raise drive_volumes.refuse_deletion(drive)
        raise trash.explain_deleted(view, namespace, name, node_id, volume_id) or _no_data(name, node_id, volume_id)
    if not chosen:
        return Deletion(replace(change, reason=f"delete volume {name}"), ())
    (data,) = chosen
    _refuse_use(view, name, data.id, data.node_id, "deleted")
    change = order_deletion(
        view, {data.id: data.node_id}, change, retain=not purge and trash.has_trash(view, data.node_id)
    )
    undoable = not purge and trash.is_undoable(view, data)
    what = {COPY: "the copy of volume", DELETED: "the deleted volume"}.get(data.state, "volume")
    reason = f"delete {what} {name} on {data.node_id}{'' if undoable else ' permanently'}"
    return Deletion(replace(change, reason=reason), (data.node_id,) if data.node_id in view.nodes else (), undoable)


def _list_data(view: View, namespace: str, name: str) -> list[VolumeStatus]:
    """Return the directories that have data of a volume, its own before the copies."""
    return [one for one in list_volumes(view) if (one.namespace, one.name) == (namespace, name) and one.id]


def _choose(copies: Iterable[Copy], node_id: str, volume_id: str) -> list[Copy]:
    return [copy for copy in copies if node_id in ("", copy.node_id) and volume_id in ("", copy.held.id)]


def _get(view: View, namespace: str, name: str) -> Known:
    known = find_volume(view, namespace, name)
    if known is None:
        if copies := find_copies(view, namespace, name):
            where = ", ".join(sorted({copy.node_id for copy in copies}))
            cure = "`cloudless volume adopt` makes a copy the volume, `cloudless volume delete` deletes it"
            raise NotFound(f"there are only copies of volume {name}, on {where}", hint=cure)
        raise _not_found(name)
    return known


def _no_data(name: str, node_id: str, volume_id: str) -> NotFound:
    if not node_id and not volume_id:
        return _not_found(name)
    where = " ".join([f"on {node_id}"] * bool(node_id) + [f"with id {volume_id}"] * bool(volume_id))
    return NotFound(f"there are no data of volume {name} {where}", hint="see cloudless volume list -o wide")


def _not_found(name: str) -> NotFound:
    return NotFound(f"there is no volume {name}", hint="see cloudless volume list")


def _refuse_move(record: VolumeRecord, done: str) -> None:
    if (move := find_move(record)) is not None:
        raise Conflict(
            f"volume {record.name} cannot be {done}: it is being moved to node {move.node_id}",
            hint=f"`cloudless volume move {qualified(record.namespace, record.name)} --cancel` ends that",
        )


def _refuse_seen_use(view: View, record: VolumeRecord, done: str) -> None:
    """Refuse what would take a volume from a task, unless its node is silent: then a person may give it up."""
    node = view.nodes.get(record.node_id)
    if node is not None and node.reachable:
        _refuse_use(view, record.name, record.id, record.node_id, done)


def _refuse_use(view: View, name: str, volume_id: str, node_id: str, done: str) -> None:
    users: Sequence[str] = [task.id for task in find_users(view, volume_id, node_id)]
    if users:
        raise Conflict(
            f"volume {name} cannot be {done}: task {', '.join(users[:3])} on node {node_id} uses it",
            hint="scale the workload down or delete it first",
        )
