"""NodeService handlers that list, cordon, drain, label, taint and remove nodes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.state_access import (
    StateAccess,
    WriteDecision,
    check_revision,
    not_found,
    paginate,
    parse_selector,
    serialize_request,
    with_puts,
)
from cloudless.coordinator.api.taints import change_taints, check_taints
from cloudless.coordinator.identity.caller import allowed_namespaces, may_see
from cloudless.coordinator.monitoring.problems.messages import to_messages
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.core import keys
from cloudless.core.backups.volumes.catalog import find_storage_node, list_repositories, list_restorable
from cloudless.core.manifest.names import LABEL_DESCRIPTION, LABEL_LENGTH_MAX, is_label_name
from cloudless.core.model import NodeInfo, NodeSpec, TaskDesired, WorkloadMode
from cloudless.core.model.node import PUBLIC_ADDRESS_LABEL, REBOOT_LABEL
from cloudless.core.model.storage.standby_download import redact_download_failure
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.network.external_access.firewall_report import list_cluster_commands
from cloudless.core.network.external_access.node_network_status import redact_faults
from cloudless.core.network.public_dns.node_addresses import parse_addresses
from cloudless.core.orchestration import summarize_node
from cloudless.core.orchestration.volumes.image_volumes import has_lasting_data
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.scheduling import describe_taint
from cloudless.core.scheduling.node_equivalence import NUMERIC_LABELS, millionths
from cloudless.core.standbys.evacuations import can_drain
from cloudless.core.state import Node, View
from cloudless.core.volumes.image_volumes import IMAGE_MOUNT
from cloudless.core.volumes.names import build_volume_name
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict, FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import node_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

LABELS_MAX = 64
TAINTS_MAX = 32
DRAIN_MAX_S = 30 * 86_400.0


class NodeHandlers:
    """Handle the RPCs of NodeService.

    `silence_s` returns the seconds since a node's last heartbeat, or None if no heartbeat was ever received.
    """

    def __init__(
        self, access: StateAccess, silence_s: Callable[[str], float | None], problems: ProblemMonitor | None = None
    ) -> None:
        self._problems = problems or ProblemMonitor(access.replica, access.clock)
        self._access = access
        self._seconds_since_heartbeat = silence_s

    async def ListNodes(self, request: pb.ListNodesRequest, context: Any) -> pb.ListNodesResponse:
        selector = parse_selector(request.selector)
        view = await self._access.read_view(request.read, context)
        names = [node_id for node_id in view.nodes if self._matches(view, node_id, selector)]
        page, token = paginate(names, request.page_token, request.limit)
        return pb.ListNodesResponse(header=self._access.header(), nodes=self._to_nodes(view, page), next_token=token)

    async def GetNode(self, request: pb.GetNodeRequest, context: Any) -> pb.GetNodeResponse:
        view = await self._access.read_view(request.read, context)
        find_node(view, request.node_id)
        return pb.GetNodeResponse(header=self._access.header(), node=self._to_nodes(view, [request.node_id])[0])

    async def UpdateNode(self, request: pb.UpdateNodeRequest, context: Any) -> pb.UpdateNodeResponse:
        check_node_request(request)

        def decide(view: View) -> WriteDecision:
            is_new = request.create and request.node_id not in view.nodes
            node = Node(request.node_id) if is_new else find_node(view, request.node_id)
            check_revision(_revision(node), request.options, f"node {node.id}")
            spec, summary = _build_spec(node.spec, request, self._access.clock.wall_ms())
            if len(spec.labels) > LABELS_MAX:
                raise InvalidSpec(
                    [FieldViolation("set_labels", f"node {node.id} would have more than {LABELS_MAX} labels")]
                )
            if len(spec.taints) > TAINTS_MAX:
                raise InvalidSpec(
                    [FieldViolation("set_taints", f"node {node.id} would have more than {TAINTS_MAX} taints")]
                )
            if spec == node.spec and node.spec_revision:
                return WriteDecision(None, {})
            key = keys.node_spec(node.id)
            change = Change(
                puts=(PutRecord(key, spec),),
                preconditions=(
                    Precondition(key, node.spec_revision),
                    Precondition(keys.node_info(node.id), node.info_revision),
                ),
                reason=summary,
            )
            return WriteDecision(with_puts(change, self._access.event("NodeUpdated", f"node/{node.id}", summary)), {})

        content = _serialize_without_request_id(request)
        # Cordon and drain only replace a small record, and operators need them to repair a full cluster.
        written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
        view = self._access.view
        return pb.UpdateNodeResponse(
            header=self._access.header(written.revision),
            node=self._to_nodes(view, [request.node_id])[0],
            bound_tasks=_list_node_bound_tasks(view, request.node_id) if request.draining else [],
        )

    async def RemoveNode(self, request: pb.RemoveNodeRequest, context: Any) -> pb.RemoveNodeResponse:
        def decide(view: View) -> WriteDecision:
            node = find_node(view, request.node_id)
            check_revision(_revision(node), request.options, f"node {node.id}")
            if node.reachable:
                raise Conflict(
                    f"node {node.id} cannot be removed because its agent sent a heartbeat recently; a running agent "
                    "would register the node again",
                    hint="drain the node, stop its agent, and then remove the node; if you just stopped the "
                    "agent, wait a minute",
                )
            revisions = (
                (keys.node_spec(node.id), node.spec_revision),
                (keys.node_info(node.id), node.info_revision),
                (keys.node_status(node.id), node.status_revision),
            )
            message = "the node was removed from the cluster"
            if task_count := sum(not view.tasks[task_id].ended for task_id in view.tasks_on(node.id)):
                message += f" with {task_count} task(s) still assigned to it"
            if node.info is not None and node.info.volumes:
                message += f"; {len(node.info.volumes)} persistent volumes remain on the node's disk"
            change = Change(
                deletes=tuple(key for key, revision in revisions if revision),
                preconditions=tuple(Precondition(key, revision) for key, revision in revisions),
                reason=f"remove node {node.id}",
            )
            if loss := _describe_stored_backups(view, node.id):
                change = with_puts(change, self._access.event("VolumeBackupsLost", f"node/{node.id}", loss))
            return WriteDecision(with_puts(change, self._access.event("NodeRemoved", f"node/{node.id}", message)), {})

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        return pb.RemoveNodeResponse(header=self._access.header(written.revision))

    def _to_nodes(self, view: View, node_ids: Sequence[str]) -> list[pb.Node]:
        problems = self._problems.list_by_node(node_ids)
        return [self._to_node(view, node_id, problems[node_id]) for node_id in node_ids]

    def _to_node(self, view: View, node_id: str, problems: Sequence[ClusterProblem]) -> pb.Node:
        node = view.nodes[node_id]
        summary = summarize_node(view, node_id)
        silence_s = self._seconds_since_heartbeat(node_id)
        return pb.Node(
            id=node_id,
            # These entries name the volumes of all namespaces, and no client needs them.
            spec=codec.to_message(replace(node.spec, trashed_hostnames=()), objects_pb2.NodeSpec),
            info=codec.to_message(_select_visible_info(node.info), objects_pb2.NodeInfo) if node.info else None,
            status=codec.to_message(node.status, objects_pb2.NodeStatus) if node.status else None,
            phase=summary.phase.value,
            tasks_live=summary.live_tasks,
            reserved=codec.to_message(summary.reserved, objects_pb2.Resources),
            free=codec.to_message(summary.free, objects_pb2.Resources),
            revision=_revision(node),
            last_heard_s=-1.0 if silence_s is None else silence_s,
            cluster_problems=to_messages(problems),
        )

    def _matches(self, view: View, node_id: str, selector: Mapping[str, str]) -> bool:
        if not selector:
            return True
        node = view.nodes[node_id]
        attributes = {"id": node_id, **node.labels}
        if node.info is not None:
            attributes |= {"zone": node.info.zone, "region": node.info.region, "type": node.info.type}
        if "phase" in selector:
            attributes["phase"] = summarize_node(view, node_id).phase.value
        return all(attributes.get(key) == value for key, value in selector.items())


def _select_visible_info(info: NodeInfo) -> NodeInfo:
    """Clients show `firewall_cures` without a warning, so the commands that would expose a service are omitted."""
    if info.network is not None and info.network.firewall_cures:
        network = replace(info.network, firewall_cures=list_cluster_commands(info.network))
        info = replace(info, network=network)
    if info.network is not None:
        info = replace(info, network=replace(info.network, loaded_digests=None))
    return _hide_other_namespaces(replace(info, downloads=None))


def _hide_other_namespaces(info: NodeInfo) -> NodeInfo:
    """Return the node info without the names of objects that the caller may not see."""
    if not allowed_namespaces():
        return info
    if info.network is not None:
        info = replace(info, network=redact_faults(info.network))
    conditions = (replace(redact_download_failure(c), disk=None, memory=None) for c in info.conditions)
    info = replace(info, conditions=tuple(conditions))
    volumes = tuple(volume for volume in info.volumes if may_see(volume.namespace))
    return replace(info, volumes=volumes, trash=tuple(entry for entry in info.trash if may_see(entry.volume.namespace)))


def _list_node_bound_tasks(view: View, node_id: str) -> list[pb.BoundTask]:
    """Return the active tasks that depend on volumes stored on the node."""
    tasks = (view.tasks[task_id].desired for task_id in sorted(view.tasks_on(node_id)) if view.tasks[task_id].active)
    return [
        pb.BoundTask(task_id=task.id, namespace=task.namespace, volume=name)
        for task in tasks
        for name in _list_required_volumes(view, task)
        if not _moves_with_drain(view, task.namespace, name)
    ]


def _moves_with_drain(view: View, namespace: str, name: str) -> bool:
    stored = find_volume(view, namespace, name)
    if stored is None or stored.record.protection is None:
        return False
    return can_drain(view, stored.record)


def _list_required_volumes(view: View, task: TaskDesired) -> list[str]:
    """Return the names of the volumes that pin a task to its current node."""
    volumes, workload = list(task.spec.volumes), view.workloads.get((task.namespace, task.workload))
    is_replicated = workload is not None and workload.record.spec.mode is WorkloadMode.REPLICATED
    if workload is not None and is_replicated and has_lasting_data(view, workload.record, task.slot):
        volumes.append(IMAGE_MOUNT)
    return list(
        dict.fromkeys(
            build_volume_name(task.workload, volume, task.slot) for volume in volumes if volume.name in task.volume_ids
        )
    )


def find_node(view: View, node_id: str) -> Node:
    """Return the node with the given ID.

    Raises NotFound if the node does not exist, and InvalidSpec if the ID is empty.
    """
    if not node_id:
        raise InvalidSpec([FieldViolation("node_id", "is required")])
    node = view.nodes.get(node_id)
    if node is None:
        raise not_found("node", node_id)
    return node


def _build_spec(spec: NodeSpec, request: pb.UpdateNodeRequest, now_ms: int) -> tuple[NodeSpec, str]:
    """Apply an update request to a node spec, and return the new spec with a summary of the changes."""
    actions = []
    if request.HasField("draining"):
        until_ms = now_ms + int(request.drain_deadline_s * 1000) if request.drain_deadline_s else 0
        cordoned = spec.cordoned or request.draining
        spec = replace(spec, draining=request.draining, cordoned=cordoned, drain_until_ms=until_ms)
        spec = replace(spec, drain_since_ms=(spec.drain_since_ms or now_ms) if request.draining else 0)
        within = f" within {request.drain_deadline_s:g} s" if until_ms else ""
        actions.append(f"drain{within}" if request.draining else "stop draining")
    if request.HasField("cordoned"):
        spec = replace(spec, cordoned=request.cordoned)
        actions.append("cordon" if request.cordoned else "uncordon")
    if request.set_labels or request.remove_labels:
        labels = {key: value for key, value in spec.labels.items() if key not in request.remove_labels}
        spec = replace(spec, labels=labels | dict(request.set_labels))
        actions.append("label")
    if not spec.cordoned or request.draining:  # An uncordon or a drain ends an interrupted `node reboot`.
        spec = replace(spec, labels={key: value for key, value in spec.labels.items() if key != REBOOT_LABEL})
    if request.set_taints or request.remove_taints:
        spec = replace(spec, taints=change_taints(spec.taints, request.set_taints, request.remove_taints))
        actions.append("taint " + (", ".join(map(describe_taint, spec.taints)) or "none"))
    return spec, ", ".join(actions) or "nothing"


def check_node_request(request: pb.UpdateNodeRequest) -> None:
    """Validate a node update request, and raise InvalidSpec with all problems found."""
    problems = check_taints(request.set_taints, request.remove_taints, TAINTS_MAX)
    if request.create and not NAME_PATTERN.fullmatch(request.node_id):
        problems.append(FieldViolation("node_id", "must consist of 1 to 63 characters from a-z, 0-9, '-' and '.'"))
    if len(request.set_labels) > LABELS_MAX:
        problems.append(FieldViolation("set_labels", f"must have at most {LABELS_MAX} labels"))
    if len(request.remove_labels) > LABELS_MAX:
        problems.append(FieldViolation("remove_labels", f"must have at most {LABELS_MAX} labels"))
    if problems:
        raise InvalidSpec(problems)  # do not report each entry of an oversized request
    for key, value in request.set_labels.items():
        if not is_label_name(key):  # no manifest could select this label
            problems.append(FieldViolation(f"set_labels[{key[:40]!r}]", f"the key must be {LABEL_DESCRIPTION}"))
        elif len(value) > LABEL_LENGTH_MAX:
            problems.append(FieldViolation(f"set_labels[{key!r}]", f"must have at most {LABEL_LENGTH_MAX} characters"))
        elif key in NUMERIC_LABELS and millionths(value, NUMERIC_LABELS[key]) is None:
            problems.append(
                FieldViolation(f"set_labels[{key!r}]", f"must be a number from 0 to {NUMERIC_LABELS[key]:g}")
            )
        elif key == PUBLIC_ADDRESS_LABEL:
            try:
                parse_addresses(value)
            except ValueError:
                problems.append(
                    FieldViolation(f"set_labels[{key!r}]", "must be one or more IP addresses, separated by commas")
                )
    if not 0 <= request.drain_deadline_s <= DRAIN_MAX_S:  # also rejects NaN
        problems.append(
            FieldViolation("drain_deadline_s", f"must be between 0 (no deadline) and {DRAIN_MAX_S:.0f} seconds")
        )
    elif request.drain_deadline_s and not request.draining:
        problems.append(FieldViolation("drain_deadline_s", "is allowed only when draining"))
    if request.HasField("cordoned") and not request.cordoned and request.draining:
        problems.append(
            FieldViolation("cordoned", "a draining node is always cordoned; to stop the drain, uncordon the node")
        )
    if problems:
        raise InvalidSpec(problems)


def _serialize_without_request_id(request: pb.UpdateNodeRequest) -> bytes:
    """Serialize a node update request without its request ID."""
    without_id = pb.UpdateNodeRequest()
    without_id.CopyFrom(request)
    without_id.options.request_id = ""
    content: bytes = without_id.SerializeToString(deterministic=True)
    return content


def _revision(node: Node) -> int:
    return max(node.spec_revision, node.info_revision, node.status_revision)


def _describe_stored_backups(view: View, node_id: str) -> str:
    """Describe the volume backups that leave the cluster with a node, or return "" if there are none."""
    count = sum(
        len(list_restorable(view, repository))
        for repository in list_repositories(view)
        if (storage := find_storage_node(repository)) is not None and storage.node_id == node_id
    )
    return f"{count} volume backup(s) on the removed node's disk are no longer available" if count else ""
