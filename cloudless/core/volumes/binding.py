"""What the persistent volumes of a slot mean for its next task: where it may run, and what is written with it.

::

    record of the volume      copies of that name          the task
    ────────────────────────  ───────────────────────────  ─────────────────────────────────────────────────
    has a node                none newer than the record   runs there, and nowhere else
    has a node                a newer one                  waits: the record is of a backup; a person chooses
    released by a person      none newer than that, all    runs anywhere; the volume is made anew with it
                              nodes have spoken
    none                      none, all nodes have spoken  the same
    none                      one or more                  waits: a person adopts one of them, or deletes all
    released, or none         a node has not spoken since  waits: it may hold one
                              the state was restored
    moves to another node     any                          waits until it is there, or stays (`moves`)
    was moving when the       the target has not spoken    waits: it may have the volume since
    state was backed up
    of a claim: none          none                         runs where the volumes of its group are (`claims`), if any

The record is written in the transaction that creates the first task, if it is still as it was seen. So there is one
for a name whatever becomes of the leader, and none without a task that was meant to have it. Each later task that has
the volume to itself writes it again, unchanged: an order of a person that was judged before is judged anew.

Tasks of several workloads may be planned at once. The one that makes a claim counts on the other claims being as it saw
them, so only the first is written, and the others follow it to its node.

Which of two is newer does not rest on clocks alone: a record is never older than what was known as it was written.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import TaskDesired, Volume, VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.view import Task, View
from cloudless.core.text.qualified import qualified
from cloudless.core.text.quantities import format_mb
from cloudless.core.volumes.claims import (
    Group,
    find_group,
    find_leftover,
    list_claimants,
    list_claimed_nodes,
    list_claims,
    list_placed,
)
from cloudless.core.volumes.copies import Known, find_copies, find_move, find_unheard, find_volume, latest_ms
from cloudless.core.volumes.names import IMAGE_VOLUME, is_claim, name_volume

GUARDS_MAX = 100
"""Other volumes that the making of a claim counts on: a transaction has room for only so many."""


@dataclass(frozen=True, slots=True)
class Place:
    """Whose disk a volume is on."""

    volume: str
    node_id: str
    agent_id: str


@dataclass(frozen=True, slots=True)
class Binding:
    """`place`: where the task has to run, None if anywhere. `waits`: why nothing may start now, "" if it may.

    `fresh` are the names of volumes that are made with the task. `group`: whom the node has to suit, if the task is the
    first of them to get one. `guards`: other volumes that must stay as they were seen.
    """

    namespace: str = ""
    volumes: tuple[tuple[str, str, Known | None], ...] = ()
    place: Place | None = None
    fresh: tuple[str, ...] = ()
    waits: str = ""
    group: Group | None = None
    guards: tuple[Precondition, ...] = ()


UNBOUND = Binding()


def find_binding(view: View, namespace: str, workload: str, volumes: Sequence[Volume], slot: int) -> Binding:
    """Return what the persistent ones of `volumes` mean for the next task in `slot`."""
    kept = [volume for volume in volumes if volume.persistent]
    if not kept:
        return UNBOUND
    names = {volume.name: name_volume(workload, volume, slot) for volume in kept}
    found = tuple((volume, name, find_volume(view, namespace, name)) for volume, name in names.items())
    places = [
        Place(name, known.record.node_id, known.record.agent_id)
        for _, name, known in found
        if known is not None and known.record.node_id
    ]
    fresh = tuple(dict.fromkeys(name for _, name, known in found if known is None or not known.record.node_id))
    waits = _find_unreadable(view, namespace, names.values()) or _find_rift(namespace, places)
    for _, name, known in found:
        waits = waits or (_describe_move(known.record) if known is not None else "")
        waits = waits or (_find_unrecorded(view, namespace, name) if known is None else find_newer(view, known.record))
        waits = waits or (_find_silent(view, name) if name in fresh else _find_silent_target(view, known))
    binding = Binding(namespace, found, places[0] if places else None, fresh, waits)
    return _join_group(view, binding, list_claims(kept)) if any(map(is_claim, fresh)) and not places else binding


def _join_group(view: View, binding: Binding, claims: Sequence[str]) -> Binding:
    """Bind a task that has only new volumes to the node of those that other workloads mount with its claims."""
    namespace = binding.namespace
    group = find_group(view, namespace, claims)
    if placed := list_placed(view, namespace, group):
        record = placed[0].record
        place, guards = Place(record.name, record.node_id, record.agent_id), _guard(view, namespace, [record.name])
        return replace(binding, place=place, guards=guards, waits=binding.waits or _describe_move(record))
    rivals = list(group.claims)
    if not list_claimed_nodes(view, namespace):
        rivals += list_claims(one for record in list_claimants(view, namespace) for one in record.spec.volumes)
    others = [name for name in dict.fromkeys(rivals) if name not in claims]
    return replace(binding, group=group, guards=_guard(view, namespace, others[:GUARDS_MAX]))


def _guard(view: View, namespace: str, names: Iterable[str]) -> tuple[Precondition, ...]:
    found = ((keys.volume(namespace, name), find_volume(view, namespace, name)) for name in names)
    return tuple(
        Precondition(key, known.mod_revision if known else 0) for key, known in found if key not in view.quarantined
    )


def find_predecessor(view: View, binding: Binding) -> str:
    """Return in words which task of a deleted workload has to end before this one may write to its claims."""
    ids = [known.record.id for _, name, known in binding.volumes if known is not None and is_claim(name)]
    task = find_leftover(view, binding.place.node_id, ids) if ids and binding.place is not None else None
    return f"task {task.id} of a deleted workload has its volume, and has to end first" if task is not None else ""


def bind(view: View, start: Change, binding: Binding, folder_times_ms: Mapping[str, int]) -> Change:
    """Return the change that starts a task with what belongs to its volumes; `start` creates the task alone."""
    if not binding.volumes:
        return start
    task = next(put.record for put in start.puts if isinstance(put.record, TaskDesired))
    node = view.nodes[task.node_id]
    assert node.info is not None, "only a node that has told what it is gets a task"
    alone = {volume.name for volume in task.spec.volumes if not volume.shared and not volume.claim} | {IMAGE_VOLUME}
    ids: dict[str, str] = {}
    puts: list[PutRecord] = []
    preconditions = list(binding.guards)
    for volume, name, known in binding.volumes:
        key = keys.volume(binding.namespace, name)
        preconditions.append(Precondition(key, known.mod_revision if known is not None else 0))
        if name not in binding.fresh:
            assert known is not None
            ids[volume] = known.record.id
            if volume in alone:
                puts.append(PutRecord(key, known.record))
            continue
        ids[volume] = _new_id(task, name)
        before = known.record if known is not None else VolumeRecord(namespace=binding.namespace, name=name)
        made = replace(
            before,
            id=ids[volume],
            node_id=task.node_id,
            agent_id=node.info.agent_id,
            created_at_ms=latest_ms(view, binding.namespace, name, known, task.created_at_ms),
            released_at_ms=0,
            move=None,
            database="",
            replaced_id=before.id if before.node_id else "",
        )
        puts.append(PutRecord(key, made))
    if binding.fresh:  # whose disk it is must not change meanwhile
        preconditions.append(Precondition(keys.node_info(task.node_id), node.info_revision))
    bound = replace(task, volume_ids=ids, agent_id=node.info.agent_id, folder_times_ms=folder_times_ms)
    puts = list({put.key: put for put in puts}.values())  # a claim may be mounted twice
    tasks = tuple(put._replace(record=bound) if put.record is task else put for put in start.puts)
    return replace(start, puts=(*tasks, *puts), preconditions=(*start.preconditions, *dict.fromkeys(preconditions)))


def find_given_up(view: View, task: Task) -> str:
    """Return in words what became of a volume that a task must not go on with; "" if there is none."""
    desired = task.desired
    for volume in desired.spec.volumes if desired.volume_ids else ():
        if volume.name in desired.volume_ids:
            name = name_volume(desired.workload, volume, desired.slot)
            known = find_volume(view, desired.namespace, name)
            if known is None:
                if keys.volume(desired.namespace, name) not in view.quarantined:
                    return f"its volume {name} was deleted"
            elif (known.record.id, known.record.node_id) != (desired.volume_ids[volume.name], desired.node_id):
                return f"its volume {name} was released"
            elif (move := find_move(known.record)) is not None:
                return f"its volume {name} moves to node {move.node_id}"
    return ""


def _describe_move(record: VolumeRecord) -> str:
    """Return how far a volume is that moves to another node, "" if it does not."""
    move = find_move(record)
    if move is None:
        return ""
    copied, size = format_mb(move.copied_bytes >> 20), format_mb(move.size_bytes >> 20)
    return (
        f"volume {record.name} moves to node {move.node_id}, {copied} of {size} are copied; "
        f"`cloudless volume move {qualified(record.namespace, record.name)} --cancel` leaves it where it is"
    )


def _find_unreadable(view: View, namespace: str, names: Iterable[str]) -> str:
    name = next((name for name in names if keys.volume(namespace, name) in view.quarantined), "")
    return f"the record of volume {name} cannot be read: nothing starts until it is mended" if name else ""


def _find_rift(namespace: str, places: Sequence[Place]) -> str:
    other = next((place for place in places if place.node_id != places[0].node_id), None)
    if other is None:
        return ""
    first, full = places[0], qualified(namespace, other.volume)
    return (
        f"volume {first.volume} is on node {first.node_id}, volume {other.volume} on node {other.node_id}, and a task "
        f"needs both; `cloudless volume move {full} --to {first.node_id}` brings them together, `cloudless volume "
        "release` gives one up"
    )


def _find_unrecorded(view: View, namespace: str, name: str) -> str:
    """Return what speaks against making a volume that no record knows."""
    if copies := find_copies(view, namespace, name):
        where, full = ", ".join(dict.fromkeys(copy.node_id for copy in copies)), qualified(namespace, name)
        return (
            f"node {where} holds a volume {name} of before: `cloudless volume adopt {full}` takes it back, "
            f"`cloudless volume delete {full}` deletes it"
        )
    return ""


def _find_silent(view: View, name: str) -> str:
    """Return which nodes may hold a volume that would be made anew."""
    if unheard := find_unheard(view):
        return (
            f"volume {name} is not made before node {', '.join(unheard[:5])} has said what it holds: the state was "
            "restored from a backup; `cloudless node remove` gives a node up"
        )
    return ""


def _find_silent_target(view: View, known: Known | None) -> str:
    """Return which node a volume may have come to since the backup was made from which the state was restored."""
    move = known.record.move if known is not None else None
    if known is None or move is None or move.node_id not in find_unheard(view):
        return ""
    if move.ordered_at_ms <= known.record.created_at_ms:  # the order had ended before
        return ""
    return (
        f"volume {known.record.name} was being moved to node {move.node_id} when the state was backed up, and that "
        "node has not said whether it has it; `cloudless node remove` gives a node up"
    )


def find_newer(view: View, record: VolumeRecord) -> str:
    """Return what speaks against using a volume, or making it anew: one of its name that is newer than the record."""
    copies = find_copies(view, record.namespace, record.name)
    since_ms = max(record.created_at_ms, record.released_at_ms)
    newer = next((copy for copy in copies if copy.held.id != record.id and copy.held.created_at_ms > since_ms), None)
    if newer is None:
        return ""
    full = qualified(record.namespace, record.name)
    than = f"than the one on node {record.node_id}" if record.node_id else "than the one that was released"
    return (
        f"node {newer.node_id} holds a newer volume {record.name} {than}: "
        f"`cloudless volume adopt {full} --id {newer.held.id}` takes it, `cloudless volume delete "
        f"{full} --id {newer.held.id}` deletes it"
    )


def _new_id(task: TaskDesired, name: str) -> str:
    """Return an id that no other volume has: a term is never repeated, and in one no task is created twice."""
    seed = f"{task.namespace}\0{name}\0{task.id}\0{task.term}\0{task.created_at_ms}".encode()
    return hashlib.blake2b(seed, digest_size=10).hexdigest()
