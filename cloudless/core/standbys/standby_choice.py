"""Choose the node for a group's standby. The node must have a pool and be able to run the group's workloads."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace

from cloudless.core.backups.restores.destination import REASONS_MAX, build_dependent_requests
from cloudless.core.model import NodeInfo, Resources, VolumeStandby
from cloudless.core.model.node_condition import POOL_FULL
from cloudless.core.scheduling import FreeCapacity, PlacementRequest
from cloudless.core.scheduling.filters import find_obstacles
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.node_features import FEATURE_DESCRIPTIONS, PROTECT_VOLUMES
from cloudless.core.volumes.names import NODE_VOLUMES_MAX
from cloudless.errors import Conflict


def choose_standby(view: View, group: VolumeGroup, avoid: Collection[str] = (), preferred_id: str = "") -> NodeInfo:
    """Return the best node for a new standby. Raises Conflict with the reason why each node is unsuitable.

    Nodes in another zone come first, then the preferred node, and then nodes with few standbys. Nodes that are in
    `avoid` or have a full pool are the last resort.
    """
    capacity = FreeCapacity(view)
    requests = build_dependent_requests(view, capacity, group.namespace, group.names)
    reasons = []
    for info in _rank_nodes(view, group, avoid, preferred_id):
        reason = (
            check_pool(view, info.id, info.agent_id)
            or _check_filters(capacity, info.id, requests)
            or _check_room(capacity, info.id, requests, group)
        )
        if not reason:
            return info
        reasons.append(reason)
    details = "; ".join(reasons[:REASONS_MAX]) or "the cluster has no other node"
    raise Conflict(
        f"no node can store the standby of {group.describe()}: {details}",
        hint="add a node that supports Btrfs and can run the service, or use backups (`cloudless backup --help`)",
    )


def check_disk(view: View, node_id: str, agent_id: str) -> str:
    """Return why a node's disk is unavailable, or "" if it is available."""
    node = view.nodes.get(node_id)
    if node is None or node.info is None:
        return f"node {node_id} was removed"
    if node.info.agent_id != agent_id:
        return f"the data disk of node {node_id} has been replaced"
    return f"node {node_id} is offline" if not node.reachable or node.info.stale else ""


def is_disk_gone(view: View, node_id: str, agent_id: str) -> bool:
    """Return whether a disk is no longer part of the cluster."""
    node = view.nodes.get(node_id)
    return node is None or node.info is None or node.info.agent_id != agent_id


def is_rebooting(view: View, node_id: str) -> bool:
    return node_id in view.nodes and view.nodes[node_id].in_planned_reboot


def check_pool(view: View, node_id: str, agent_id: str) -> str:
    """Return why a node's pool is unavailable, or "" if it is available."""
    if reason := check_disk(view, node_id, agent_id):
        return reason
    info = view.nodes[node_id].info
    if info is None or PROTECT_VOLUMES in info.capabilities:
        return ""
    reason = info.unable.get(PROTECT_VOLUMES, "the agent has not reported this feature")
    return f"node {node_id} cannot {FEATURE_DESCRIPTIONS[PROTECT_VOLUMES]}: {reason}"


def check_workloads(view: View, group: VolumeGroup, node_id: str, *, needs_room: bool = True) -> str:
    """Return why an available node could not run the group's workloads, or "" if it could."""
    if node_id in view.nodes and view.nodes[node_id].is_isolated:
        return f"the tunnel of node {node_id} is down"
    capacity = FreeCapacity(view)
    requests = build_dependent_requests(view, capacity, group.namespace, group.names)
    # The scheduler starts a task on the node of its volume even under memory pressure.
    requests = [replace(request, accepts_last_resort=True) for request in requests]
    reason = _check_filters(capacity, node_id, requests)
    return reason or (_check_room(capacity, node_id, requests, group) if needs_room else "")


def _rank_nodes(view: View, group: VolumeGroup, avoid: Collection[str], preferred_id: str) -> list[NodeInfo]:
    infos = {node_id: node.info for node_id, node in view.nodes.items() if node.info is not None}
    primary = infos.pop(group.node_id, None)
    zone = (primary.region, primary.zone) if primary is not None else None
    records = (entry.record for entry in view.entries_of(VolumeStandby).values())
    counts = Counter(record.node_id for record in records if record.source_id not in group.ids)
    avoid = {*avoid, *(info.id for info in infos.values() if any(c.kind == POOL_FULL for c in info.conditions))}

    def rank(info: NodeInfo) -> tuple[bool, bool, bool, int, str]:
        return info.id in avoid, (info.region, info.zone) == zone, info.id != preferred_id, counts[info.id], info.id

    return sorted(infos.values(), key=rank)


def _check_filters(capacity: FreeCapacity, node_id: str, requests: Sequence[PlacementRequest]) -> str:
    node = capacity.nodes[node_id]
    if not node.records.schedulable:
        return f"node {node_id} is {'being drained' if node.records.spec.draining else 'cordoned'}"
    for request in requests:
        for obstacle in find_obstacles(request, node, capacity.affinity_rules_for(request)):
            # The workload that an affinity rule refers to may move together with the group.
            if obstacle.code != "workload-affinity" and not obstacle.lacking:
                return f"node {node_id} {obstacle.singular} (service {request.workload})"
    return ""


def _check_room(capacity: FreeCapacity, node_id: str, requests: Sequence[PlacementRequest], group: VolumeGroup) -> str:
    node = capacity.nodes[node_id]
    if len(node.info.volumes) + len(group.volumes) > NODE_VOLUMES_MAX:
        return f"node {node_id} has reached the limit of {NODE_VOLUMES_MAX} persistent volumes"
    lacking = sum((request.requests for request in requests), Resources()).lacking(node.free)
    return f"node {node_id} lacks {' and '.join(lacking)} for the volume's containers" if lacking else ""
