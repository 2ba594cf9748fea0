"""Choose the node on which volumes are restored.

A volume is restored next to its current data, or next to the volumes that must share its node. If none of that data is
available, any node that can run the dependent workloads is a candidate, and nodes with enough disk space come first.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from cloudless.core.backups.restores.disk_space import estimate_missing_bytes
from cloudless.core.model import NodeInfo, Resources, RestoreSource, VolumeRecord
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.orchestration.task_transactions import Template
from cloudless.core.orchestration.volumes.colocation import (
    find_dependent_workloads,
    list_placement_group_members,
    select_colocated_names,
)
from cloudless.core.scheduling import FreeCapacity, PlacementRequest
from cloudless.core.scheduling.filters import find_obstacles
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.tasks.node_features import MOVE_VOLUMES, PROTECT_VOLUMES
from cloudless.core.tasks.task_template import build_task_spec
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.claims import list_claimed_nodes, list_stored_volumes
from cloudless.core.volumes.names import NODE_VOLUMES_MAX, is_claim
from cloudless.core.volumes.recovery_state import LOST_NODE_PREFIX
from cloudless.core.volumes.restore_state import find_restore, is_data_available
from cloudless.errors import Conflict, NotFound

REASONS_MAX = 5


def list_related_volumes(view: View, namespace: str, names: Sequence[str]) -> list[VolumeRecord]:
    """Return the records of the named volumes and of all volumes that must be on the same node."""
    records = [stored.record for stored in list_stored_volumes(view, namespace)]
    candidates = [*names, *(record.name for record in records)]
    related = set(names).union(*(select_colocated_names(view, namespace, name, candidates) for name in names))
    return [record for record in records if record.name in related]


def choose_destination(
    view: View, namespace: str, sources: Mapping[str, RestoreSource], free_bytes: Mapping[str, int], node_id: str = ""
) -> NodeInfo:
    """Return the node for the volumes in `sources`. Raises NotFound or Conflict.

    `free_bytes` is the disk space of the nodes that were measured. `node_id` is the user's choice, if any.
    """
    names = list(sources)
    if node_id and node_id not in view.nodes:
        raise NotFound(f"node {node_id} does not exist", hint="run `cloudless node list` to see all nodes")
    related = list_related_volumes(view, namespace, names)
    locations = {record.name: location for record in related if (location := _find_location(view, record))}
    if node_id:
        _require_colocation(namespace, names, locations, node_id)
    node_id = node_id or next((locations[name] for name in (*names, *locations) if name in locations), "")
    if node_id in locations.values():
        reasons = {node_id: _check_agent(view.nodes[node_id], len(names))}
    else:
        candidates = [node_id] if node_id else sorted(view.nodes)
        missing_bytes = estimate_missing_bytes(view, sources, related, free_bytes)
        reasons = _check_nodes(view, namespace, names, related, candidates, missing_bytes)
    for candidate, reason in reasons.items():
        if not reason and (info := view.nodes[candidate].info) is not None:
            return info
    details = "; ".join([f"node {candidate} {reason}" for candidate, reason in reasons.items()][:REASONS_MAX])
    raise Conflict(f"no node can restore volume {names[0]}: {details or 'the cluster has no nodes'}")


def _find_location(view: View, record: VolumeRecord) -> str:
    """Return the node that has a volume's data or is restoring it, or "" if there is no such node."""
    if (restore := find_restore(record)) is not None and restore.node_id in view.nodes:
        return restore.node_id
    return record.node_id if is_data_available(view, record) else ""


def _require_colocation(namespace: str, names: Sequence[str], locations: dict[str, str], node_id: str) -> None:
    for name, location in locations.items():
        if name not in names and location != node_id:
            raise Conflict(
                f"volume {names[0]} must be on the same node as volume {name}, which is on node {location}",
                hint="let the cluster choose the node, or first run "
                f"`cloudless volume move {qualified(namespace, name)} --to {node_id}`",
            )


def _check_nodes(
    view: View,
    namespace: str,
    names: Sequence[str],
    related: Sequence[VolumeRecord],
    node_ids: Sequence[str],
    missing_bytes: Mapping[str, int],
) -> dict[str, str]:
    """Map each node to the reason why it is unsuitable, or to "". The most preferable node comes first."""
    group_names = [*names, *(record.name for record in related)]
    capacity = FreeCapacity(view)
    requests = build_dependent_requests(view, capacity, namespace, group_names)
    incoming = _reserve_other_restores(view, capacity)
    needed = sum((request.requests for request in requests), Resources())
    previous_nodes = {record.node_id.removeprefix(LOST_NODE_PREFIX) for record in related}
    claim_nodes = list_claimed_nodes(view, namespace) if any(map(is_claim, names)) else ()
    is_protected = any(record.protection is not None for record in related)

    def rank(node_id: str) -> tuple[int, ...]:
        node, free = view.nodes[node_id], capacity.nodes.get(node_id)
        return (
            node.info is None or MOVE_VOLUMES not in node.info.capabilities,  # Only root can restore file owners.
            missing_bytes.get(node_id, 0),
            is_protected and (node.info is None or PROTECT_VOLUMES not in node.info.capabilities),
            free is None or not needed.fits_in(free.free),
            node_id not in missing_bytes,
            node_id not in previous_nodes,
            node_id not in claim_nodes,
            not node.schedulable or bool(node.spec.taints),
            incoming[node_id] + len(node.info.volumes if node.info is not None else ()),
        )

    return {
        node_id: _check_agent(view.nodes[node_id], len(names)) or _check_workloads(capacity, node_id, requests)
        for node_id in sorted(node_ids, key=rank)
    }


def _reserve_other_restores(view: View, capacity: FreeCapacity) -> Counter[str]:
    """Account for the tasks that will follow other restores to a new node. Return each node's number of restores."""
    incoming: dict[tuple[str, str], list[str]] = {}
    for (namespace, name), entry in sorted(view.entries_of(VolumeRecord).items()):
        if (restore := find_restore(entry.record)) is None:
            continue
        if restore.node_id in capacity.nodes and restore.agent_id != entry.record.agent_id:
            incoming.setdefault((restore.node_id, namespace), []).append(name)
    counts: Counter[str] = Counter()
    for (node_id, namespace), names in incoming.items():
        counts[node_id] += len(names)
        for request in build_dependent_requests(view, capacity, namespace, names):
            capacity.reserve(request, capacity.nodes[node_id])
    return counts


def build_dependent_requests(
    view: View, capacity: FreeCapacity, namespace: str, names: Sequence[str]
) -> list[PlacementRequest]:
    """Build a request for each task that must run next to the volumes, and mark the tasks they replace as stopping."""
    dependents = {record.name: (record, slots) for record, slots in find_dependent_workloads(view, namespace, names)}
    for member in list_placement_group_members(view, namespace, dependents):
        dependents.setdefault(member.name, (member, range(member.spec.replicas)))
    requests = []
    for record, slots in dependents.values():
        for task_id in sorted(view.tasks_of(namespace, record.name)):
            if view.tasks[task_id].desired.slot in slots:
                capacity.mark_stopping(view.tasks[task_id])
        template = Template(record.task_generation, build_task_spec(record.spec))
        # A workload that is scaled to 0 must be able to run on the node later.
        requests += [build_placement_request(record, template, f"{record.name}-{slot}") for slot in slots or (0,)]
    capacity.index_labels(requests)
    return requests


def _check_agent(node: Node, volume_count: int) -> str:
    if node.info is None or not node.reachable or node.info.stale:
        return "is offline"
    if node.has_old_agent:
        return "needs an upgrade of its agent"
    if len(node.info.volumes) + volume_count > NODE_VOLUMES_MAX:
        return f"has reached the limit of {NODE_VOLUMES_MAX} persistent volumes"
    return ""


def _check_workloads(capacity: FreeCapacity, node_id: str, requests: Sequence[PlacementRequest]) -> str:
    node = capacity.nodes[node_id]
    for request in requests:
        for obstacle in find_obstacles(request, node, capacity.affinity_rules_for(request)):
            if obstacle.code != "workload-affinity":  # The other workload may be waiting for a restore too.
                return f"{obstacle.singular} (service {request.workload})"
    return ""
