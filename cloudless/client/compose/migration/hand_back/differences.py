"""Describe the data that a hand-back does not copy, and what the cluster does that Docker Compose will not do."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cloudless.client.compose import docker_cli
from cloudless.client.compose.deployed_project import list_tasks
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.migration.hand_back.plan import HandBackPlan
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.convert.local_paths import is_system_path
from cloudless.core.compose.plan.project_workloads import mounts_volume, strip_slot
from cloudless.core.text.folder_names import describe_volume_name


def list_uncopied_data(client: Client, cluster: ClusterFacts, plan: HandBackPlan) -> Iterator[str]:
    """Yield the data that the project's services have written and that Docker Compose will not find on this machine."""
    services = cluster.deployed.services
    recorded = cluster.record.volumes | cluster.record.folders
    for name, volume in cluster.volumes.items():
        is_mounted = any(mounts_volume(workload, name) for workload in services.values())
        is_own = is_mounted or strip_slot(name) in recorded
        if is_own and volume.id and not volume.drive and name not in plan.destinations:
            yield f"volume {describe_volume_name(name)}, which no enabled service mounts"
    for service, workload in services.items():
        mounts = (mount for mount in workload.record.spec.volumes if not mount.read_only and not mount.network_drive)
        places = [mount.volume_name or mount.host_path for mount in mounts if not mount.driver]
        tasks = list_tasks(client, cluster.namespace, workload.record.name) if any(places) else []
        node_id = tasks[-1].desired.node_id if tasks else cluster.own_node
        if node_id != cluster.own_node:
            yield from (f"{place} of {service} on node {node_id}" for place in places if _is_data(place))


def list_differences(cluster: ClusterFacts, full_conversion: Conversion, plan: HandBackPlan) -> Iterator[str]:
    """Yield the clauses that complete the sentence "Docker Compose will not …"."""
    specs, needs = plan.specs, full_conversion.prerequisites
    routes = (route for spec in specs.values() if spec.service for route in spec.service.routes)
    hosts = [host for route in routes for host in route.hosts or ("*",)]
    yield from _describe("serve the routes and certificates of {}; add a proxy, and update the DNS records", hosts)
    if hosts and cluster.own_node:
        yield "be able to use the ports of the cluster's proxy (80 and 443 by default) while this node has a route"
    scheduled = (service for service, spec in specs.items() if spec.schedule and spec.schedule.cron)
    yield from _describe("follow the schedule of {}", scheduled)
    yield from _describe("run the pre-deploy steps of {}", (name for name, spec in specs.items() if spec.pre_deploy))
    values = (*needs.secrets.values(), *needs.configs.values())
    stored = (value.name for value in values if value.external or value.name in needs.secrets)
    yield from _describe("use the values that the cluster stores for {}; it needs local files or variables", stored)
    pushed = (spec.image for spec in specs.values() if cluster.inventory.has_image(spec.image))
    missing = (image for image in pushed if not _has_deployed_image(cluster, image))
    yield from _describe("find the deployed version of image {}; build or load it on this machine", missing)
    if plan.destinations:
        yield "back up or replicate the data; the cluster's backups and standbys get no further changes"


def _is_data(place: str) -> bool:
    return bool(place) and not is_system_path(place)


def _has_deployed_image(cluster: ClusterFacts, image: str) -> bool:
    local = docker_cli.find_image(image)
    return local is not None and cluster.inventory.is_pushed_version(image, local["Id"])


def _describe(template: str, names: Iterable[str]) -> list[str]:
    joined = ", ".join(dict.fromkeys(names))
    return [template.format(joined)] if joined else []
