"""Report the node of each service, and the services that must share a node but do not."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.convert.placement import select_volumes

NodesByService = Mapping[str, Sequence[str]]


@dataclass(frozen=True, slots=True, kw_only=True)
class ServicePlacement:
    """The nodes that run a service, and the reason. `nodes` is empty if the service has no task or no node fits."""

    nodes: tuple[str, ...]
    reason: str


def build_placements(conversion: Conversion, nodes: NodesByService) -> dict[str, ServicePlacement]:
    return {
        service: ServicePlacement(nodes=tuple(nodes.get(service, ())), reason=conversion.placement_reasons[service])
        for service in conversion.manifests
    }


def describe_separations(
    conversion: Conversion, nodes: NodesByService, volume_nodes: Mapping[str, str]
) -> Iterator[str]:
    """Yield a warning for each group of services that is on several nodes. `conversion` must cover all services."""
    for group in conversion.groups:
        volumes = {service: _select_volumes(conversion, service, volume_nodes) for service in group.services}
        located: dict[str, list[str]] = {}
        for service in group.services:
            for node in sorted({*nodes.get(service, ()), *volumes[service].values()}):
                located.setdefault(node, []).append(service)
        if len(located) > 1:
            listed = "; ".join(f"{', '.join(services)} on {node}" for node, services in sorted(located.items()))
            stored = {name: node for mounted in volumes.values() for name, node in mounted.items()}
            fix = _suggest_fix(conversion.namespace, stored)
            yield f"these services are on different nodes ({listed}), although {group.describe()}; {fix}"


def _suggest_fix(namespace: str, volumes: Mapping[str, str]) -> str:
    nodes = sorted(volumes.values())
    if len(set(nodes)) > 1:
        target = max(nodes, key=nodes.count)
        # A move takes the other volumes of the placement group on the same node with it.
        by_node = {node: name for name, node in sorted(volumes.items(), reverse=True) if node != target}
        commands = (f"`cloudless volume move {namespace}/{name} --to {target}`" for name in by_node.values())
        return f"each service stays with its data until you run {' and '.join(commands)}"
    return (
        "the cluster moves them to one node unless their placement, their host paths or a lack of capacity prevents "
        "it; run `cloudless compose ps` to check"
    )


def _select_volumes(conversion: Conversion, service: str, volume_nodes: Mapping[str, str]) -> dict[str, str]:
    manifest = conversion.manifests[service]
    return select_volumes(manifest["metadata"]["name"], manifest["spec"], volume_nodes)
