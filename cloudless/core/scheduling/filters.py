"""Scheduler filters, which decide whether a task may run on a node.

Each filter returns an `Obstacle`, or None if the node passes. A class filter needs only the attributes of a `NodeClass`
and runs once for all nodes of the class. A node filter checks one `NodeCapacity` and the task's affinity rules.

To add a filter, add its function to `CLASS_FILTERS` or `NODE_FILTERS`. A node filter must also be added to
`passes_node_filters`. Obstacles are reported in filter order, and only the first obstacle of each node is counted. Put
the problems that a user should fix first at the front.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, lru_cache

from cloudless.core.model import ExecutorKind, PortProtocol, Topology
from cloudless.core.model.node_condition import (
    AGENT_TOO_OLD,
    DOCKER_FIREWALL_MISSING,
    LAST_RESORTS,
    PRESSURES,
    RUNTIME_FAILURES,
    SHUTTING_DOWN,
)
from cloudless.core.scheduling.node_affinity import describe_term, matches_term
from cloudless.core.scheduling.node_equivalence import NodeClass
from cloudless.core.scheduling.node_groups import NodeCapacity
from cloudless.core.scheduling.placement_request import HostPort, PlacementRequest
from cloudless.core.scheduling.taints import BLOCKING_EFFECTS, describe_taint, find_untolerated_taint
from cloudless.core.scheduling.workload_affinity import AffinityRule, AffinityRules, TaskSelector
from cloudless.core.tasks.node_features import describe_missing_feature


@dataclass(frozen=True, slots=True)
class Obstacle:
    """A reason why a task cannot run on a node.

    `code` is a stable identifier. `singular` and `plural` are the messages that follow a node count (`1 is …`, `2 are
    …`). `lacking` lists the resources of which the node has too little. `condition` is the kind of the node
    condition that causes the obstacle.
    """

    code: str
    singular: str
    plural: str
    lacking: tuple[str, ...] = ()
    condition: str = ""


ClassFilter = Callable[[PlacementRequest, NodeClass], Obstacle | None]
NodeFilter = Callable[[PlacementRequest, NodeCapacity, AffinityRules], Obstacle | None]

_OFFLINE = Obstacle("offline", "is offline", "are offline")
_ENROLLING = Obstacle("enrolling", "has not been reached yet", "have not been reached yet")
_DRAINING = Obstacle("draining", "is being drained", "are being drained")
_CORDONED = Obstacle("cordoned", "is cordoned", "are cordoned")
_NOT_STARTING = Obstacle("not-starting", "cannot start containers now", "cannot start containers now")
_DOCKER_FAULTS = RUNTIME_FAILURES | {DOCKER_FIREWALL_MISSING}
NODE_REPORTED_CODES = frozenset({"ability", "not-starting"})
"""The obstacle codes for which each node reports its own reason, usually with a fix."""


def reachable(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes whose agent the leader cannot reach."""
    if node_class.reachable:
        return None
    return _OFFLINE if node_class.enrolled else _ENROLLING


def schedulable(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes that are cordoned or being drained."""
    if request.tolerates_cordon:
        return None
    if node_class.draining:
        return _DRAINING
    return _CORDONED if node_class.cordoned else None


def can_start_tasks(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes that are currently unable to start tasks, for example because of a full disk."""
    return None if node_class.starts_tasks else _NOT_STARTING


def conditions(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes that are under pressure, isolated, shutting down or too old, and for containers on Docker faults."""
    for kind in node_class.conditions:
        if kind in LAST_RESORTS and request.accepts_last_resort:
            continue
        needs_docker = kind in _DOCKER_FAULTS and request.executor is ExecutorKind.DOCKER
        if needs_docker or kind in PRESSURES | LAST_RESORTS or kind in (SHUTTING_DOWN, AGENT_TOO_OLD):
            return Obstacle("condition", f"reports {kind}", f"report {kind}", condition=kind)
    return None


def executor(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes that do not support the task's executor (Docker or process)."""
    name = request.executor.value
    if name in node_class.executors:
        return None
    return Obstacle("executor", f"has no {name} executor", f"have no {name} executor")


def features(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes whose agent does not support all features that the task needs."""
    missing = [describe_missing_feature(name) for name in request.needs if name not in node_class.capabilities]
    if not missing:
        return None
    text = " and ".join(missing)
    return Obstacle("ability", text, text)


def devices(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes that lack a device that the task needs."""
    missing = [path for path in request.devices if node_class.label(path) is None]
    if not missing:
        return None
    text = f"no device {' and '.join(missing)}"
    return Obstacle("device", f"has {text}", f"have {text}")


def region(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    allowed = request.placement.regions
    if not allowed or node_class.region in allowed:
        return None
    return _location_obstacle("region", allowed)


def zone(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    allowed = request.placement.zones
    if not allowed or node_class.zone in allowed:
        return None
    return _location_obstacle("zone", allowed)


def taints(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes with a NO_SCHEDULE or NO_EXECUTE taint that the task does not tolerate."""
    if not node_class.taints:
        return None
    taint = find_untolerated_taint(node_class.taints, request.placement.tolerations, BLOCKING_EFFECTS)
    if taint is None:
        return None
    text = describe_taint(taint)
    return Obstacle(
        "taint",
        f"is excluded because the task does not tolerate the taint {text}",
        f"are excluded because the task does not tolerate the taint {text}",
    )


def node_selector(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes whose labels do not match the node selector."""
    if not request.placement.node_selector:
        return None
    missing = [f"{k}={v}" for k, v in sorted(request.placement.node_selector.items()) if node_class.label(k) != v]
    if not missing:
        return None
    text = ", ".join(missing)
    return Obstacle("node-selector", f"lacks the label {text}", f"lack the label {text}")


def node_affinity(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Reject nodes whose labels do not satisfy every required node affinity term."""
    for term in request.placement.node_affinity:
        if not term.weight and not matches_term(term, node_class.label(term.key)):
            text = describe_term(term)
            return Obstacle(
                "node-affinity",
                f"is excluded because the task's node affinity rule requires {text}",
                f"are excluded because the task's node affinity rule requires {text}",
            )
    return None


def volume(request: PlacementRequest, node: NodeCapacity, affinity: AffinityRules) -> Obstacle | None:
    """Reject all nodes except the node that stores the task's persistent volume."""
    location = request.volume_location
    if location is None or _stores_volume(request, node):
        return None
    return _volume_obstacle(location.volume, lost=location.node_id == node.id)


def placement_group(request: PlacementRequest, node: NodeCapacity, affinity: AffinityRules) -> Obstacle | None:
    """Reject all nodes except the node of the task's placement group."""
    if request.group_node in ("", node.id):
        return None
    text = f"excluded because placement group {request.placement.group} runs on node {request.group_node}"
    return Obstacle("placement-group", f"is {text}", f"are {text}")


def workload_affinity(request: PlacementRequest, node: NodeCapacity, affinity: AffinityRules) -> Obstacle | None:
    """Reject nodes that violate a required workload affinity or anti-affinity rule.

    This includes the anti-affinity rules of other workloads that select this task.
    """
    violated = affinity.find_violated(node.places) if affinity.required else None
    return None if violated is None else _affinity_obstacle(violated)


def capacity(request: PlacementRequest, node: NodeCapacity, affinity: AffinityRules) -> Obstacle | None:
    """Reject nodes that do not have enough free resources."""
    if request.requests.fits_in(node.free):
        return None
    return _capacity_obstacle(request.requests.lacking(node.free))


def host_ports(request: PlacementRequest, node: NodeCapacity, affinity: AffinityRules) -> Obstacle | None:
    """Reject nodes on which a requested host port is already in use."""
    taken = [port for port in request.host_ports if port in node.ports]
    if not taken:
        return None
    text = ", ".join(describe_port(port) for port in taken)
    return Obstacle("host-port", f"has port {text} in use", f"have port {text} in use")


CLASS_FILTERS: tuple[ClassFilter, ...] = (
    reachable,
    schedulable,
    conditions,
    can_start_tasks,
    executor,
    features,
    devices,
    region,
    zone,
    node_selector,
    node_affinity,
    taints,
)
NODE_FILTERS: tuple[NodeFilter, ...] = (volume, placement_group, workload_affinity, capacity, host_ports)


def find_obstacle(request: PlacementRequest, node: NodeCapacity, affinity: AffinityRules) -> Obstacle | None:
    """Return the first reason why a task cannot run on a node, or None if the task can run there."""
    return find_class_obstacle(request, node.group.node_class) or find_node_obstacle(request, node, affinity)


def find_obstacles(request: PlacementRequest, node: NodeCapacity, affinity: AffinityRules) -> tuple[Obstacle, ...]:
    """Return all reasons why a task cannot run on a node."""
    results = [check(request, node.group.node_class) for check in CLASS_FILTERS]
    results += [check(request, node, affinity) for check in NODE_FILTERS]
    return tuple(obstacle for obstacle in results if obstacle is not None)


def find_class_obstacle(request: PlacementRequest, node_class: NodeClass) -> Obstacle | None:
    """Return the first reason why a task cannot run on a class of equivalent nodes, or None."""
    for check in CLASS_FILTERS:
        obstacle = check(request, node_class)
        if obstacle is not None:
            return obstacle
    return None


def find_node_obstacle(request: PlacementRequest, node: NodeCapacity, affinity: AffinityRules) -> Obstacle | None:
    """Run the node filters, and return the first reason for rejecting the node.

    The node must already have passed the class filters.
    """
    for check in NODE_FILTERS:
        obstacle = check(request, node, affinity)
        if obstacle is not None:
            return obstacle
    return None


def passes_node_filters(request: PlacementRequest, node: NodeCapacity, affinity: AffinityRules) -> bool:
    """Return whether a node passes all node filters.

    This fast path builds no messages, because it may be called for thousands of nodes.
    """
    return (
        request.requests.fits_in(node.free)
        and (request.volume_location is None or _stores_volume(request, node))
        and (not request.group_node or request.group_node == node.id)
        and (not request.host_ports or node.ports.isdisjoint(request.host_ports))
        and (not affinity.required or affinity.find_violated(node.places) is None)
    )


def describe_port(port: HostPort) -> str:
    """Format a host port for display, such as `80` or `53/udp`."""
    number, protocol = port
    return str(number) if protocol is PortProtocol.TCP else f"{number}/{protocol.value}"


@cache
def _capacity_obstacle(lacking: tuple[str, ...]) -> Obstacle:
    """Return the rejection reason for a node that has insufficient resources.

    The result is cached, because a full cluster needs it for every node and request.
    """
    text = " and ".join(lacking)
    return Obstacle("capacity", f"lacks {text}", f"lack {text}", lacking)


def _stores_volume(request: PlacementRequest, node: NodeCapacity) -> bool:
    location = request.volume_location
    return location is not None and (location.node_id, location.agent_id) == (node.id, node.info.agent_id)


@lru_cache(maxsize=4_096)
def _volume_obstacle(name: str, *, lost: bool) -> Obstacle:
    if lost:
        return Obstacle(
            "volume",
            f"is excluded because the node has lost the disk that stored volume {name}",
            f"are excluded because the nodes have lost the disk that stored volume {name}",
        )
    return Obstacle(
        "volume",
        f"is excluded because volume {name} is not stored on that node",
        f"are excluded because volume {name} is not stored on those nodes",
    )


_WITHIN = {Topology.ZONE: "in a zone ", Topology.REGION: "in a region "}


def _affinity_obstacle(rule: AffinityRule) -> Obstacle:
    """Return the rejection reason for a node that violates an affinity or anti-affinity rule."""
    return _build_affinity_obstacle(rule.selector, rule.topology, rule.anti, rule.owner)


@lru_cache(maxsize=4_096)
def _build_affinity_obstacle(selection: TaskSelector, topology: Topology, anti: bool, owner: str) -> Obstacle:
    """Build the rejection reason for a node that violates an affinity rule. The result is cached because thousands of
    nodes may share it.
    """
    selected = selection.workload or ", ".join(f"{key}={value}" for key, value in selection.labels)
    code = "workload-anti-affinity" if anti else "workload-affinity"
    text = f"{'with' if anti else 'without'} a task of {selected}"
    if owner:
        text = f"excluded by the anti-affinity rule of workload {owner}"
    place = _WITHIN.get(topology, "")
    return Obstacle(code, f"is {place or 'a node '}{text}", f"are {place or 'nodes '}{text}")


def _location_obstacle(scope: str, allowed: tuple[str, ...]) -> Obstacle:
    text = " or ".join(allowed)
    return Obstacle(scope, f"is outside {scope} {text}", f"are outside {scope} {text}")
