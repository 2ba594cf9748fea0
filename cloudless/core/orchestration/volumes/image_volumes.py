"""Record the volumes that agents create for the `VOLUME` paths of images, and place tasks on the nodes that store them.
These volumes are called image volumes.

::

    the node of the image volume                          disposable volume            any other volume
    ────────────────────────────────────────────────────  ───────────────────────────  ───────────────────
    is available, cordoned or full                        the task runs there          the task runs there
    was shut down or rebooted recently                    the task waits               the task waits
    is unreachable for less than `lostAfter`              the task waits               the task waits
    is lost, removed or drained, or has a new disk        the task starts elsewhere    the task waits
    has a runtime failure or is under disk pressure       the task waits               the task waits
    is excluded by the placement or by another volume     the task starts elsewhere    the task waits

A volume is disposable if it has no files, or if its workload sets `lostAfter`. That field also has other purposes, so
it never applies to a database or a protected volume. A task that starts elsewhere gets an empty volume. The previous
directory is not deleted and is listed as a copy.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cloudless.core import feature_gates, keys
from cloudless.core.model import ExecutorKind, HeldVolume, VolumeRecord, WorkloadMode, WorkloadRecord
from cloudless.core.orchestration.condition_evictions import has_unmanaged_data
from cloudless.core.orchestration.node_downtime import node_downtime_s, return_grace_s
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.orchestration.task_inventory import Occupant, tasks_of
from cloudless.core.orchestration.task_transactions import Template
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.scheduling import find_eviction_reason, find_static_obstacle
from cloudless.core.state.cluster_view import Node, Task, View, feature_level_of
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount, is_mounted
from cloudless.core.versions import has_reached
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.database_versions import find_converted_volume, to_database_image
from cloudless.core.volumes.image_volumes import (
    IMAGE_MOUNT,
    build_image_volume_name,
    find_image_volume_id,
    is_replicated_service,
    keeps_image_volumes,
)
from cloudless.core.volumes.names import IMAGE_VOLUME, build_volume_name, parse_name
from cloudless.core.volumes.recovery_state import is_lost_node
from cloudless.core.volumes.restore_state import describe_restore_action, has_unfinished_restore, is_switching
from cloudless.core.volumes.standby_state import describe_switch_stop
from cloudless.core.volumes.task_binding import Binding, VolumeLocation, find_binding
from cloudless.core.volumes.volume_lookup import (
    find_blocking_move,
    find_copies,
    find_move,
    find_volume,
    list_stale_nodes,
    monotonic_timestamp_ms,
)
from cloudless.core.waits import NO_WAIT, Wait, WaitReason

_EXCLUSIONS = frozenset({"region", "zone", "node-selector", "node-affinity"})
"""The obstacles that come from the workload's placement rules.

For any other obstacle, such as a full disk, the task waits for the node.
"""


def plan_image_volume_records(view: View, record: WorkloadRecord, now_ms: int) -> tuple[Change, ...]:
    """Plan the store updates that record the volumes that agents have created for an image's `VOLUME` paths (image
    volumes). The updates also record the files and databases that agents have detected in image volumes.
    """
    if not _is_enabled(view, record):
        return ()
    newest = _list_newest_tasks(view, record)
    changes = (_record_volume(view, newest[slot], now_ms) or _record_contents(view, record, slot) for slot in newest)
    return tuple(change for change in changes if change is not None)


def find_slot_binding(
    view: View, record: WorkloadRecord, template: Template, slot: int, unreachable_s: Mapping[str, float]
) -> Binding:
    """Return the constraints that volumes place on where and when a replica slot's next task may start. This includes
    the volume for the image's `VOLUME` paths.
    """
    namespace, volumes = record.namespace, template.spec.volumes
    declared = find_binding(view, namespace, record.name, volumes, slot)
    if to_database_image(template.spec) != to_database_image(record.spec) and find_converted_volume(
        view, record, template.spec
    ):
        wait = WaitReason.REMAINING_WORK.describe("the previous image cannot read the volume's converted data")
        return replace(declared, wait_reason=wait)
    if declared.new_volumes and declared.place is None:
        declared = _bind_to_ephemeral_data(view, record, template, slot, declared)
    if not _is_enabled(view, record):
        return declared
    name = build_image_volume_name(record.name, slot)
    stored = find_volume(view, namespace, name)
    if stored is not None:
        starts_empty = _starts_with_empty_volume(view, record, template, slot, stored.record, declared, unreachable_s)
    elif keys.volume(namespace, name) in view.quarantined:
        starts_empty = False
    elif copies := find_copies(view, namespace, name):
        starts_empty = all(_is_disposable(record, copy.held) for copy in copies)
    elif record.spec.mode is WorkloadMode.PER_NODE:  # The task cannot use the volume of another node.
        return declared
    else:
        return replace(declared, wait_reason=declared.wait_reason or _explain_restore_wait(view, record, slot, name))
    if not starts_empty:
        return find_binding(view, namespace, record.name, (*volumes, IMAGE_MOUNT), slot)
    entry = (IMAGE_VOLUME, name, stored)
    return replace(
        declared, namespace=namespace, volumes=(*declared.volumes, entry), new_volumes=(*declared.new_volumes, name)
    )


def has_database(view: View, namespace: str, workload: str, slot: int) -> bool:
    """Return whether a replica stores a database in the volume for its image's `VOLUME` paths."""
    stored = find_volume(view, namespace, build_image_volume_name(workload, slot))
    return stored is not None and bool(stored.record.node_id and _with_reported_contents(view, stored.record).database)


def has_lasting_data(view: View, record: WorkloadRecord, slot: int) -> bool:
    """Return whether a replica's image volume has data that the replica must never start without."""
    stored = find_volume(view, record.namespace, build_image_volume_name(record.name, slot))
    if stored is None or not stored.record.node_id:
        return False
    return not _is_disposable(record, _with_reported_contents(view, stored.record))


def needs_single_writer(view: View, record: WorkloadRecord, slot: int) -> bool:
    """Return whether a task must stop before its replacement uses their image volume.

    A Compose service starts its new task first only on request. A manifest does so by default, and therefore needs
    `rollout.overlapVolumes`, as for a persistent volume.
    """
    if is_replicated_service(record) or record.spec.rollout.overlap_volumes:
        return has_database(view, record.namespace, record.name, slot)
    return has_lasting_data(view, record, slot)


def map_image_volume_nodes(view: View, record: WorkloadRecord) -> dict[int, str]:
    """Return the node that stores the image volume of each of a workload's slots."""
    volumes = (stored.record for stored in list_stored_volumes(view, record.namespace) if stored.record.node_id)
    return {
        name.slot: volume.node_id
        for volume in (volumes if _is_enabled(view, record) else ())
        if (name := parse_name(volume.name)) is not None and name.slot is not None
        if (name.workload, name.volume) == (record.name, IMAGE_VOLUME)
    }


def find_lost_image_volume(view: View, occupant: Occupant) -> str:
    """Return the reason to stop a task if the volume for its image's `VOLUME` paths was deleted, moved or replaced.

    Return "" if the task may keep running.
    """
    task = occupant.task.desired
    volume_id = find_image_volume_id(task)
    name = build_image_volume_name(task.workload, task.slot)
    if not volume_id or keys.volume(task.namespace, name) in view.quarantined:
        return ""
    stored = find_volume(view, task.namespace, name)
    if stored is None:
        return f"its volume {name} was deleted"
    record = stored.record
    if (record.id, record.node_id) == (volume_id, task.node_id):
        if switch := describe_switch_stop(record):
            return f"the container's {switch}"
        if is_switching(record):
            return f"the container's volume {name} is being {describe_restore_action(record)}"
        move = find_blocking_move(record)
        return f"the container's volume {name} is being moved to node {move.node_id}" if move is not None else ""
    if record.replaced_id == volume_id and not occupant.staying and occupant.absent_s is None:
        return ""  # The task keeps serving until its replacement on the other node is available.
    return f"its volume {name} was replaced"


def find_previous_node(view: View, record: WorkloadRecord, template: Template, slot: int, binding: Binding) -> str:
    """Return the node on which a replica last ran, if Docker may still store the replica's data there. Otherwise,
    return "".

    This data is not in a recorded volume, so the node is only a preference.
    """
    if binding.place is not None or not _is_enabled(view, record):
        return ""
    previous = _list_newest_tasks(view, record).get(slot)
    return (
        previous.desired.node_id
        if previous is not None and _may_need_previous_data(view, record, template, previous)
        else ""
    )


def may_inherit_data(view: View, record: WorkloadRecord, template: Template, slot: int) -> bool:
    """Return whether a replica's next task should run on its previous node even if that node is under memory pressure.

    This is false for a task that was evicted, whose replacement would otherwise return to the same node.
    """
    previous = _list_newest_tasks(view, record).get(slot)
    return previous is not None and (
        previous.desired.task_generation != template.generation or has_unmanaged_data(previous)
    )


def _bind_to_ephemeral_data(
    view: View, record: WorkloadRecord, template: Template, slot: int, binding: Binding
) -> Binding:
    """Place a new persistent volume on the node where the replica last ran, so that the old container's data is
    preserved. This applies only if Docker stores data on that node for a path that the volume covers.
    """
    previous = _list_newest_tasks(view, record).get(slot) if template.spec.executor is ExecutorKind.DOCKER else None
    if previous is None or previous.observed is None:
        return binding
    covers = (find_enclosing_mount(template.spec, path) for path in previous.observed.ephemeral_paths)
    names = [
        build_volume_name(record.name, cover.volume, slot) for cover in covers if cover and cover.volume.persistent
    ]
    node = view.nodes.get(previous.desired.node_id)
    if not names or node is None or node.info is None or not node.reachable:
        return binding
    if not previous.active and _excludes(node, record, template):  # a running task stays, and the update waits
        return binding
    return replace(binding, place=VolumeLocation(names[0], node.id, node.info.agent_id), group=None)


def _explain_restore_wait(view: View, record: WorkloadRecord, slot: int, name: str) -> Wait:
    """Return the reason why a replica cannot start yet after the cluster was restored from a backup. Return "" if the
    slot can start. Only slots that have never run a task must wait.

    A node that has not reported yet may still have an image volume for the slot.
    """
    if not (unreported := list_stale_nodes(view)):
        return NO_WAIT
    previous = _list_newest_tasks(view, record).get(slot)
    if previous is not None and previous.observed is not None and previous.observed.started_at_ms:
        return NO_WAIT
    return WaitReason.NODE_UNAVAILABLE.describe(
        f"waiting for node {', '.join(unreported[:5])} to report its volumes after the cluster restore: volume "
        f"{name} may be stored there. If the node is permanently lost, run `cloudless node remove`"
    )


def _may_need_previous_data(view: View, record: WorkloadRecord, template: Template, previous: Task) -> bool:
    """Return whether a new task may need data from the task that it replaces. The data is in the
    old container or its volumes.
    """
    if not is_replicated_service(record):  # Only a volume that the agent has not reported yet can have its data.
        paths = previous.observed.declared_paths if previous.observed is not None else ()
        return any(not is_mounted(previous.desired.spec, path) for path in paths)
    if template.generation == record.resumed_generation:
        return True
    if previous.wanted and previous.ended:  # The task has failed, possibly because of its node.
        return False
    # With one replica, the preference does not affect spreading. It also protects a volume that the agent has not
    # reported yet.
    return record.spec.replicas == 1 or template.generation == previous.desired.task_generation


def may_have_image_volumes(view: View, record: WorkloadRecord) -> bool:
    """Return whether a task may store data in the `VOLUME` paths of its image. Moving the task would leave that data
    behind.
    """
    if not _is_enabled(view, record):
        return False
    tasks = tasks_of(view, record.namespace, record.name)
    return any(find_image_volume_id(task.desired) for task in tasks)


def _is_enabled(view: View, record: WorkloadRecord) -> bool:
    return keeps_image_volumes(record, feature_level_of(view))


def _list_newest_tasks(view: View, record: WorkloadRecord) -> dict[int, Task]:
    """Return the newest task of each slot, preferring active tasks to stopped tasks."""
    tasks = sorted(
        tasks_of(view, record.namespace, record.name), key=lambda task: (task.active, task.desired_create_revision)
    )
    return {task.desired.slot: task for task in tasks if task.desired.workload_uid == record.uid}


def _starts_with_empty_volume(
    view: View,
    record: WorkloadRecord,
    template: Template,
    slot: int,
    volume: VolumeRecord,
    declared: Binding,
    unreachable_s: Mapping[str, float],
) -> bool:
    """Return whether a replica's next task must start with a new, empty volume for its image's `VOLUME` paths. This
    happens if the task cannot run on the node that stores the existing volume.
    """
    if not volume.node_id or find_move(volume) is not None or has_lasting_data(view, record, slot):
        return False
    if volume.protection is not None or has_unfinished_restore(volume) or is_lost_node(volume.node_id):
        return False
    if declared.place is not None:
        return (declared.place.node_id, declared.place.agent_id) != (volume.node_id, volume.agent_id)
    absent_s = node_downtime_s(view, volume.node_id, unreachable_s)
    node = view.nodes.get(volume.node_id)
    if absent_s is not None or node is None or node.info is None:
        return absent_s is not None and absent_s >= max(record.spec.lost_after_s, return_grace_s(node))
    return node.info.agent_id != volume.agent_id or _excludes(node, record, template)


def _excludes(node: Node, record: WorkloadRecord, template: Template) -> bool:
    """Return whether placement rules, a taint or a drain exclude the workload from a node."""
    obstacle = find_static_obstacle(build_placement_request(record, template, ""), node)
    return (obstacle is not None and obstacle.code in _EXCLUSIONS) or bool(
        find_eviction_reason(node, record.spec.placement)
    )


def _is_disposable(record: WorkloadRecord, volume: VolumeRecord | HeldVolume) -> bool:
    return not volume.database and (not volume.has_data or record.spec.lost_after_s > 0)


def _with_reported_contents(view: View, volume: VolumeRecord) -> VolumeRecord:
    """Return a volume's record with the contents that its agent reports, if the agent lists the volume.

    `has_data` is never reset, because an agent that has restarted reports a volume before it has scanned it.
    """
    node = view.nodes.get(volume.node_id)
    reported = node.info.volumes if node is not None and node.info is not None else ()
    held = next((entry for entry in reported if entry.id == volume.id), None)
    if held is None:
        return volume
    return replace(volume, database=held.database, has_data=volume.has_data or held.has_data)


def _record_volume(view: View, task: Task, now_ms: int) -> Change | None:
    """Return the change that records a task's new image volume, or None if there is no volume to record."""
    desired = task.desired
    namespace, name = desired.namespace, build_image_volume_name(desired.workload, desired.slot)
    key = keys.volume(namespace, name)
    if IMAGE_VOLUME in desired.volume_ids or key in view.quarantined:
        return None
    copies = [copy for copy in find_copies(view, namespace, name) if copy.node_id == desired.node_id]
    if not copies:
        return None
    copy = max(copies, key=lambda copy: (copy.held.created_at_ms, copy.held.id))  # the agent makes the same choice
    stored = find_volume(view, namespace, name)
    if stored is not None and has_unfinished_restore(stored.record):
        return None
    recorded = replace(
        stored.record if stored is not None else VolumeRecord(namespace=namespace, name=name),
        id=copy.held.id,
        node_id=copy.node_id,
        agent_id=copy.agent_id,
        database=copy.held.database,
        has_data=copy.held.has_data and has_reached(feature_level_of(view), feature_gates.SAFE_DEFAULTS),
        created_at_ms=monotonic_timestamp_ms(view, namespace, name, stored, now_ms),
        released_at_ms=0,
        chosen_at_ms=0,
        move=None,
    )
    bound = replace(desired, volume_ids={**desired.volume_ids, IMAGE_VOLUME: recorded.id}, agent_id=copy.agent_id)
    node = view.nodes[copy.node_id]
    return Change(
        puts=(PutRecord(key, recorded), PutRecord(keys.task_desired(task.id), bound)),
        preconditions=(
            Precondition(key, stored.mod_revision if stored is not None else 0),
            Precondition(keys.task_desired(task.id), task.desired_revision),
            Precondition(keys.node_info(node.id), node.info_revision),
            Precondition(keys.node_spec(node.id), node.spec_revision),  # the directory must not be deleted meanwhile
        ),
        reason=f"record volume {name} on {copy.node_id}",
    )


def _record_contents(view: View, record: WorkloadRecord, slot: int) -> Change | None:
    """Store the detected contents in the volume record, which remains available after the node is removed."""
    stored = find_volume(view, record.namespace, build_image_volume_name(record.name, slot))
    if stored is None:
        return None
    updated = _with_reported_contents(view, stored.record)
    if not has_reached(feature_level_of(view), feature_gates.SAFE_DEFAULTS):
        updated = replace(updated, has_data=stored.record.has_data)
    if updated == stored.record:
        return None
    key = keys.volume(record.namespace, updated.name)
    return Change(
        puts=(PutRecord(key, updated),),
        preconditions=(Precondition(key, stored.mod_revision),),
        reason=f"volume {updated.name} contains {updated.database or 'no database'}",
    )
