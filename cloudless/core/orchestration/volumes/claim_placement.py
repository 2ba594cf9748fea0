"""Choose the node on which to create volume claims that must be stored together (a claim group).

All workloads of the group (see `core.volumes.claims`) will have to run on that node. The candidates are the first
non-empty set among:

1. The nodes that are suitable for all workloads and have enough free capacity for all of them.
2. The nodes that are suitable for all workloads.
3. All nodes that fit the current task. The other workloads then report why they cannot run.

Among the candidates, a node that already stores claims of the namespace is preferred, because a workload that is added
later may mount any two of these claims. With `balance`, `scheduling.project_services` replaces this preference for
Compose services.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.core.model import Resources, WorkloadRecord
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.orchestration.task_transactions import Template
from cloudless.core.scheduling import FreeCapacity, PlacementRequest
from cloudless.core.scheduling.filters import find_obstacle, find_obstacles
from cloudless.core.scheduling.reservations import get_reservation
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.task_template import build_task_spec
from cloudless.core.volumes.claims import ClaimGroup, list_claimed_nodes
from cloudless.core.waits import NO_WAIT, Wait, find_obstacle_reason

_TRANSIENT_CODES = frozenset(
    {"offline", "enrolling", "cordoned", "draining", "not-starting", "condition", "capacity", "host-port"}
)
_AFFINITY_CODES = frozenset({"workload-affinity", "workload-anti-affinity"})
"""Affinity obstacles cannot be evaluated before the group's tasks exist."""


@dataclass(frozen=True, slots=True)
class NodeChoice:
    """The result of choosing a node for a claim.

    `avoid` lists all nodes except the best candidates. `wait_reason` explains why no node can be used now, or is "".
    """

    avoid: tuple[str, ...] = ()
    wait_reason: Wait = NO_WAIT


def choose_first_node(
    view: View, capacity: FreeCapacity, request: PlacementRequest, group: ClaimGroup, preferred: str = ""
) -> NodeChoice:
    """Choose a node for the first task of workloads that must share a node.

    `request` is the placement request of that task. A `group` without claims represents a placement group. The node
    `preferred` is chosen if it is a candidate.
    """
    members = [_build_request(record) for record in group.workloads]
    capacity.index_labels([request, *members])
    nearby = capacity.affinity_rules_for(request)
    possible = [id for id, node in sorted(capacity.nodes.items()) if find_obstacle(request, node, nearby) is None]
    if not possible:
        return NodeChoice()
    suitable = [node_id for node_id in sorted(capacity.nodes) if _is_suitable(capacity, node_id, members)]
    best = [node_id for node_id in possible if node_id in suitable] if suitable else possible
    if not best:
        names = ", ".join(record.name for record in group.workloads)
        purpose = (
            f"to share volume {group.claims[0]}" if group.claims else f"as placement group {request.placement.group}"
        )
        obstacles = (find_obstacle(request, capacity.nodes[node_id], nearby) for node_id in suitable)
        wait = find_obstacle_reason([obstacle.code for obstacle in obstacles if obstacle]).describe(
            f"services {names} must run on the same node {purpose}, but no suitable node "
            f"({' or '.join(suitable[:5])}) can accept the container now"
        )
        return NodeChoice(wait_reason=wait)
    needed = _sum_requests(group.workloads)
    with_capacity = [
        node_id for node_id in best if node_id == preferred or needed.fits_in(capacity.nodes[node_id].free)
    ]
    best = with_capacity or best
    claimed = list_claimed_nodes(view, request.namespace) if capacity.find_project_preference(request) is None else ()
    best = [node_id for node_id in (preferred, *claimed) if node_id in best][:1] or best
    return NodeChoice(avoid=tuple(sorted(capacity.nodes.keys() - set(best))))


def _build_request(record: WorkloadRecord) -> PlacementRequest:
    return build_placement_request(record, Template(record.task_generation, build_task_spec(record.spec)), record.name)


def _is_suitable(capacity: FreeCapacity, node_id: str, members: Sequence[PlacementRequest]) -> bool:
    """Return whether a node could run all workloads that share a group of volume claims. Temporary obstacles are
    ignored.
    """
    node = capacity.nodes[node_id]
    return all(
        obstacle.code in _TRANSIENT_CODES | _AFFINITY_CODES
        for request in members
        for obstacle in find_obstacles(request, node, capacity.affinity_rules_for(request))
    )


def _sum_requests(workloads: Sequence[WorkloadRecord]) -> Resources:
    """Return the total resources that are needed to run every replica of the given workloads."""
    per_workload = ((get_reservation(record, record.spec.requests), record.spec.replicas) for record in workloads)
    return sum((requests for requests, replicas in per_workload for _ in range(replicas)), Resources())
