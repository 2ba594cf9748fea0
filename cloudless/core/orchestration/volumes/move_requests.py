"""Validate and record a user's request to move a volume to another node.

The request is validated before any task is stopped. `core.volumes.moves` then carries out the move.

All volumes that a task needs move together, because the task could not run otherwise. These are the volumes of its
slot, or all volumes of the workload if its tasks share a volume. A claim moves with its whole group (see
`core.volumes.claims`). The volumes of a placement group also move together.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import NodeInfo, VolumeMove, VolumeRecord
from cloudless.core.model.node_condition import POOL_FULL
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.orchestration.task_transactions import Template
from cloudless.core.orchestration.volumes.colocation import (
    find_dependent_workloads,
    partition_colocated_names,
    select_colocated_names,
)
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.scheduling import FreeCapacity, Unplaced, place_on
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.node_features import FEATURE_DESCRIPTIONS, PROTECT_VOLUMES
from cloudless.core.tasks.task_template import build_task_spec
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.downloads import find_volume_download_wait
from cloudless.core.volumes.moves import abort_move, find_active_moves, find_move_error
from cloudless.core.volumes.names import NODE_VOLUMES_MAX
from cloudless.core.volumes.network_drive_volumes import find_drive_volume
from cloudless.core.volumes.operations import VolumeRequest, require_allowed
from cloudless.core.volumes.restore_state import find_restore
from cloudless.core.volumes.task_binding import Binding, VolumeLocation, describe_newer_copy
from cloudless.core.volumes.volume_lookup import StoredVolume, find_move, find_volume, monotonic_timestamp_ms
from cloudless.errors import Conflict, NotFound


@dataclass(frozen=True, slots=True)
class VolumeMovePlan:
    """The change that starts a volume move, and the names of the affected volumes.

    `change` is None if the volumes are already on the target node or are being moved there.
    """

    change: Change | None
    volumes: tuple[str, ...]


def find_colocated_volumes(view: View, namespace: str, name: str) -> tuple[StoredVolume, ...]:
    """Return the volumes that must move together with the given volume. The result includes that volume and is sorted
    by name.

    Raises NotFound if the volume does not exist, and Conflict if it is released or on a network drive.
    """
    stored = find_volume(view, namespace, name)
    if stored is not None and find_restore(stored.record) is not None:
        require_allowed(stored.record, VolumeRequest.MOVE)
    if stored is None and (drive := find_drive_volume(view, namespace, name)) is not None:
        raise Conflict(
            f"volume {name} is on a network drive ({drive.location}), so its container can already run on any node"
        )
    if stored is None:
        raise NotFound(f"volume {name} does not exist", hint="run `cloudless volume list` to see all volumes")
    if not stored.record.node_id:
        raise Conflict(
            f"cannot move volume {name}: `cloudless volume release` detached it from its node, so it has no data"
        )
    same_node = [
        volume for volume in list_stored_volumes(view, namespace) if volume.record.node_id == stored.record.node_id
    ]
    candidates = [volume.record.name for volume in same_node]
    if stored.record.protection is None:
        names = select_colocated_names(view, namespace, name, candidates)
    else:  # All volumes that are replicated together must move together.
        names = next(group for group in partition_colocated_names(view, namespace, candidates) if name in group)
    return tuple(volume for volume in same_node if volume.record.name in names)


def plan_volume_move(
    view: View,
    namespace: str,
    name: str,
    node_id: str,
    order_id: str,
    now_ms: int,
    sizes: Mapping[str, int],
) -> VolumeMovePlan:
    """Plan the move of a volume and of all volumes that must stay on the same node.

    `sizes` maps volume names to sizes in bytes. Raises NotFound if the volume or node does not exist, and Conflict if
    the node could not run the tasks that use the volumes.
    """
    volumes = find_colocated_volumes(view, namespace, name)
    names = tuple(stored.record.name for stored in volumes)
    node = view.nodes.get(node_id)
    if node is None or node.info is None:
        raise NotFound(f"node {node_id} does not exist", hint="run `cloudless node list` to see all nodes")
    if volumes[0].record.node_id == node_id:
        return VolumeMovePlan(None, names)
    for stored in volumes:
        if (move := find_move(stored.record)) is not None and move.node_id == node_id:
            return VolumeMovePlan(None, names)
        require_allowed(stored.record, VolumeRequest.MOVE)
    moved, incremental = [], can_move_incrementally(view, volumes)
    awaits_downloads = bool(find_volume_download_wait(view, [stored.record for stored in volumes], node_id))
    for stored in volumes:
        if newer := describe_newer_copy(
            view, stored.record
        ):  # After the move, the stale copy would appear to be the newest.
            raise Conflict(newer)
        # The copy must be newer than the volume regardless of clock skew, so that a restored older state does not
        # ignore it.
        ordered_at_ms = max(now_ms, monotonic_timestamp_ms(view, namespace, stored.record.name, stored, 0) + 1)
        move = _build_move(stored.record, node.info, order_id, ordered_at_ms, sizes)
        move = replace(move, incremental=incremental, awaits_downloads=awaits_downloads)
        moved.append(StoredVolume(replace(stored.record, move=move), stored.mod_revision))
    if problem := find_move_error(view, moved, arrived=False) or find_move_obstacle(view, namespace, volumes, node_id):
        raise Conflict(f"volume {name} cannot be moved to node {node_id}: {problem}")
    if len(node.info.volumes) + len(volumes) > NODE_VOLUMES_MAX:
        raise Conflict(
            f"node {node_id} already has {len(node.info.volumes)} persistent volumes, so the move would exceed the "
            f"limit of {NODE_VOLUMES_MAX}"
        )
    change = Change(
        puts=tuple(PutRecord(keys.volume(namespace, stored.record.name), stored.record) for stored in moved),
        preconditions=tuple(
            Precondition(keys.volume(namespace, volume.record.name), volume.mod_revision) for volume in moved
        ),
        reason=f"move volume {', '.join(names)} from node {volumes[0].record.node_id} to node {node_id}",
    )
    return VolumeMovePlan(change, names)


def can_move_incrementally(view: View, volumes: Sequence[StoredVolume]) -> bool:
    """Return whether the volumes are protected and all of them are in their node's pool."""
    node = view.nodes.get(volumes[0].record.node_id)
    directories = node.info.volumes if node is not None and node.info is not None else ()
    pooled_ids = {directory.id for directory in directories if directory.pooled}
    return all(volume.record.protection and volume.record.id in pooled_ids for volume in volumes)


def cancel_move(view: View, namespace: str, name: str) -> Change | None:
    """Return the change that cancels a volume move, or None if the volume is not being moved.

    Raises NotFound if the volume does not exist.
    """
    stored = find_volume(view, namespace, name)
    if stored is None:
        raise NotFound(f"volume {name} does not exist", hint="run `cloudless volume list` to see all volumes")
    move, node = find_move(stored.record), view.nodes.get(stored.record.node_id)
    if move is not None and move.for_drain and node is not None and node.spec.draining:
        raise Conflict(
            f"the move of volume {name} cannot be canceled, because it is part of the drain of node {node.id}",
            hint=f"run `cloudless node uncordon {node.id}` to cancel the drain",
        )
    return abort_move(view, find_active_moves(view)[move.order]) if move is not None else None


def _build_move(
    record: VolumeRecord, target: NodeInfo, order_id: str, now_ms: int, sizes: Mapping[str, int]
) -> VolumeMove:
    seed = f"{record.namespace}\0{record.name}\0{record.id}\0{order_id}\0{now_ms}".encode()
    return VolumeMove(
        order=order_id,
        node_id=target.id,
        agent_id=target.agent_id,
        id=hashlib.blake2b(seed, digest_size=10).hexdigest(),
        size_bytes=sizes.get(record.name, 0),
        ordered_at_ms=now_ms,
    )


def find_move_obstacle(view: View, namespace: str, volumes: Sequence[StoredVolume], node_id: str) -> str:
    """Return the reason why volumes cannot move to a node, or "" if they can. A move is blocked if a task that uses the
    volumes cannot run on that node.
    """
    info = view.nodes[node_id].info
    assert info is not None, "cannot validate the volume move: the target node has not reported its capabilities"
    if any(stored.record.protection for stored in volumes) and (problem := _check_target_pool(view, info)):
        return problem
    binding = Binding(namespace, place=VolumeLocation(volumes[0].record.name, node_id, info.agent_id))
    capacity = FreeCapacity(view)
    dependents = find_dependent_workloads(view, namespace, [stored.record.name for stored in volumes])
    for record, slots in dependents:
        for task_id in view.tasks_of(namespace, record.name):
            if view.tasks[task_id].desired.slot in slots:
                capacity.mark_stopping(view.tasks[task_id])
    for record, slots in dependents:
        template = Template(record.task_generation, build_task_spec(record.spec))
        for slot in slots:
            request = build_placement_request(record, template, f"{record.name}-{slot}", binding=binding)
            outcome = place_on(request, node_id, capacity)
            if isinstance(outcome, Unplaced):
                workload_suffix = f" of service {record.name}" if len(dependents) > 1 else ""
                return f"cannot schedule replica {slot}{workload_suffix} on the target node: {outcome.diagnosis.text}"
    return ""


def _check_target_pool(view: View, info: NodeInfo) -> str:
    if PROTECT_VOLUMES not in info.capabilities:
        reason = info.unable.get(PROTECT_VOLUMES, "the agent has not reported this feature")
        return f"node {info.id} cannot {FEATURE_DESCRIPTIONS[PROTECT_VOLUMES]}: {reason}"
    if has_full_pool(view, info.id):
        return f"the volume pool on node {info.id} is full"
    return ""


def has_full_pool(view: View, node_id: str) -> bool:
    node = view.nodes.get(node_id)
    conditions = node.info.conditions if node is not None and node.info is not None else ()
    return any(condition.kind == POOL_FULL for condition in conditions)
