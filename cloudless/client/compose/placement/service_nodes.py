"""Find the node of each service after `compose up`, or predict it for `compose plan`.

Both commands warn about services that must share a node but do not.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from cloudless.client.compose.deployed_project import list_tasks, list_volumes
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.placement.conversion_facts import select_active
from cloudless.client.compose.safeguards.common_ports import plan_with_free_ports
from cloudless.client.progress import warn
from cloudless.client.transport.read_cache import prefetch_meanwhile
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.builds import group_builds
from cloudless.core.compose.plan.inventory import strip_missing_references
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.plan.placement import ServicePlacement, build_placements, describe_separations
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload, Task


def read_placements(client: Client, prepared: PreparedProject) -> dict[str, ServicePlacement]:
    """Return where the selected services run. A service that has exited is reported with the node of its last task."""
    tasks = list_tasks(client, prepared.namespace)
    names = _map_workload_names(prepared.full_conversion)
    nodes = {service: _list_nodes(select_active(tasks, name)) for service, name in names.items()}
    volumes = list_volumes(client, prepared.namespace)
    _warn_about_separations(prepared.full_conversion, nodes, volumes)
    last_nodes = {task.desired.workload: [task.desired.node_id] for task in tasks}
    nodes = {service: nodes[service] or last_nodes.get(name, []) for service, name in names.items()}
    reasons = prepared.explain_placements(_map_volume_nodes(volumes))
    return build_placements(replace(prepared.conversion, placement_reasons=reasons), nodes)


def predict_placements(
    client: Client, prepared: PreparedProject, planned: Sequence[PlannedWorkload]
) -> dict[str, ServicePlacement]:
    """Return where the selected services would run, given the current load of the nodes."""
    nodes = _predict_service_nodes(client, prepared, planned)
    _warn_about_separations(prepared.full_conversion, nodes, prepared.cluster.volumes)
    return build_placements(prepared.conversion, nodes)


def predict_image_nodes(client: Client, prepared: PreparedProject, image: str) -> list[str]:
    """Return the nodes that would run an image under any name from the same build, or none if the plan fails."""
    if len(prepared.cluster.nodes) == 1:
        return [prepared.cluster.nodes[0].id]
    groups = ({normalize_image(build.image) for build in group} for group in group_builds(prepared.builds))
    names = next((group for group in groups if image in group), {image})
    manifests = prepared.conversion.manifests
    services = [service for service in manifests if normalize_image(manifests[service]["spec"]["image"]) in names]
    with suppress(CloudlessError):
        nodes = _predict_service_nodes(client, prepared, None)
        return sorted({node_id for service in services for node_id in nodes[service]})
    return []


def _predict_service_nodes(
    client: Client, prepared: PreparedProject, planned: Sequence[PlannedWorkload] | None
) -> dict[str, list[str]]:
    dependencies = (manifest["spec"].get("after") for manifest in prepared.conversion.manifests.values())
    if planned is None or any(dependencies):
        manifests = strip_missing_references(prepared.conversion, prepared.cluster.inventory)
        with prefetch_meanwhile(partial(list_tasks, client, prepared.namespace)):
            planned = plan_with_free_ports(client, prepared.conversion, manifests, skip_waits=True)[1]
    plans = {plan.name: plan for plan in planned}
    tasks = list_tasks(client, prepared.namespace)
    nodes = {
        service: _predict_nodes(select_active(tasks, name), plans.get(name, PlannedWorkload()))
        for service, name in _map_workload_names(prepared.full_conversion).items()
    }
    _follow_new_claims(prepared.cluster, prepared.conversion, nodes)
    return nodes


def _predict_nodes(tasks: Sequence[Task], plan: PlannedWorkload) -> list[str]:
    """Apply the first step of a plan. A task that stops before its replacement starts is usually replaced in place."""
    replaced = {start.slot for start in plan.starts}
    if any(field.path.startswith(("placement", "replicas")) for field in plan.fields):
        replaced.update(stop.slot for stop in plan.stops if not stop.workload)
    staying = _list_nodes([task for task in tasks if task.desired.slot not in replaced])
    return sorted({*staying, *(start.node_id for start in plan.starts)})


def _follow_new_claims(cluster: ClusterFacts, conversion: Conversion, nodes: dict[str, list[str]]) -> None:
    """Correct the nodes of services that share a new volume. A plan places each of them as if it created the volume."""
    creators: dict[str, list[str]] = {}
    for service, manifest in conversion.manifests.items():
        claims = [claim for claim in list_values([manifest], "volumes", "claim") if claim not in cluster.volumes]
        if claims and nodes[service]:
            nodes[service] = next((creators[claim] for claim in claims if claim in creators), nodes[service][:1])
            creators.update(dict.fromkeys(claims, nodes[service]))


def _warn_about_separations(
    full_conversion: Conversion, nodes: Mapping[str, Sequence[str]], volumes: Mapping[str, PersistentVolume]
) -> None:
    for warning in describe_separations(full_conversion, nodes, _map_volume_nodes(volumes)):
        warn(warning)


def _map_volume_nodes(volumes: Mapping[str, PersistentVolume]) -> dict[str, str]:
    return {name: volume.node_id for name, volume in volumes.items() if volume.node_id}


def _map_workload_names(conversion: Conversion) -> dict[str, str]:
    return {service: manifest["metadata"]["name"] for service, manifest in conversion.manifests.items()}


def _list_nodes(tasks: Sequence[Task]) -> list[str]:
    return sorted({task.desired.node_id for task in tasks})
