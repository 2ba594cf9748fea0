"""Choose the node for the first claim of a group (`core.volumes.claims`): all its workloads will have to run there.

::

    nodes that suit all workloads, and have room for all    one with claims of the namespace, else any
    none has the room now                                   likewise, of those that would suit all
    none would suit all                                     likewise, of all: the others say why they cannot run

The claims of a namespace keep together where they can, because a workload that is added later may mount any two.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.core.model import Resources, WorkloadRecord
from cloudless.core.orchestration.changes import Template
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.scheduling import FreeCapacity, PlacementRequest
from cloudless.core.scheduling.filters import find_obstacle, find_obstacles
from cloudless.core.state.view import View
from cloudless.core.tasks.template import build_task_spec
from cloudless.core.volumes.claims import Group, list_claimed_nodes

_PASSING = frozenset({"offline", "enrolling", "cordoned", "draining", "not-starting", "capacity", "host-port"})
_OF_NEIGHBOURS = frozenset({"workload-affinity", "workload-anti-affinity"})
"""Nothing can be said of these while the group's tasks are not there."""


@dataclass(frozen=True, slots=True)
class Choice:
    """`avoid`: all nodes but the best. `waits`: why none is taken now, "" if one may be."""

    avoid: tuple[str, ...] = ()
    waits: str = ""


def choose_first_node(view: View, capacity: FreeCapacity, request: PlacementRequest, group: Group) -> Choice:
    """Return where the task that makes a group's first claim is to run; `request` is that task's."""
    members = [_build_request(record) for record in group.workloads]
    capacity.distinguish([request, *members])
    nearby = capacity.nearby_of(request)
    possible = [id for id, node in sorted(capacity.nodes.items()) if find_obstacle(request, node, nearby) is None]
    if not possible:
        return Choice()
    suitable = [node_id for node_id in sorted(capacity.nodes) if _suits(capacity, node_id, members)]
    best = [node_id for node_id in possible if node_id in suitable] if suitable else possible
    if not best:
        names = ", ".join(record.name for record in group.workloads)
        return Choice(
            waits=f"volume {group.claims[0]} has to be where all of {names} can run: on node "
            f"{' or '.join(suitable[:5])}, which cannot take the task now"
        )
    needed = _add_up(group.workloads)
    best = [node_id for node_id in best if needed.fits_in(capacity.nodes[node_id].free)] or best
    best = [node_id for node_id in list_claimed_nodes(view, request.namespace) if node_id in best][:1] or best
    return Choice(avoid=tuple(sorted(capacity.nodes.keys() - set(best))))


def _build_request(record: WorkloadRecord) -> PlacementRequest:
    return build_placement_request(record, Template(record.task_generation, build_task_spec(record.spec)), record.name)


def _suits(capacity: FreeCapacity, node_id: str, members: Sequence[PlacementRequest]) -> bool:
    """Return whether nothing that lasts keeps any of the workloads off a node."""
    node = capacity.nodes[node_id]
    return all(
        obstacle.code in _PASSING | _OF_NEIGHBOURS
        for request in members
        for obstacle in find_obstacles(request, node, capacity.nearby_of(request))
    )


def _add_up(workloads: Sequence[WorkloadRecord]) -> Resources:
    """Return what all tasks of the workloads request."""
    each = ((build_task_spec(record.spec).requests, record.spec.replicas) for record in workloads)
    return sum((requests for requests, replicas in each for _ in range(replicas)), Resources())
