"""Pin services to the node that has what they need: a host path, a Docker volume or a server on the host.

A host path or external volume is expected on the first of these nodes: the one that the constraints select, the one on
which the service is deployed, the one to which another service with that path is pinned, the one that was chosen for
the project earlier, the one on which `up` runs, the cluster's only node, or, for a new project, the ready node with the
most memory.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.compose.convert.colocation.groups import is_spread
from cloudless.core.compose.convert.colocation.links import Drafts, list_gateway_names
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts, ServiceGroup
from cloudless.core.compose.convert.manifest_draft import DOCKER_VOLUME_PREFIX, ManifestDraft
from cloudless.core.compose.convert.path_index import PathIndex
from cloudless.core.compose.convert.placement import (
    NODE_LABEL,
    has_explicit_placement,
    list_required_labels,
    select_volumes,
)
from cloudless.core.model.container import HOST_GATEWAY

_PIN_NODE_HINT = "select the node with `deploy: {placement: {constraints: [node.id == NODE]}}`"


def pin_to_mounts(drafts: Drafts, facts: DeploymentFacts) -> None:
    """Pin the services that mount host paths or Docker volumes, unless the Compose file selects their nodes."""
    pins = PathIndex()

    def index_pin(rank: int, draft: ManifestDraft) -> None:
        for node in _list_pins([draft], facts):
            for _, resource in draft.node_mounts:
                pins.add(resource, (rank, node))

    for rank, draft in enumerate(drafts.values()):
        index_pin(rank, draft)
    for rank, draft in enumerate(drafts.values()):
        if draft.node_mounts and not has_explicit_placement(draft):
            partners = sorted(entry for _, resource in draft.node_mounts for entry in pins.list_overlapping(resource))
            _pin_to_mounts(draft, [node for _, node in partners], facts)
            index_pin(rank, draft)


def pin_to_gateways(drafts: Drafts, groups: Sequence[ServiceGroup], facts: DeploymentFacts) -> None:
    """Pin the services that use `host-gateway`, unless the Compose file selects their nodes."""
    members: dict[str, list[ManifestDraft]] = {}
    placed: set[str] = set()
    for group in groups:
        group_drafts = [drafts[service] for service in group.services]
        members |= dict.fromkeys(group.services, group_drafts)
        if any(map(has_explicit_placement, group_drafts)):
            placed.update(group.services)
    for service, draft in drafts.items():
        if list_gateway_names(draft) and not has_explicit_placement(draft):
            default = "" if service in placed else (facts.nodes or {}).get(service, "")
            _pin_to_gateway(draft, members.get(service, [draft]), default, facts)


def _pin_to_mounts(draft: ManifestDraft, partner_nodes: Sequence[str], facts: DeploymentFacts) -> None:
    """Pin a service to the node that has its host paths and Docker volumes. Other nodes have different data or none."""
    chosen = "" if draft.service.key in facts.deployed else facts.host_path_node
    default = chosen or (facts.nodes or {}).get(draft.service.key, "")
    bound = list_required_labels(draft).get(NODE_LABEL, "")
    # A service that is already deployed may have written to the paths of its node.
    partner_pins = () if draft.service.key in facts.deployed else partner_nodes
    node = _find_deployed_pin(draft, facts) or bound or next(iter(partner_pins), default)
    for source, resource in draft.node_mounts:
        is_volume = resource.startswith(DOCKER_VOLUME_PREFIX)
        subject = f"the external {resource}" if is_volume else f"the host path {resource}"
        limitation = f"{subject} is local to one node" if is_volume else f"{subject} is not uploaded"
        if facts.nodes is None:
            source.mark_different(
                f"{limitation}; `compose up` pins the service to the node where it exists", subject=resource
            )
        elif not node:
            kind = "volume" if is_volume else "path"
            source.reject(f"{limitation}, so the service must run on the node that has this {kind}; {_PIN_NODE_HINT}")
        elif bound not in ("", node):
            source.reject(
                f"{subject} is on node {node}, but the project's bind mounts are on node {bound}; "
                f"copy the data to node {bound} and {_PIN_NODE_HINT}"
            )
        else:
            draft.put("placement.nodeSelector", {NODE_LABEL: node})
            source.mark_different(
                f"{limitation} and must exist on node {node}, to which the service is "
                f"pinned; if your data is on another node, {_PIN_NODE_HINT}"
                if node == chosen
                else f"the service is pinned to node {node}, because {subject} is on that node",
                subject=resource,
            )


def _pin_to_gateway(
    draft: ManifestDraft, members: Sequence[ManifestDraft], default: str, facts: DeploymentFacts
) -> None:
    """Pin a service that uses `host-gateway`, so that the name always refers to the same machine.

    `default` is the local or only node, or "" if no node may be chosen. However, a deployed service stays where it
    is, and so does its data.
    """
    node = list_required_labels(draft).get(NODE_LABEL, "")
    if not node and default:
        node = _find_deployed_pin(draft, facts)
        if not node and not _needs_several_nodes(draft, facts):
            node = next(_list_current_nodes(draft, members, facts), default)
        if node:
            draft.put("placement.nodeSelector", {NODE_LABEL: node})
    for host in draft["extra_hosts"]:
        name, _, address = host.value.partition("=")
        if address == HOST_GATEWAY and node:
            host.mark_different(f"the service is pinned to node {node}, so that {name} always refers to that machine")
        elif address == HOST_GATEWAY:
            host.mark_different(
                f"{name} refers to the node that runs the service, which may not be this machine; {_PIN_NODE_HINT}"
            )


def _needs_several_nodes(draft: ManifestDraft, facts: DeploymentFacts) -> bool:
    """Return whether a pin would separate replicas from their volumes or nodes, or keep replicas from starting."""
    deployed = facts.deployed.get(draft.service.key)
    nodes = {
        *select_volumes(draft.name, draft.spec, facts.volume_nodes).values(),
        *(deployed.nodes if deployed else ()),
    }
    return len(nodes) > 1 or (draft.spec.get("replicas", 1) > 1 and is_spread(draft, stack=False))


def _find_deployed_pin(draft: ManifestDraft, facts: DeploymentFacts) -> str:
    deployed = facts.deployed.get(draft.service.key)
    return deployed.pinned_node if deployed is not None else ""


def _list_pins(drafts: Sequence[ManifestDraft], facts: DeploymentFacts) -> Iterator[str]:
    """Return the nodes that the services are pinned to, or will stay pinned to because of their mounts."""
    pins = (
        list_required_labels(draft).get(NODE_LABEL) or (_find_deployed_pin(draft, facts) if draft.node_mounts else "")
        for draft in drafts
    )
    return filter(None, pins)


def _list_current_nodes(
    draft: ManifestDraft, members: Sequence[ManifestDraft], facts: DeploymentFacts
) -> Iterator[str]:
    """Yield the nodes that a service or its group already uses, starting with the node that is hardest to leave."""
    yield from select_volumes(draft.name, draft.spec, facts.volume_nodes).values()
    yield from _list_pins(members, facts)
    for member in members:
        yield from select_volumes(member.name, member.spec, facts.volume_nodes).values()
    for member in members:
        yield from facts.deployed[member.service.key].nodes if member.service.key in facts.deployed else ()
