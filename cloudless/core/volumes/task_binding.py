"""Bind a new task to the persistent volumes of its replica.

The binding determines where the task may run and which volume records are written with the task.

::

    volume record             copies with the same name      next task
    ────────────────────────  ─────────────────────────────  ──────────────────────────────────────────────────────
    has a node                none newer than the record     runs only on that node
    has a node                a newer copy exists            waits for a user to choose; the record is from a backup
    released by a user        none newer than the release,   runs on any node and recreates the volume
                              and all nodes have reported
    missing                   none, and all nodes have       runs on any node and creates the volume
                              reported
    missing                   one or more                    waits until a user adopts a copy or releases the volume
    deleted by a user         only those from before then    as if there were no copies (`deletions`)
    released or missing       a node has not reported since  waits, because that node may have a copy
                              the state was restored
    moving to another node    any                            waits until the move completes or is aborted (`moves`)
    was moving when the       the target has not reported    waits, because the move may have completed
    state was backed up
    being restored            any                            waits if the volume is switching or its data is unavailable
    switching (`standbys`)    any                            waits while the tasks are stopped for the switch
    missing, for a claim      none                           runs on the node of its claim group, if any (`claims`)

The record is written in the transaction that creates the first task, on the condition that the record has not changed
since it was read. A name therefore has only one record even if the leader fails, and a record is never created without
a task. Each later task with exclusive access rewrites the record unchanged, which forces a concurrent user request to
be validated again.

Tasks of several workloads may be planned concurrently. A task that creates a claim has preconditions on the other
claims. Only the first such task is written, and the other tasks are then placed on the same node.

Deciding whether a copy is newer than a record does not rely on clocks alone: a record's timestamp is never earlier than
any timestamp that was known for the volume when the record was written.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import TaskDesired, Volume, VolumeProtection, VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Node, Task, View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.quantities import format_size
from cloudless.core.volumes.claims import (
    ClaimGroup,
    find_group,
    find_leftover_task,
    list_claimants,
    list_claimed_nodes,
    list_claims,
    list_placed_volumes,
)
from cloudless.core.volumes.inherited_protection import find_initial_protection
from cloudless.core.volumes.names import IMAGE_VOLUME, build_volume_name, is_claim
from cloudless.core.volumes.protection_declarations import apply_declarations
from cloudless.core.volumes.restore_state import (
    describe_restore_action,
    describe_restore_wait,
    find_restore,
    is_switching,
)
from cloudless.core.volumes.standby_state import combine_protections, describe_switch_stop, find_standby, find_switch
from cloudless.core.volumes.task_fences import build_fence
from cloudless.core.volumes.volume_lookup import (
    StoredVolume,
    find_blocking_move,
    find_copies,
    find_move,
    find_undismissed_copies,
    find_volume,
    list_stale_nodes,
    monotonic_timestamp_ms,
)
from cloudless.core.waits import NO_WAIT, Wait, WaitReason

GUARDS_MAX = 100
"""The maximum number of preconditions on other volumes when creating a claim. Transactions have a size limit."""


@dataclass(frozen=True, slots=True)
class VolumeLocation:
    """The node and agent whose disk stores a volume."""

    volume: str
    node_id: str
    agent_id: str


@dataclass(frozen=True, slots=True)
class Binding:
    """The constraints that persistent volumes put on a slot's next task.

    - `place`: where the task must run, or None if it may run on any node.
    - `new_volumes`: the names of the volumes that are created with the task.
    - `wait_reason`: why the task cannot start yet, or "" if it can start.
    - `group`: the workloads that the node must suit, if this task is the first in its claim group to be placed.
    - `guards`: preconditions on other volumes that must not change.
    - `conflict`: a reason to wait that only a user can resolve, such as a leftover copy, or "" if there is none.
    """

    namespace: str = ""
    volumes: tuple[tuple[str, str, StoredVolume | None], ...] = ()
    place: VolumeLocation | None = None
    new_volumes: tuple[str, ...] = ()
    wait_reason: Wait = NO_WAIT
    group: ClaimGroup | None = None
    guards: tuple[Precondition, ...] = ()
    conflict: str = ""


UNBOUND = Binding()


def find_binding(view: View, namespace: str, workload: str, volumes: Sequence[Volume], slot: int) -> Binding:
    """Determine which persistent volumes a replica's next task will use."""
    persistent = [volume for volume in volumes if volume.persistent]
    if not persistent:
        return UNBOUND
    names = {volume.name: build_volume_name(workload, volume, slot) for volume in persistent}
    lookups = tuple((volume, name, find_volume(view, namespace, name)) for volume, name in names.items())
    places = [
        VolumeLocation(name, stored.record.node_id, stored.record.agent_id)
        for _, name, stored in lookups
        if stored is not None and stored.record.node_id
    ]
    new_volumes = tuple(
        dict.fromkeys(name for _, name, stored in lookups if stored is None or not stored.record.node_id)
    )
    wait_reason = conflict = _check_quarantined(view, namespace, names.values()) or _check_same_node(namespace, places)
    if restore_wait := describe_restore_wait(view, namespace, names.values()):
        return Binding(namespace, lookups, places[0] if places else None, new_volumes, restore_wait)
    for _, name, stored in lookups:
        wait_reason = wait_reason or (_describe_move(stored.record) if stored is not None else NO_WAIT)
        wait_reason = wait_reason or (_describe_standby_wait(view, stored.record) if stored is not None else NO_WAIT)
        conflict = conflict or (
            _check_unrecorded_copies(view, namespace, name)
            if stored is None
            else describe_newer_copy(view, stored.record)
        )
        wait_reason = wait_reason or conflict
        wait_reason = wait_reason or (
            _check_stale_nodes(view, name) if name in new_volumes else _check_stale_move_target(view, stored)
        )
    if conflict and any(stored is not None and find_move(stored.record) for _, _, stored in lookups):
        conflict, wait_reason = NO_WAIT, WaitReason.VOLUME_BUSY.describe(wait_reason)  # The move may resolve it.
    binding = Binding(namespace, lookups, places[0] if places else None, new_volumes, wait_reason, conflict=conflict)
    return (
        _join_group(view, binding, list_claims(persistent))
        if any(map(is_claim, new_volumes)) and not places
        else binding
    )


def _join_group(view: View, binding: Binding, claims: Sequence[str]) -> Binding:
    """Choose the node for a task's new volumes, so that they are on the same node as the existing volumes of their
    claim group.

    The group includes the volumes of other workloads that mount the same claims.
    """
    namespace = binding.namespace
    group = find_group(view, namespace, claims)
    if restore_wait := describe_restore_wait(view, namespace, group.claims):
        return replace(binding, wait_reason=restore_wait)
    if placed := list_placed_volumes(view, namespace, group):
        record = placed[0].record
        place, guards = (
            VolumeLocation(record.name, record.node_id, record.agent_id),
            _build_preconditions(view, namespace, [record.name]),
        )
        return replace(binding, place=place, guards=guards, wait_reason=binding.wait_reason or _describe_move(record))
    related_claims = list(group.claims)
    if not list_claimed_nodes(view, namespace):
        related_claims += list_claims(
            volume for record in list_claimants(view, namespace) for volume in record.spec.volumes
        )
    others = [name for name in dict.fromkeys(related_claims) if name not in claims]
    return replace(binding, group=group, guards=_build_preconditions(view, namespace, others[:GUARDS_MAX]))


def _build_preconditions(view: View, namespace: str, names: Iterable[str]) -> tuple[Precondition, ...]:
    lookups = ((keys.volume(namespace, name), find_volume(view, namespace, name)) for name in names)
    return tuple(
        Precondition(key, stored.mod_revision if stored else 0)
        for key, stored in lookups
        if key not in view.quarantined
    )


def describe_blocking_task(view: View, binding: Binding) -> Wait:
    """Return a status message if a task must wait because a deleted workload's task is still using the same volume
    claim.

    The deleted workload's task must exit before a new task may write to the same claims.

    Return "" if no such task exists.
    """
    ids = [stored.record.id for _, name, stored in binding.volumes if stored is not None and is_claim(name)]
    task = find_leftover_task(view, binding.place.node_id, ids) if ids and binding.place is not None else None
    if task is None:
        return NO_WAIT
    return WaitReason.VOLUME_BUSY.describe(
        f"container {task.id} of a deleted service still uses the volume and must exit first"
    )


def bind(view: View, start: Change, binding: Binding, folder_times_ms: Mapping[str, int]) -> Change:
    """Extend the etcd transaction that creates a task, so that the transaction also writes the records of the task's
    volumes. Preconditions guard those records against concurrent changes.
    """
    if not binding.volumes:
        return start
    task = next(put.record for put in start.puts if isinstance(put.record, TaskDesired))
    node = view.nodes[task.node_id]
    assert node.info is not None, "cannot assign the task: the node's agent has not reported its node information"
    exclusive = {volume.name for volume in task.spec.volumes if not volume.shared and not volume.claim} | {IMAGE_VOLUME}
    ids: dict[str, str] = {}
    mounted: list[VolumeRecord] = []
    puts: list[PutRecord] = []
    preconditions = list(binding.guards)
    for volume, name, stored in binding.volumes:
        key = keys.volume(binding.namespace, name)
        preconditions.append(Precondition(key, stored.mod_revision if stored is not None else 0))
        if name not in binding.new_volumes:
            assert stored is not None
            ids[volume] = stored.record.id
            mounted.append(stored.record)
            if volume in exclusive:
                puts.append(PutRecord(key, stored.record))
            continue
        ids[volume] = _new_id(task, name)
        previous = stored.record if stored is not None else VolumeRecord(namespace=binding.namespace, name=name)
        created = replace(
            previous,
            id=ids[volume],
            node_id=task.node_id,
            agent_id=node.info.agent_id,
            created_at_ms=monotonic_timestamp_ms(view, binding.namespace, name, stored, task.created_at_ms),
            released_at_ms=0,
            chosen_at_ms=0,
            move=None,
            restore=None,
            switch=None,
            protection=_find_protection(view, binding, node),
            database="",
            has_data=False,
            replaced_id=previous.id if previous.node_id else "",
        )
        puts.append(PutRecord(key, created))
        mounted.append(created)
    if binding.new_volumes:  # The node's agent, and therefore its disk, must not change before the commit.
        preconditions.append(Precondition(keys.node_info(task.node_id), node.info_revision))
    bound = replace(
        task,
        volume_ids=ids,
        agent_id=node.info.agent_id,
        folder_times_ms=folder_times_ms,
        protected_volume_ids=tuple(dict.fromkeys(record.id for record in mounted if record.protection)),
        fence=build_fence(mounted),
    )
    puts = list({put.key: put for put in puts}.values())  # A claim may be mounted twice.
    tasks = tuple(put._replace(record=bound) if put.record is task else put for put in start.puts)
    return replace(start, puts=(*tasks, *puts), preconditions=(*start.preconditions, *dict.fromkeys(preconditions)))


def _find_protection(view: View, binding: Binding, node: Node) -> VolumeProtection | None:
    """Return the protection that a new volume gets from manifests, the other volumes of its group, or its project."""
    anchor = find_volume(view, binding.namespace, binding.place.volume) if binding.place is not None else None
    related = (anchor, *(stored for _, _, stored in binding.volumes))
    inherited = combine_protections(stored.record.protection for stored in related if stored is not None)
    names = [*(name for _, name, _ in binding.volumes), *(binding.group.claims if binding.group else ())]
    settings = apply_declarations(view, binding.namespace, names, inherited)
    if settings is None and binding.place is None:  # The existing volumes of a group need a backup first.
        return find_initial_protection(view, binding.namespace, names, node)
    return settings


def find_stop_reason(view: View, task: Task) -> str:
    """Return a message that explains why a task must stop because of one of its volumes, or "" if the task can keep
    running.

    A task must stop if its volume was deleted, was released, is being moved or is switching to restored data.
    """
    desired = task.desired
    for volume in desired.spec.volumes if desired.volume_ids else ():
        if volume.name in desired.volume_ids:
            name = build_volume_name(desired.workload, volume, desired.slot)
            stored = find_volume(view, desired.namespace, name)
            if stored is None:
                if keys.volume(desired.namespace, name) not in view.quarantined:
                    return f"the container's volume {name} was deleted"
            elif (stored.record.id, stored.record.node_id) != (desired.volume_ids[volume.name], desired.node_id):
                return f"volume {name} was released, so the container's data no longer belongs to the volume"
            elif (move := find_blocking_move(stored.record)) is not None:
                return f"the container's volume {name} is being moved to node {move.node_id}"
            elif is_switching(stored.record):
                return f"the container's volume {name} is being {describe_restore_action(stored.record)}"
            elif switch := describe_switch_stop(stored.record):
                return f"the container's {switch}"
            elif stored.record.protection is not None and (newer := describe_newer_copy(view, stored.record)):
                return newer  # The cluster state was restored from a backup that predates a failover or revert.
    return ""


def _describe_standby_wait(view: View, record: VolumeRecord) -> Wait:
    """Return why a task must wait for a switch, or for a standby that may have been promoted since a state backup."""
    standby = find_standby(view, record)
    if standby is None or standby.node_id not in list_stale_nodes(view):
        return WaitReason.VOLUME_BUSY.describe(describe_switch_stop(record))
    return WaitReason.NODE_UNAVAILABLE.describe(
        f"waiting for node {standby.node_id} to report its volumes: volume {record.name} may have failed over to it "
        "after the cluster state was backed up. If the node is permanently lost, run `cloudless node remove`"
    )


def _describe_move(record: VolumeRecord) -> Wait:
    """Describe the progress of a volume move, or return "" if no move prevents its tasks from running."""
    move = find_blocking_move(record)
    if move is None:
        return NO_WAIT
    copied, size = format_size(move.copied_bytes), format_size(move.size_bytes)
    return WaitReason.VOLUME_BUSY.describe(
        f"volume {record.name} is being moved to node {move.node_id} ({copied} of {size} copied); to keep it on its "
        f"current node, run `cloudless volume move {qualified(record.namespace, record.name)} --cancel`"
    )


def _check_quarantined(view: View, namespace: str, names: Iterable[str]) -> Wait:
    name = next((name for name in names if keys.volume(namespace, name) in view.quarantined), "")
    message = f"the record of volume {name} cannot be read; no container can start until the record is repaired"
    return WaitReason.RECORD_UNREADABLE.describe(message) if name else NO_WAIT


def _check_same_node(namespace: str, places: Sequence[VolumeLocation]) -> Wait:
    other = next((place for place in places if place.node_id != places[0].node_id), None)
    if other is None:
        return NO_WAIT
    first, full_name = places[0], qualified(namespace, other.volume)
    return WaitReason.VOLUME_CONFLICT.describe(
        f"volume {first.volume} is on node {first.node_id} and volume {other.volume} is on node {other.node_id}, but "
        f"the container needs both; run `cloudless volume move {full_name} --to {first.node_id}` to put them on the "
        "same node, or `cloudless volume release` to abandon one of them"
    )


def _check_unrecorded_copies(view: View, namespace: str, name: str) -> Wait:
    """Check whether a leftover copy of a volume prevents a task from starting. Return the reason, or "".

    A leftover copy belongs to a volume that has no record.
    """
    if copies := find_undismissed_copies(view, namespace, name):
        node_ids, full_name = ", ".join(dict.fromkeys(copy.node_id for copy in copies)), qualified(namespace, name)
        return WaitReason.VOLUME_CONFLICT.describe(
            f"node {node_ids} has a leftover copy of volume {full_name}; run `cloudless volume adopt {full_name}` to "
            f"reuse it, or `cloudless volume release {full_name}` to start with an empty volume and keep the copy"
        )
    return NO_WAIT


def _check_stale_nodes(view: View, name: str) -> Wait:
    """Return an error message if creating a volume must wait for nodes to report their volumes after a backup restore,
    or "" otherwise.

    A node that has not reported since the restore may already have the volume.
    """
    if stale_nodes := list_stale_nodes(view):
        return WaitReason.NODE_UNAVAILABLE.describe(
            f"cannot create volume {name}: waiting for node {', '.join(stale_nodes[:5])} to report its volumes after "
            "the cluster restore. If a node is permanently lost, run `cloudless node remove`"
        )
    return NO_WAIT


def _check_stale_move_target(view: View, stored: StoredVolume | None) -> Wait:
    """Check whether a task must wait after a backup restore, because its volume may have moved to a node that has not
    reported yet. Return the reason for the delay.

    The move may have completed after the backup was taken.

    Return "" if the volume was not being moved or the target node has reported since the restore.
    """
    move = stored.record.move if stored is not None else None
    if stored is None or move is None or move.node_id not in list_stale_nodes(view):
        return NO_WAIT
    if move.ordered_at_ms <= stored.record.created_at_ms:  # The move had already ended.
        return NO_WAIT
    return WaitReason.NODE_UNAVAILABLE.describe(
        f"waiting for node {move.node_id} to report its volumes: volume {stored.record.name} was being moved there "
        "when the backup was taken. If the node is permanently lost, run `cloudless node remove`"
    )


def describe_newer_copy(view: View, record: VolumeRecord) -> Wait:
    """Return an error message if a node stores a copy of the volume that is newer than the volume's record, or ""
    otherwise.

    A newer copy prevents tasks from using or recreating the volume.
    """
    copies = find_copies(view, record.namespace, record.name)
    since_ms = max(record.created_at_ms, record.released_at_ms)
    own_ids = (record.id, restore.id) if (restore := find_restore(record)) is not None else (record.id,)
    if (switch := find_switch(record)) is not None:
        copies = tuple(copy for copy in copies if copy.held.id != switch.id)
    newer = next((copy for copy in copies if copy.held.id not in own_ids and copy.held.created_at_ms > since_ms), None)
    if newer is None:
        return NO_WAIT
    full_name = qualified(record.namespace, record.name)
    original = f"the volume on node {record.node_id}" if record.node_id else "the released volume"
    alternative = (
        f"To discard the newer data, run `cloudless volume delete {full_name} --id {newer.held.id}`"
        if record.node_id
        else f"To start with an empty volume and keep the copy, run `cloudless volume release {full_name}`"
    )
    return WaitReason.VOLUME_CONFLICT.describe(
        f"a copy of volume {record.name} on node {newer.node_id} is newer than {original}. To use the copy, run "
        f"`cloudless volume adopt {full_name} --id {newer.held.id}`. {alternative}"
    )


def _new_id(task: TaskDesired, name: str) -> str:
    """Generate a unique volume ID.

    The ID is unique because leader terms never repeat and a task is never created twice within a term.
    """
    seed = f"{task.namespace}\0{name}\0{task.id}\0{task.term}\0{task.created_at_ms}".encode()
    return hashlib.blake2b(seed, digest_size=10).hexdigest()
