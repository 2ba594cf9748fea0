"""Determine the node of a placement group.

The node is not stored. Every plan derives it from the view, so all members reach the same result. The candidates are
the nodes to which a member is *bound*, by its data or by placement rules that allow only one node, and the nodes on
which a member has a task that can stay. The candidates are ranked by these criteria:

1. The number of members that are bound to the node.
2. The number of members whose placement rules allow the node.
3. The age of the oldest task on the node.

A group has no node before its first task, or after its node was drained or lost. The next task then chooses a node that
suits all members (`group_placement`), and the other members follow that task.

A member ignores its group if the member has data on another node, or if it can never run on the group's node. A group
therefore never separates a workload from its data, and never overrides a placement rule. A taint is often
temporary, so it excludes a member only if another member is bound to the node and tolerates the taint.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration.condition_evictions import has_docker_data, has_unmanaged_data, plan_eviction
from cloudless.core.orchestration.groups.members import list_group_members
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.orchestration.task_transactions import Template
from cloudless.core.orchestration.volumes.image_volumes import find_slot_binding
from cloudless.core.scheduling import FreeCapacity, PlacementRequest, find_eviction_reason
from cloudless.core.scheduling.filters import find_obstacles, taints
from cloudless.core.scheduling.workload_affinity import NO_AFFINITY_RULES
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.tasks.task_template import build_task_spec

_EXCLUSIONS = frozenset({"region", "zone", "node-selector", "node-affinity", "device"})
"""The obstacles that permanently exclude a workload from a node. For any other obstacle, a member waits."""


@dataclass(frozen=True, slots=True)
class _Member:
    """The nodes that matter to one workload of a group.

    `task_ages` maps each node on which the workload has a task that can stay to the store revision that created the
    oldest such task. `tainted_nodes` have a taint that the workload does not tolerate.
    """

    data_nodes: frozenset[str]
    excluded_nodes: frozenset[str]
    tainted_nodes: frozenset[str]
    bound_nodes: frozenset[str]
    task_ages: Mapping[str, float]


def find_group_node(
    view: View, record: WorkloadRecord, capacity: FreeCapacity, unreachable_s: Mapping[str, float]
) -> str | None:
    """Return the node on which the placement group of a workload requires its tasks to run.

    Return "" if the group has no node yet, and None if the workload has no group or ignores its group.
    """
    members = {
        member.name: _inspect_member(view, member, capacity, unreachable_s)
        for member in list_group_members(view, record)
        if member.name == record.name or not is_one_off(member)
    }
    own = members.pop(record.name, None) if is_one_off(record) else members.get(record.name)
    if own is None:
        return None

    def rank(node_id: str) -> tuple[int, int, float, str]:
        return (
            -sum(node_id in member.bound_nodes for member in members.values()),
            sum(node_id in member.excluded_nodes for member in members.values()),
            min(member.task_ages.get(node_id, math.inf) for member in members.values()),
            node_id,
        )

    candidates = (node for member in members.values() for node in (*sorted(member.bound_nodes), *member.task_ages))
    node_id = min(candidates, key=rank, default="")
    is_dedicated = any(node_id in member.bound_nodes - member.tainted_nodes for member in members.values())
    is_excluded = node_id in own.excluded_nodes or (is_dedicated and node_id in own.tainted_nodes)
    return None if own.data_nodes - {node_id} or is_excluded else node_id


def is_one_off(record: WorkloadRecord) -> bool:
    """Return whether `compose run` created a workload. It starts on its group's node, but never causes a move."""
    return ONE_OFF_ANNOTATION in record.annotations


def _inspect_member(
    view: View, record: WorkloadRecord, capacity: FreeCapacity, unreachable_s: Mapping[str, float]
) -> _Member:
    template = Template(record.task_generation, build_task_spec(record.spec))
    tasks = list(_list_staying_tasks(view, record, capacity, unreachable_s))
    slots = range(max(1, record.spec.replicas))  # The volumes of a stopped workload count too.
    places = (find_slot_binding(view, record, template, slot, unreachable_s).place for slot in slots)
    data_nodes = frozenset(place.node_id for place in places if place is not None)
    data_nodes |= {task.desired.node_id for task in tasks if has_unmanaged_data(task) or has_docker_data(task)}
    request = build_placement_request(record, template, record.name)
    excluded_nodes = _list_excluded_nodes(request, capacity)
    tainted_nodes = frozenset(node.id for node in capacity.nodes.values() if taints(request, node.group.node_class))
    allowed_nodes = frozenset(capacity.nodes.keys() - excluded_nodes)
    task_ages = dict.fromkeys(capacity.task_counts.list_placed_nodes(record.namespace, record.name), math.inf)
    for task in sorted(tasks, key=lambda task: -task.desired_create_revision):
        task_ages[task.desired.node_id] = task.desired_create_revision
    bound_nodes = data_nodes or (allowed_nodes if excluded_nodes and len(allowed_nodes) == 1 else frozenset())
    return _Member(data_nodes, excluded_nodes, tainted_nodes, bound_nodes, task_ages)


def _list_staying_tasks(
    view: View, record: WorkloadRecord, capacity: FreeCapacity, unreachable_s: Mapping[str, float]
) -> Iterator[Task]:
    """Yield the active tasks of a workload that are neither lost nor being evicted from their nodes."""
    for task in tasks_of(view, record.namespace, record.name):
        if (
            task.active
            and not capacity.is_task_lost(task)
            and not find_eviction_reason(view.nodes[task.desired.node_id], record.spec.placement)
            and not plan_eviction(view, record, task, unreachable_s).reason
        ):
            yield task


def _list_excluded_nodes(request: PlacementRequest, capacity: FreeCapacity) -> frozenset[str]:
    capacity.index_labels([request])
    return frozenset(
        node_id
        for node_id, node in capacity.nodes.items()
        if not request.requests.fits_in(node.info.capacity)
        or any(obstacle.code in _EXCLUSIONS for obstacle in find_obstacles(request, node, NO_AFFINITY_RULES))
    )
