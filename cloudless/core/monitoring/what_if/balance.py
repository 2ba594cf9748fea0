"""Find overloaded nodes, and the commands that would move a part of their work to other nodes.

The moves are simulated with the scheduler, and a move is suggested only if it relieves the busiest node that it
affects. Related services move together. A restarted Compose service prefers its previous node, so the commands cordon
that node meanwhile. A task with data that a move would leave behind is never moved.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import NodeInfo, RestartCondition, WorkloadMode, WorkloadRecord
from cloudless.core.orchestration.condition_evictions import has_docker_data, has_unmanaged_data
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.orchestration.task_transactions import Template
from cloudless.core.orchestration.volumes.colocation import find_dependent_workloads, list_placement_group_members
from cloudless.core.orchestration.volumes.move_requests import find_colocated_volumes, plan_volume_move
from cloudless.core.scheduling import FreeCapacity, Placed, get_scheduler_settings, place
from cloudless.core.scheduling.project_services import ProjectServices
from cloudless.core.scheduling.settings import DEFAULT_BALANCE
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.state.sandbox import Sandbox
from cloudless.core.tasks.task_template import build_task_spec
from cloudless.core.volumes.claims import belongs_to_workload, list_stored_volumes
from cloudless.errors import Conflict

OVERLOAD_FACTOR = 1.5
"""A node is overloaded if another node has this multiple of its headroom."""
GAIN_FACTOR = 1.05
"""A smaller gain in headroom does not justify a restart."""
TRIALS_MAX = 100


@dataclass(frozen=True, slots=True)
class NodeBalance:
    node_id: str
    tasks: int
    tasks_after: int
    memory_used_percent: int


@dataclass(frozen=True, slots=True)
class BalanceReport:
    """All fields are empty if the nodes are balanced or if nothing can move."""

    overloaded_node_ids: tuple[str, ...] = ()
    nodes: tuple[NodeBalance, ...] = ()
    commands: tuple[str, ...] = ()


def plan_balance(view: View, now_ms: int) -> BalanceReport:
    run = _BalanceRun(view, now_ms)
    headroom = _map_headroom(run.view)
    limit = max(headroom.values(), default=0) / OVERLOAD_FACTOR
    candidates = [node_id for node_id in sorted(headroom, key=headroom.__getitem__) if headroom[node_id] <= limit]
    overloaded = tuple(node_id for node_id in candidates if run.relieve(node_id))
    if not overloaded:
        return BalanceReport()
    nodes = (
        NodeBalance(
            node.id, len(_list_tasks(view, node.id)), len(_list_tasks(run.view, node.id)), node.info.memory_used_percent
        )
        for node in FreeCapacity(view).nodes.values()
        if node.id in headroom
    )
    return BalanceReport(overloaded, tuple(nodes), tuple(run.commands))


class _BalanceRun:
    """`view` is the predicted state after `commands`."""

    def __init__(self, view: View, now_ms: int) -> None:
        self.view = Sandbox(view)
        self.commands: list[str] = []
        self._now_ms = now_ms
        self._trials_left = TRIALS_MAX
        settings = get_scheduler_settings(view)
        if not settings.balance:
            self.view.put(keys.SCHEDULER, replace(settings, pack=0, balance=DEFAULT_BALANCE))
            self.commands.append(f"cloudless cluster scheduler set --pack 0 --balance {DEFAULT_BALANCE}")

    def relieve(self, node_id: str) -> bool:
        """Add the commands that move work off a node, and return whether there are any."""
        moves = []
        for records in _group_workloads(self.view, node_id)[: self._trials_left]:
            self._trials_left -= 1
            trial = _MoveTrial(self.view, node_id, self._now_ms)
            trial.move(records)
            if _is_improvement(_map_headroom(self.view), _map_headroom(trial.view)):
                self.view = trial.view
                moves += trial.commands
        if moves:
            self.commands += [f"cloudless node cordon {node_id}", *moves, f"cloudless node uncordon {node_id}"]
        return bool(moves)


class _MoveTrial:
    """Simulates the move of related workloads off the node `source_id`."""

    def __init__(self, view: View, source_id: str, now_ms: int) -> None:
        self.view = Sandbox(view)
        self.commands: list[str] = []
        self._source_id = source_id
        self._now_ms = now_ms

    def move(self, records: Sequence[WorkloadRecord]) -> None:
        spec = self.view.nodes[self._source_id].spec
        self.view.put(keys.node_spec(self._source_id), replace(spec, cordoned=True))
        with suppress(Conflict):  # If a volume cannot move, the services that use it stay too.
            for record in records:
                self._move_volumes(record)
            for record in records:
                if _can_move_by_restart(self.view, record):
                    self._restart(record)
        self.view.put(keys.node_spec(self._source_id), spec)

    def _move_volumes(self, record: WorkloadRecord) -> None:
        namespace = record.namespace
        for name in _list_volume_names(self.view, record):
            volumes = [stored.record for stored in find_colocated_volumes(self.view, namespace, name)]
            if volumes[0].node_id != self._source_id:
                continue
            tasks = self._list_volume_tasks(namespace, [volume.name for volume in volumes])
            targets = self._place(record, 1, FreeCapacity(self.view))
            if not targets or any(map(_has_local_data, tasks)):
                raise Conflict(f"the tasks of volume {name} cannot run on another node")
            plan_volume_move(self.view, namespace, name, targets[0], "", self._now_ms, {})
            for volume in volumes:
                self.view.put(keys.volume(namespace, volume.name), replace(volume, node_id=targets[0]))
            for task in tasks:
                self._move_task(task, targets[0])
            self.commands.append(f"cloudless volume move {namespace}/{name} --to {targets[0]}")

    def _list_volume_tasks(self, namespace: str, names: Sequence[str]) -> list[Task]:
        """Return the tasks that would follow the volumes."""
        slots = {record.name: slots for record, slots in find_dependent_workloads(self.view, namespace, names)}
        for member in list_placement_group_members(self.view, namespace, slots):
            slots[member.name] = range(member.spec.replicas)
        tasks = (task for task in _list_tasks(self.view, self._source_id) if task.desired.namespace == namespace)
        return [task for task in tasks if task.desired.slot in slots.get(task.desired.workload, ())]

    def _restart(self, record: WorkloadRecord) -> None:
        tasks = [task for task in tasks_of(self.view, record.namespace, record.name) if task.active]
        capacity = FreeCapacity(self.view)
        capacity.set_spread_counts((record.namespace, record.name, record.task_generation), ())
        targets = self._place(record, len(tasks), capacity)
        if len(targets) < len(tasks) or len(set(targets)) < len({task.desired.node_id for task in tasks}):
            return
        for task, node_id in zip(tasks, targets, strict=True):
            self._move_task(task, node_id)
        self.commands.append(f"cloudless workload restart {record.namespace}/{record.name}")

    def _place(self, record: WorkloadRecord, count: int, capacity: FreeCapacity) -> list[str]:
        template = Template(record.task_generation, build_task_spec(record.spec))
        outcomes = place([build_placement_request(record, template, record.name)] * count, self.view, capacity)
        return [outcome.node_id for outcome in outcomes if isinstance(outcome, Placed)]

    def _move_task(self, task: Task, node_id: str) -> None:
        self._move_memory(task.desired.node_id, node_id)
        self.view.put(keys.task_desired(task.id), replace(task.desired, node_id=node_id))

    def _move_memory(self, source_id: str, target_id: str) -> None:
        """Assume that a task uses an equal part of the memory that its node uses beyond the system reserve."""
        source, target = self.view.nodes[source_id].info, self.view.nodes[target_id].info
        if source is None or target is None or source is target:
            return
        used_mb = source.memory_used_percent * _get_total_mb(source) / 100 - source.memory_reserve_mb
        task_mb = max(0, used_mb) / len(_list_tasks(self.view, source_id))
        for info, change_mb in ((source, -task_mb), (target, task_mb)):
            percent = info.memory_used_percent + round(100 * change_mb / _get_total_mb(info))
            self.view.put(keys.node_info(info.id), replace(info, memory_used_percent=percent))


def _get_total_mb(info: NodeInfo) -> int:
    return max(1, info.capacity.memory_mb + info.memory_reserve_mb)


def _map_headroom(view: View) -> dict[str, int]:
    nodes = FreeCapacity(view).nodes.values()
    return {node.id: node.headroom for node in nodes if node.records.reachable and node.records.schedulable}


def _is_improvement(before: dict[str, int], after: dict[str, int]) -> bool:
    changed = [node_id for node_id in before if before[node_id] != after[node_id]]
    least_before = min((before[node_id] for node_id in changed), default=0)
    least_after = min((after[node_id] for node_id in changed), default=0)
    return least_after > least_before * GAIN_FACTOR


def _list_tasks(view: View, node_id: str) -> list[Task]:
    return [view.tasks[task_id] for task_id in sorted(view.tasks_on(node_id)) if view.tasks[task_id].active]


def _group_workloads(view: View, node_id: str) -> list[list[WorkloadRecord]]:
    """Group the related workloads on a node. Groups without volumes come first, because they are cheaper to move."""
    refs = {(task.desired.namespace, task.desired.workload) for task in _list_tasks(view, node_id)}
    projects = {namespace: ProjectServices(view, namespace) for namespace in sorted({ref[0] for ref in refs})}
    groups: dict[tuple[str, frozenset[str]], list[WorkloadRecord]] = {}
    for namespace, name in sorted(refs & view.workloads.keys()):
        record = view.workloads[namespace, name].record
        if record.spec.mode is WorkloadMode.REPLICATED and not record.deleted_at_ms:
            groups.setdefault((namespace, projects[namespace].list_related(name)), []).append(record)
    return sorted(groups.values(), key=lambda records: any(_list_volume_names(view, record) for record in records))


def _list_volume_names(view: View, record: WorkloadRecord) -> list[str]:
    names = (stored.record.name for stored in list_stored_volumes(view, record.namespace))
    return [name for name in names if belongs_to_workload(view, record.namespace, record.name, name)]


def _can_move_by_restart(view: View, record: WorkloadRecord) -> bool:
    spec = record.spec
    if spec.restart_policy.condition is not RestartCondition.ALWAYS or spec.schedule:  # A job would run again.
        return False
    if spec.placement.group or spec.container.sidecar_of.workload or _list_volume_names(view, record):
        return False
    return not any(map(_has_local_data, tasks_of(view, record.namespace, record.name)))


def _has_local_data(task: Task) -> bool:
    return has_unmanaged_data(task) or has_docker_data(task)
