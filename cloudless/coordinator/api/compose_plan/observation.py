"""Read the parts of the cluster state that the plan of a Compose project depends on."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from cloudless.coordinator.identity.caller import allowed_namespaces, may_see
from cloudless.core.artifacts.artifact_catalog import list_artifacts
from cloudless.core.artifacts.replica_placement import is_lost, list_reachable
from cloudless.core.compose.convert.inputs_and_outputs import (
    BindFacts,
    DeployedService,
    DeploymentFacts,
)
from cloudless.core.compose.convert.network_drives import list_shared_drives
from cloudless.core.compose.convert.network_features.facts import NetworkFacts, build_network_facts
from cloudless.core.compose.convert.placement import NODE_LABEL
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.core.compose.plan.metadata import select_host_path_node
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.project_record import RECORD_CONFIG, ProjectRecord, decode_record
from cloudless.core.compose.safeguards.detached_volumes import VolumeInputs
from cloudless.core.compose.self_contained.inputs_and_outputs import NamespaceFacts, Requirement
from cloudless.core.identity.privileges import is_privileged
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactKind, WorkloadRecord, WorkloadSpec
from cloudless.core.secrets import find_secret, list_secrets, map_users
from cloudless.core.state.cluster_view import View, feature_level_of
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.core.volumes.status import list_volumes


def observe_namespace(view: View, observed: ObservedProject) -> NamespaceFacts:
    namespace, inventory = observed.namespace, _build_inventory(view, observed.namespace)
    specs = {service: workload.record.spec for service, workload in observed.services.items()}
    volumes = [volume for volume in list_volumes(view) if volume.namespace == namespace]
    mounted = (mount.claim for spec in specs.values() for mount in spec.volumes if mount.claim)
    nodes = view.nodes.values()
    deployment = DeploymentFacts(
        namespace=namespace,
        pushed_folders=inventory.folders,
        volumes=frozenset(volume.name for volume in volumes if volume.state != COPY),
        claims=read_record(view, namespace).claims,
        image_ports={service: ports for service, spec in specs.items() if (ports := _list_routed_ports(spec))},
        nodes={service: spec.placement.node_selector.get(NODE_LABEL, "") for service, spec in specs.items()},
        deployed={service: _observe_service(view, workload.record) for service, workload in observed.services.items()},
        volume_nodes={volume.name: volume.node_id for volume in volumes if volume.node_id and volume.state != COPY},
        bind_mounts=_observe_bind_mounts(view, namespace),
        can_publish_ports=not nodes
        or not all(node.info and node.info.network and node.info.network.plain for node in nodes),
        networks=_observe_networks(view, namespace),
        feature_level=feature_level_of(view),
    )
    return NamespaceFacts(
        deployment=replace(deployment, host_path_node=_choose_host_path_node(view, namespace, deployment)),
        inventory=inventory,
        taken_volumes=frozenset((*(volume.name for volume in volumes), *mounted)),
        only_node=next(iter(view.nodes)) if len(nodes) == 1 else "",
    )


def _choose_host_path_node(view: View, namespace: str, facts: DeploymentFacts) -> str:
    usable = {
        node.id: node.info.capacity.memory_mb
        for node in view.nodes.values()
        if node.info and node.schedulable and "docker" in node.info.executors and not node.spec.taints
    }
    return select_host_path_node(read_record(view, namespace), facts, view.nodes, usable)


def _observe_service(view: View, record: WorkloadRecord) -> DeployedService:
    tasks = (view.tasks[task_id] for task_id in view.tasks_of(record.namespace, record.name))
    return DeployedService(
        pinned_node=record.spec.placement.node_selector.get(NODE_LABEL, ""),
        group=record.spec.placement.group,
        nodes=tuple(sorted({task.desired.node_id for task in tasks if task.active})),
        shared_drives=list_shared_drives(record),
    )


def _observe_bind_mounts(view: View, namespace: str) -> BindFacts | None:
    location = read_record(view, namespace).bind_mounts
    if location is None:
        return None
    node = view.nodes.get(location.node)
    return BindFacts(location=location, node_labels=node.labels if node is not None else {NODE_LABEL: location.node})


def _observe_networks(view: View, namespace: str) -> NetworkFacts:
    records = (workload.record for workload in view.workloads.values())
    services = ((record.namespace, record.spec.service) for record in records if not record.deleted_at_ms)
    sees_all = not allowed_namespaces()
    return build_network_facts(namespace, services, sees_all=sees_all, is_privileged=is_privileged(view, namespace))


def _build_inventory(view: View, namespace: str) -> Inventory:
    artifacts = [stored.record for stored in list_artifacts(view, namespace) if not stored.newest.pending]
    images = [artifact for artifact in artifacts if artifact.kind is ArtifactKind.IMAGE]
    return Inventory(
        images=frozenset(image.name for image in images),
        lost_images=frozenset(image.name for image in images if is_lost(view, image.versions[-1])),
        unavailable_images=frozenset(image.name for image in images if not list_reachable(view, image.versions[-1])),
        folders=frozenset(artifact.name for artifact in artifacts if artifact.kind is ArtifactKind.FOLDER),
        secrets=frozenset(stored.record.name for stored in list_secrets(view, namespace, Kind.SECRET)),
        configs=frozenset(stored.record.name for stored in list_secrets(view, namespace, Kind.CONFIG)),
    )


def read_record(view: View, namespace: str) -> ProjectRecord:
    stored = find_secret(view, namespace, RECORD_CONFIG, Kind.CONFIG)
    return (decode_record(stored.newest.sealed) if stored else None) or ProjectRecord()


def _list_routed_ports(spec: WorkloadSpec) -> tuple[int, ...]:
    """Return the ports that a workload's routes point to. They replace the ports that the image exposes."""
    routed = {route.port for route in spec.service.routes} if spec.service else set()
    return tuple(port.container_port or port.host_port for port in spec.ports if port.name in routed)


def observe_volumes(
    view: View, desired: DesiredProject, observed: ObservedProject, claims: Mapping[str, str]
) -> VolumeInputs:
    """Collect the inputs for detecting stranded data. They omit the projects that the caller may not see."""
    namespace = observed.namespace
    current = [volume for volume in list_volumes(view) if volume.state != COPY]
    volumes = [(volume.namespace, volume.name) for volume in current]

    def list_reported_paths(workload: str) -> list[str]:
        reports = (view.tasks[task_id].observed for task_id in sorted(view.tasks_of(namespace, workload), reverse=True))
        return next((list(report.declared_paths) for report in reports if report and report.declared_paths), [])

    def list_records() -> list[tuple[str, ProjectRecord]]:
        return [(other, read_record(view, other)) for other in sorted(dict(volumes)) if may_see(other)]

    return VolumeInputs(
        desired=desired,
        observed=observed,
        record=read_record(view, namespace),
        volumes=[name for other, name in volumes if other == namespace],
        claims=claims,
        created_at_ms={volume.name: volume.created_at_ms for volume in current if volume.namespace == namespace},
        node_ids={volume.name: volume.node_id for volume in current if volume.namespace == namespace},
        list_reported_paths=list_reported_paths,
        list_records=list_records,
        has_volume=lambda other, name: (other, name) in volumes,
    )


def compare_configs(view: View, namespace: str, requirements: Iterable[Requirement]) -> Iterator[Requirement]:
    """Drop the configs that are stored with the same content, and mark the other configs as certain.

    The result reveals whether a guessed content is correct, so only use it for callers who may read configs in full.
    """
    for requirement in requirements:
        stored = find_secret(view, namespace, requirement.name, Kind.CONFIG) if requirement.kind == "config" else None
        if stored is None:
            yield requirement
        elif hashlib.sha256(stored.newest.sealed).digest() != requirement.digest:
            yield replace(requirement, is_certain=True)


def list_outdated(view: View, namespace: str, requirements: Iterable[Requirement]) -> set[str]:
    """Return the names of the workloads that use an outdated version of one of the project's secrets or configs."""
    own = {(requirement.kind, requirement.name) for requirement in requirements}
    return {
        workload
        for kind in (Kind.SECRET, Kind.CONFIG)
        for (_, name), users in map_users(view, namespace, kind).items()
        if (kind.value, name) in own and (stored := find_secret(view, namespace, name, kind))
        for workload, version in users.items()
        if version != stored.newest.number
    }


def list_foreign_users(view: View, observed: ObservedProject, requirement: Requirement) -> list[str]:
    """Return the workloads outside the project that use a secret or config."""
    if requirement.kind not in ("secret", "config"):
        return []
    users = map_users(view, observed.namespace, Kind[requirement.kind.upper()]).get(
        (observed.namespace, requirement.name), {}
    )
    return [workload.record.name for workload in observed.foreign if workload.record.name in users]
