"""A person's order to have a volume on another node: judged before anything stops, `core.volumes.moves` does the rest.

Volumes that one task needs move together, as it could run nowhere else: those of its slot, and all of the workload if
its tasks share one. With a claim goes its whole group (`core.volumes.claims`).
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import NodeInfo, VolumeMove, VolumeRecord, WorkloadRecord
from cloudless.core.orchestration.changes import Template
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.scheduling import FreeCapacity, Unplaced, place_on
from cloudless.core.state.view import View, feature_level_of
from cloudless.core.tasks.node_features import FIELDS_OF_0_4
from cloudless.core.tasks.template import build_task_spec
from cloudless.core.text.qualified import qualified
from cloudless.core.versions import has_reached
from cloudless.core.volumes.binding import Binding, Place, find_newer
from cloudless.core.volumes.claims import Group, find_group, list_claims, list_known
from cloudless.core.volumes.copies import Known, find_move, find_volume, latest_ms
from cloudless.core.volumes.drive_volumes import find_drive_volume
from cloudless.core.volumes.moves import end_order, find_fault, find_orders
from cloudless.core.volumes.names import IMAGE_VOLUME, NODE_VOLUMES_MAX, is_claim, parse_name
from cloudless.errors import Conflict, NotFound

LEVEL = "0.3"


@dataclass(frozen=True, slots=True)
class MoveOrder:
    """`change` is None if the volumes are there, or on their way, already."""

    change: Change | None
    volumes: tuple[str, ...]


def find_together(view: View, namespace: str, name: str) -> tuple[Known, ...]:
    """Return a volume and those that have to be on the same node, by name. Raises NotFound, Conflict."""
    known, parsed = find_volume(view, namespace, name), parse_name(name)
    if known is None and (drive := find_drive_volume(view, namespace, name)) is not None:
        raise Conflict(f"volume {name} is on a network drive ({drive.place}): its task can run on any node")
    if known is None:
        raise NotFound(f"there is no volume {name}", hint="see cloudless volume list")
    if not known.record.node_id:
        raise Conflict(f"volume {name} was released: it has no data to move")
    beside = [one for one in list_known(view, namespace) if one.record.node_id == known.record.node_id]
    group = _find_group(view, namespace, name)
    owners = {record.name for record in group.workloads} | ({parsed.workload} if parsed else set())
    own = [(one, held) for held in beside if (one := parse_name(held.record.name)) and one.workload in owners]
    if parsed is not None and not group.claims and all(one.slot is not None for one, _ in own):
        return tuple(held for one, held in own if one.slot == parsed.slot)
    names = {*group.claims, *(held.record.name for _, held in own)}
    return tuple(held for held in beside if held.record.name in names)


def _find_group(view: View, namespace: str, name: str) -> Group:
    """Return the group of a claim, or that of the claims which the owner of a volume mounts."""
    parsed = parse_name(name)
    if parsed is None:
        return find_group(view, namespace, [name])
    owner = view.workloads.get((namespace, parsed.workload))
    return find_group(view, namespace, list_claims(owner.record.spec.volumes) if owner is not None else ())


def order_move(
    view: View, namespace: str, name: str, node_id: str, order_id: str, now_ms: int, sizes: Mapping[str, int]
) -> MoveOrder:
    """Return the change that has a volume moved, with those that go with it; `sizes`: bytes, by name.

    Raises NotFound, and Conflict if the node could not run their tasks.
    """
    if not has_reached(feature_level_of(view), LEVEL):
        raise Conflict(
            f"volumes cannot be moved before all coordinators run {LEVEL}",
            hint="`cloudless cluster upgrade --finish` says what is missing",
        )
    volumes = find_together(view, namespace, name)
    names = tuple(known.record.name for known in volumes)
    node = view.nodes.get(node_id)
    if node is None or node.info is None:
        raise NotFound(f"there is no node {node_id}", hint="see cloudless node list")
    if volumes[0].record.node_id == node_id:
        return MoveOrder(None, names)
    for known in volumes:
        if (move := find_move(known.record)) is not None:
            if move.node_id == node_id:
                return MoveOrder(None, names)
            raise Conflict(
                f"volume {known.record.name} is being moved to node {move.node_id}",
                hint=f"`cloudless volume move {qualified(namespace, known.record.name)} --cancel` ends that",
            )
    moved = []
    for known in volumes:
        if newer := find_newer(view, known.record):  # the moved one would pass for the newest
            raise Conflict(newer)
        # A copy is newer than the volume, whatever the clocks say: a state of before must not pass over it.
        ordered_at_ms = max(now_ms, latest_ms(view, namespace, known.record.name, known, 0) + 1)
        move = _build(known.record, node.info, order_id, ordered_at_ms, sizes)
        moved.append(Known(replace(known.record, move=move), known.mod_revision))
    if fault := find_fault(view, moved, arrived=False) or _find_obstacle(view, namespace, volumes, node_id):
        raise Conflict(f"volume {name} cannot be moved to node {node_id}: {fault}")
    if len(node.info.volumes) + len(volumes) > NODE_VOLUMES_MAX:
        raise Conflict(
            f"node {node_id} holds {len(node.info.volumes)} persistent volumes; the limit is {NODE_VOLUMES_MAX}"
        )
    change = Change(
        puts=tuple(PutRecord(keys.volume(namespace, known.record.name), known.record) for known in moved),
        preconditions=tuple(Precondition(keys.volume(namespace, one.record.name), one.mod_revision) for one in moved),
        reason=f"move {', '.join(names)} from {volumes[0].record.node_id} to {node_id}",
    )
    return MoveOrder(change, names)


def cancel_move(view: View, namespace: str, name: str) -> Change | None:
    """Return the change that leaves a volume where it is; None if nobody moves it. Raises NotFound."""
    known = find_volume(view, namespace, name)
    if known is None:
        raise NotFound(f"there is no volume {name}", hint="see cloudless volume list")
    move = find_move(known.record)
    return end_order(view, find_orders(view)[move.order]) if move is not None else None


def _build(record: VolumeRecord, target: NodeInfo, order_id: str, now_ms: int, sizes: Mapping[str, int]) -> VolumeMove:
    seed = f"{record.namespace}\0{record.name}\0{record.id}\0{order_id}\0{now_ms}".encode()
    return VolumeMove(
        order=order_id,
        node_id=target.id,
        agent_id=target.agent_id,
        id=hashlib.blake2b(seed, digest_size=10).hexdigest(),
        size_bytes=sizes.get(record.name, 0),
        ordered_at_ms=now_ms,
    )


def _find_obstacle(view: View, namespace: str, volumes: Sequence[Known], node_id: str) -> str:
    """Return what keeps the tasks that have the volumes from running on the node, "" if nothing does."""
    info = view.nodes[node_id].info
    assert info is not None, "only a node that has told what it is gets a volume"
    parsed = (parse_name(known.record.name) for known in volumes)
    if FIELDS_OF_0_4 not in info.capabilities and any(name and name.volume == IMAGE_VOLUME for name in parsed):
        return "its agent is older than 0.4 and cannot use an image volume"
    binding = Binding(namespace, place=Place(volumes[0].record.name, node_id, info.agent_id))
    capacity = FreeCapacity(view)
    users = _find_users(view, namespace, [known.record.name for known in volumes])
    for record, slots in users:
        for task_id in view.tasks_of(namespace, record.name):
            if view.tasks[task_id].desired.slot in slots:
                capacity.leave(view.tasks[task_id])
    for record, slots in users:
        template = Template(record.task_generation, build_task_spec(record.spec))
        for slot in slots:
            request = build_placement_request(record, template, f"{record.name}-{slot}", binding=binding)
            outcome = place_on(request, node_id, capacity)
            if isinstance(outcome, Unplaced):
                whose = f" of {record.name}" if len(users) > 1 else ""
                return f"for the task of slot {slot}{whose} {outcome.diagnosis.text}"
    return ""


def _find_users(view: View, namespace: str, names: Sequence[str]) -> list[tuple[WorkloadRecord, Sequence[int]]]:
    """Return the workloads whose tasks need the volumes, each with the slots of those."""
    if claims := [name for name in names if is_claim(name)]:
        return [(record, range(record.spec.replicas)) for record in find_group(view, namespace, claims).workloads]
    parsed = [one for name in names if (one := parse_name(name)) is not None]
    workload = view.workloads.get((namespace, parsed[0].workload))
    if workload is None or workload.record.deleted_at_ms:
        return []
    slots = {one.slot for one in parsed}
    return [(workload.record, [slot for slot in range(workload.record.spec.replicas) if slots & {slot, None}])]
