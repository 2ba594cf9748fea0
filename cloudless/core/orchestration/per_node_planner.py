"""Plan PER_NODE workloads, which run one task on every eligible node.

Each node has one slot. The action depends on the state of the node::

    eligible, without a task       start a task when there is capacity and the previous task has terminated
    eligible, with a task          do nothing; if there are several tasks, keep the best one
    cordoned or unreachable        keep existing tasks and start none; abandon a task that is outdated and lost, so
                                   that a rollout can finish (the node gets its new task when it reconnects)
    drained or no longer eligible  stop existing tasks; the same applies to an untolerated NO_EXECUTE taint
    removed                        stop and delete the task

An outdated task is stopped first, and its replacement starts after it has terminated. A node never runs two tasks of
the workload, so fixed ports and devices are free for the new task. The rollout settings limit how many of the reachable
nodes may be without an available task, but at least one is always allowed. Surge has no effect. A rollout holds back
these slots in the same way as the slots of a replicated workload.

Memory pressure is ignored, because the task cannot run on any other node.

A slot takes its number from the image volume on its node, or else from the newest task there, or else gets the lowest
free number. A node therefore finds its volume again even after the records of its tasks were deleted.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count

from cloudless.core.model import RolloutStrategy, WorkloadMode, WorkloadRecord
from cloudless.core.orchestration.node_downtime import REMOVED_S
from cloudless.core.orchestration.pressure_rules import describe_full_disk_of
from cloudless.core.orchestration.slot_reconciler import SlotReconciler
from cloudless.core.orchestration.slot_selection import choose_slots, task_rank
from cloudless.core.orchestration.start_first.home_page_check import list_awaited_pages, list_required_pages
from cloudless.core.orchestration.task_inventory import Occupant, Slot, TaskInventory
from cloudless.core.orchestration.task_start_requests import OutgoingTask, StartRequest, request_for_vacant_slot
from cloudless.core.orchestration.task_transactions import create_task, stop_task
from cloudless.core.orchestration.volumes.image_volumes import map_image_volume_nodes
from cloudless.core.orchestration.volumes.replica_hostnames import assign_hostname
from cloudless.core.scheduling import (
    NON_EVICTING_CODES,
    Placed,
    PlacementRequest,
    find_eviction_reason,
    find_static_obstacle,
    place_on,
)
from cloudless.core.scheduling.required_features import needed_devices, needed_features
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.volumes.task_binding import bind
from cloudless.core.waits import WaitReason


@dataclass(frozen=True, slots=True)
class NodeSlots:
    """The slots of a per-node workload, indexed by node ID.

    `wanted` lists the nodes that should run a task. `unfit` maps other nodes to the reason why they may not keep their
    tasks.
    """

    inventory: TaskInventory
    slots: dict[str, Slot]
    wanted: tuple[str, ...]
    unfit: dict[str, str]

    def wanted_slots(self) -> tuple[Slot, ...]:
        return tuple(self.slots[node_id] for node_id in self.wanted)


def assign_node_slots(view: View, record: WorkloadRecord, inventory: TaskInventory, now_ms: int) -> NodeSlots:
    """Group a workload's tasks by node and determine which nodes should run a task."""
    slots = _group_by_node(inventory)
    occupied = {node_id for node_id, slot in slots.items() if slot.occupants}
    wanted, unfit = _classify_nodes(view, record, occupied)
    for node_id in wanted:
        slots.setdefault(node_id, Slot(-1, inventory.generation))
    _assign_slot_numbers(slots, map_image_volume_nodes(view, record))
    for slot in slots.values():
        slot.evaluate_outcome(record.spec.restart_policy, now_ms)
    by_number = {slot.number: slot for slot in slots.values()}
    return NodeSlots(replace(inventory, slots=by_number), slots, wanted, unfit)


def count_desired_tasks(view: View, record: WorkloadRecord) -> int:
    """Return the desired number of tasks of a workload.

    This is the replica count or, for a per-node workload, the number of nodes that should start or keep a task.
    A workload with a schedule has no replicas.
    """
    if record.spec.mode is WorkloadMode.PER_NODE:
        tasks = (view.tasks[task_id] for task_id in view.tasks_of(record.namespace, record.name))
        active = {t.desired.node_id for t in tasks if t.active and t.desired.workload_uid == record.uid}
        return len(_classify_nodes(view, record, active)[0])
    return 0 if record.spec.schedule else record.spec.replicas


def count_surplus_tasks(view: View, record: WorkloadRecord, inventory: TaskInventory) -> int:
    """Count the tasks that are stopping, or that the leader will stop because the workload needs fewer tasks.

    A stopping task does not count if its node or its container runtime is unavailable, because it may never report.
    """
    stopping = sum(not occupant.unknown for occupant in inventory.stopping)
    stopping += sum(not occupant.unknown for occupant in inventory.runs if not record.spec.replicas)
    if record.spec.mode is WorkloadMode.PER_NODE:
        node_ids = [
            o.task.desired.node_id for slot in inventory.slots.values() for o in slot.occupants if not o.unknown
        ]
        unfit = _classify_nodes(view, record, set(node_ids))[1]
        return stopping + sum(node_id in unfit for node_id in node_ids)
    return stopping + sum(len(slot.occupants) for slot in choose_slots(inventory, count_desired_tasks(view, record))[1])


def _classify_nodes(view: View, record: WorkloadRecord, occupied: set[str]) -> tuple[tuple[str, ...], dict[str, str]]:
    request = PlacementRequest(
        namespace=record.namespace,
        workload=record.name,
        requests=record.spec.requests,
        executor=record.spec.executor,
        placement=record.spec.placement,
        needs=needed_features(record.spec),
        devices=needed_devices(record.spec),
        accepts_last_resort=True,
    )
    wanted: list[str] = []
    unfit: dict[str, str] = {}
    for node_id in sorted(view.nodes):
        node = view.nodes[node_id]
        if node.info is None:
            continue
        obstacle = find_static_obstacle(request, node)
        reason = find_eviction_reason(node, record.spec.placement)
        if reason:
            unfit[node_id] = reason
        elif obstacle is not None and obstacle.code not in NON_EVICTING_CODES:
            unfit[node_id] = f"node {node_id} {obstacle.singular}"
        elif obstacle is None or node_id in occupied:
            wanted.append(node_id)
    return tuple(wanted), unfit


def _group_by_node(inventory: TaskInventory) -> dict[str, Slot]:
    """Group the tasks into one slot per node. Each node that has or had a task gets a slot, which has no number yet."""
    slots: dict[str, Slot] = {}
    for slot in inventory.slots.values():
        for occupant in slot.occupants:
            node_slot = slots.setdefault(occupant.task.desired.node_id, Slot(-1, inventory.generation))
            node_slot.occupants.append(occupant)
        for task in slot.ended:
            slots.setdefault(task.desired.node_id, Slot(-1, inventory.generation)).ended.append(task)
    for node_slot in slots.values():
        node_slot.ended.sort(key=_creation_order)
    return dict(sorted(slots.items()))


def _assign_slot_numbers(slots: dict[str, Slot], volume_nodes: Mapping[int, str]) -> None:
    """Assign a slot number to each node of a PER_NODE workload. `volume_nodes` has the node of each image volume."""
    taken = set(volume_nodes)
    for node_id, slot in slots.items():
        newest = max((*(o.task for o in slot.occupants), *slot.ended), key=_creation_order, default=None)
        own = [number for number, volume_node in volume_nodes.items() if volume_node == node_id]
        if newest is not None and newest.desired.slot in own:
            slot.number = newest.desired.slot
        elif own:
            slot.number = min(own)
        elif newest is not None and newest.desired.slot not in taken:
            slot.number = newest.desired.slot
            taken.add(slot.number)
    free = (number for number in count() if number not in taken)
    for _, slot in sorted(slots.items()):
        if slot.number < 0:
            slot.number = next(free)


def _creation_order(task: Task) -> tuple[int, str]:
    return task.desired_create_revision, task.id


@dataclass(slots=True)
class PerNodeReconciler(SlotReconciler):
    """Builds the plan for a workload that runs one task on each node."""

    node_slots: NodeSlots = field(default_factory=lambda: NodeSlots(TaskInventory(0, {}, (), ()), {}, (), {}))

    def _plan_slots(self) -> None:
        for task in self.inventory.foreign:
            if task.active:
                self.capacity.mark_stopping(task)
                self.changes.append(
                    stop_task(task, self.stamp, "the task belongs to an earlier workload with the same name")
                )
        wanted = set(self.node_slots.wanted)
        for node_id, slot in self.node_slots.slots.items():
            if node_id not in wanted:
                self._evict_from_node(node_id, slot)
        kept = self.node_slots.wanted_slots()
        self._stop_tasks_with_lost_volumes(kept)
        self._wait_for_availability(kept)
        self._wait_for_conditions(kept)
        for slot in kept:
            self._keep_best(slot)
        if self.workload.record.spec.rollout.strategy is RolloutStrategy.RECREATE:
            replaceable = self._list_replaceable(kept)
            if self.blockers:
                return  # Replacing only some tasks would run two templates at the same time.
            if waiting := self._request_images(replaceable):
                if self._hold_running_generation(kept, waiting):
                    self._fill_empty(kept)
                return
            self._stop_all(replaceable, "outdated")
            if any(o.outdated and o.absent_s is None for o in (*self.inventory.stopping, *self._stopped.values())):
                self._wait(WaitReason.TASKS_STOPPING, "new tasks will start after all old tasks have terminated")
                return
        else:
            self._stop_outdated(kept)
        self._fill_empty(kept)

    def _evict_from_node(self, node_id: str, slot: Slot) -> None:
        for occupant in self._remaining_tasks(slot):
            reason = (
                f"node {node_id} was removed" if occupant.absent_s == REMOVED_S else self.node_slots.unfit.get(node_id)
            )
            if reason is None:
                self._wait(
                    WaitReason.RECORD_UNREADABLE,
                    f"task {occupant.task.id} is left unchanged because the record of node {node_id} cannot be read",
                )
            else:
                self._stop(occupant, reason)

    def _keep_best(self, slot: Slot) -> None:
        remaining = self._remaining_tasks(slot)
        if slot.outcome.done is not None:
            self._stop_all(remaining, f"task {slot.outcome.done.id} has finished")
            return
        remaining = sorted(remaining, key=lambda occupant: (occupant.outdated, task_rank(occupant)))
        self._stop_all(remaining[1:], "another task of the same workload is already on this node")

    def _stop_outdated(self, kept: Sequence[Slot]) -> None:
        wanted = sum(1 for slot in kept if not slot.unreachable)
        min_available = min(self.workload.record.spec.rollout.available_least(wanted), max(0, wanted - 1))
        lost = [o for slot in kept for o in self._remaining_tasks(slot) if o.outdated and o.lost]
        self._stop_all(lost, "the task is outdated and its node is unreachable")
        outdated = [o for o in self._list_replaceable(kept) if o.absent_s is None]
        idle = [o for o in outdated if self._is_idle(o)]
        self._stop_all(idle, "outdated and not running")
        self._stop_before_replacement(kept, [o for o in outdated if not self._is_idle(o)], min_available)

    def _list_replaceable(self, kept: Sequence[Slot]) -> list[Occupant]:
        """Return the outdated tasks, except for running tasks whose node has no disk space to start a replacement."""
        outdated = [OutgoingTask(slot, o) for slot in kept for o in self._remaining_tasks(slot) if o.outdated]
        return [
            outgoing.occupant
            for outgoing in outdated
            if self._replace_unless_blocked(outgoing, describe_full_disk_of(self.view, outgoing.occupant))
        ]

    def _fill_empty(self, kept: Sequence[Slot]) -> None:
        nodes_stopping = {o.task.desired.node_id for o in (*self.inventory.stopping, *self._stopped.values())}
        node_of = {slot.number: node_id for node_id, slot in self.node_slots.slots.items()}
        empty = [slot for slot in kept if slot.outcome.done is None and not self._remaining_tasks(slot)]
        ready, _ = self._resumable([slot for slot in empty if node_of[slot.number] not in nodes_stopping])
        for slot in ready:
            self._start_on(node_of[slot.number], request_for_vacant_slot(slot))

    def _start_on(self, node_id: str, start_request: StartRequest) -> None:
        number, binding = start_request.slot.number, self._binding(start_request.slot)
        if not self._proceed_unless_blocked(start_request.slot, binding.wait_reason):
            return
        request = replace(self._build_request(start_request), accepts_last_resort=True)
        outcome = place_on(request, node_id, self.capacity)
        if isinstance(outcome, Placed):
            template, task_id = self._template(start_request.slot.target), outcome.request.seed
            pages = list_required_pages(self.view, self.workload.record, template.generation)
            start = create_task(
                self.workload,
                template,
                task_id,
                number,
                node_id,
                self.stamp,
                start_request.reason,
                required_pages=pages,
                awaited_pages=list_awaited_pages(self.view, self.workload.record, template.generation),
            )
            start = bind(self.view, start, binding, {})
            self.changes.append(assign_hostname(self.view, self.workload.record, start))
        else:
            self.unplaced.append((number, outcome.diagnosis))
            self._report_unavailable_volume(start_request.slot, outcome.request.volume_location)
