"""What is free on each node, kept while a plan is being made.

Free is capacity minus the requests of every task on the node that has not ended, whether it is wanted
or being stopped: a task holds its resources until its agent has said that it is over. Placements made by
the plan at hand are reserved at once. Nothing of this is stored: it is the planner's own count.

Building it costs one pass over the nodes and their tasks, and only when something is to be placed. After
that the nodes are found through their classes and groups, which reservations keep in order. A planner that knows what
changed since its last plan renews the capacity it has instead: it costs a look at those nodes only, and gives
the same (`tests/properties`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property

from cloudless.core.model import PortProtocol, Resources, SchedulerRecord
from cloudless.core.scheduling.nearby_tasks import NearbyTasks, TaskCounts
from cloudless.core.scheduling.node_class import NodeClass, keys_of
from cloudless.core.scheduling.node_groups import NodeCapacity, NodeGroup, NodeGroups
from cloudless.core.scheduling.placement_request import HostPort, PlacementRequest
from cloudless.core.scheduling.settings import scheduler_of
from cloudless.core.state.view import Task, View
from cloudless.core.tasks.discovered_ports import list_discovered

SpreadKey = tuple[str, str, int]


class FreeCapacity:
    """The capacity of all known nodes, and how many tasks of a workload are where.

    `unreachable_s` is how long each unreachable node has been so; one that is missing there has just become so.
    `explains`: a diagnosis also names the nodes that nearly fit, which costs a look at all that is in the way.
    """

    def __init__(self, view: View, unreachable_s: Mapping[str, float] | None = None, *, explains: bool = False) -> None:
        self._view = view
        self.explains = explains
        self.leaving: set[str] = set()
        """Tasks that the plan at hand stops: nobody is to count on them, though they still hold their resources."""
        self._unreachable_s = unreachable_s or {}
        self._counts: dict[SpreadKey, dict[str, int]] = {}
        self._label_keys: tuple[str, ...] = ()
        self._nodes: dict[str, NodeCapacity] | None = None
        self._groups = NodeGroups()
        self._reserved: set[str] = set()

    @cached_property
    def settings(self) -> SchedulerRecord:
        """How nodes are to be compared."""
        return scheduler_of(self._view)

    @property
    def nodes(self) -> Mapping[str, NodeCapacity]:
        """Every node that has told what it is, by id."""
        if self._nodes is None:
            found = (self._look_at(node_id) for node_id in sorted(self._view.nodes))
            self._nodes = {node.id: node for node in found if node is not None}
            self._groups.fill(self._nodes.values(), self._label_keys)
        return self._nodes

    @property
    def groups_by_class(self) -> Mapping[NodeClass, list[NodeGroup]]:
        """The groups of each class; every node is in one."""
        return self._groups.by_class if self.nodes else {}

    @cached_property
    def cost_most(self) -> int:
        """The highest cost of a node, in millionths; with it the others' are compared."""
        return max((node_class.cost for node_class in self.groups_by_class), default=0)

    @cached_property
    def task_counts(self) -> TaskCounts:
        """How many tasks of any selection are where."""
        return TaskCounts(self._view, self.nodes, self.has_given_up, self.leaving)

    def renew(self, changed: Iterable[str], unreachable_s: Mapping[str, float]) -> None:
        """Make it good for the next plan from the same view, which has moved on.

        `changed` are the nodes that any record of, or any task on, has changed since the last plan.
        """
        self._unreachable_s = unreachable_s
        if self._nodes is not None:
            for node_id in sorted(self._reserved.union(changed)):
                self._refresh(self._nodes, node_id)
        self._reserved.clear()
        self._counts.clear()
        self.leaving.clear()
        for held in ("settings", "cost_most", "task_counts"):
            self.__dict__.pop(held, None)

    def distinguish(self, requests: Iterable[PlacementRequest]) -> None:
        """Tell nodes apart by the labels and devices that the requests name. Call it before any filter looks."""
        named = {key for request in requests for key in keys_of(request)}
        if not named.issubset(self._label_keys):
            self._label_keys = tuple(sorted(named.union(self._label_keys)))
            if self._nodes is not None:
                self._groups.fill(self._nodes.values(), self._label_keys)

    def nearby_of(self, request: PlacementRequest) -> NearbyTasks:
        """Return what the request wants of the tasks near a node."""
        return self.task_counts.nearby_of(request)

    def counts(self, key: SpreadKey) -> dict[str, int]:
        """Return the number of tasks by node that count when this workload's tasks are spread."""
        held = self._counts.get(key)
        if held is None:
            namespace, workload, generation = key
            tasks = (self._view.tasks[task_id] for task_id in self._view.tasks_of(namespace, workload))
            self.count_staying(
                key, (t.desired.node_id for t in tasks if t.active and t.desired.task_generation == generation)
            )
            held = self._counts[key]
        return held

    def count_staying(self, key: SpreadKey, node_ids: Iterable[str]) -> None:
        """Declare where the tasks are that will stay: those about to leave must not push others away."""
        counts: dict[str, int] = {}
        for node_id in node_ids:
            counts[node_id] = counts.get(node_id, 0) + 1
        self._counts[key] = counts

    def reserve(self, request: PlacementRequest, node: NodeCapacity) -> None:
        """Take what `request` needs from the node, and count its task there."""
        self._reserved.add(node.id)
        node.take(request.requests, request.host_ports)
        counts = self.counts(request.spread_key)
        counts[node.id] = counts.get(node.id, 0) + 1
        self.task_counts.note(request, node.places)

    def leave(self, task: Task) -> None:
        """Take note that the plan at hand stops a task."""
        if task.id in self.leaving:
            return
        self.leaving.add(task.id)
        if "task_counts" in self.__dict__:
            self.task_counts.drop(task)

    def has_given_up(self, task: Task) -> bool:
        """Return whether a task that has not ended is counted on no more, because its node is away."""
        node = self.nodes.get(task.desired.node_id)
        if node is None:
            return True
        if node.records.reachable:
            return False
        workload = self._view.workloads.get((task.desired.namespace, task.desired.workload))
        lost_after_s = workload.record.spec.lost_after_s if workload else 0.0
        return not task.wanted or self._unreachable_s.get(node.id, 0.0) >= lost_after_s

    def _look_at(self, node_id: str) -> NodeCapacity | None:
        """Return a node's capacity as it is by its records, None while it has not told what it is."""
        node = self._view.nodes.get(node_id)
        if node is None or node.info is None:
            return None
        return NodeCapacity(node, node.info, *self._free_on(node_id, node.info.capacity))

    def _refresh(self, nodes: dict[str, NodeCapacity], node_id: str) -> None:
        held, found = nodes.get(node_id), self._look_at(node_id)
        if held is not None:
            self._groups.remove(held)
        if found is not None:
            nodes[node_id] = found
            self._groups.add(found, self._label_keys)
        elif held is not None:
            del nodes[node_id]

    def _free_on(self, node_id: str, capacity: Resources) -> tuple[Resources, set[HostPort]]:
        task_ids = self._view.tasks_on(node_id)
        if not task_ids:
            return capacity, set()
        used, ports = held_by(self._view.tasks[task_id] for task_id in task_ids)
        return capacity - used, ports


def held_by(tasks: Iterable[Task]) -> tuple[Resources, set[HostPort]]:
    """Return what those of the tasks that have not ended hold of their node."""
    ports: set[HostPort] = set()
    cpu = memory = storage = bandwidth = gpus = 0
    for task in tasks:
        if task.ended:
            continue
        spec = task.desired.spec
        asked = spec.requests
        cpu += asked.cpu_millicores
        memory += asked.memory_mb
        storage += asked.storage_mb
        bandwidth += asked.bandwidth_mbps
        gpus += asked.gpus
        if spec.ports or (task.observed is not None and task.observed.ports):
            ports.update(ports_of(task))
    return Resources(cpu, memory, storage, bandwidth, gpus), ports


def ports_of(task: Task) -> Iterable[HostPort]:
    """Yield the ports of its node that a task has: the fixed ones, and those its agent chose."""
    numbers = task.observed.ports if task.observed is not None else {}
    known = {port.name: port for port in (*task.desired.spec.ports, *list_discovered(numbers))}
    yield from ((port.host_port, port.protocol) for port in known.values() if port.host_port)
    for name, number in numbers.items():
        yield number, known[name].protocol if name in known else PortProtocol.TCP
