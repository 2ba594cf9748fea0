"""Choose the platform that an image is built for, and reject an image that none of a service's nodes can run."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core.artifacts.cpu_architectures import ARCH_LABEL, list_incompatible_nodes, list_platforms
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.convert.inputs_and_outputs import Build, DeployedService, DeploymentFacts
from cloudless.core.compose.names import to_object_name
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.project_workloads import strip_slot
from cloudless.core.model import ExecutorKind, ImagePullPolicy, Placement, WorkloadSpec
from cloudless.core.scheduling.node_affinity import matches_term
from cloudless.core.scheduling.taints import BLOCKING_EFFECTS, find_untolerated_taint
from cloudless.core.state.cluster_view import Node
from cloudless.errors import RolloutFailed


@dataclass(frozen=True, slots=True, kw_only=True)
class ImageUser:
    """A service that uses an image.

    `machines` maps its eligible nodes to their architectures, and `current_nodes` run its tasks. `deployed_digest` is
    the pushed version of the image that the service already uses with the same placement.
    """

    service: str
    machines: Mapping[str, str]
    current_nodes: Collection[str] = ()
    deployed_digest: str = ""


def map_image_users(
    specs: Mapping[str, WorkloadSpec], nodes: Sequence[Node], observed: ObservedProject, facts: DeploymentFacts
) -> dict[str, list[ImageUser]]:
    """Return the services that would use a pushed version of each image. The image names are normalized."""
    users: dict[str, list[ImageUser]] = {}
    for service, machines in _map_eligible_nodes(specs, nodes, facts.volume_nodes).items():
        spec, workload = specs[service], observed.services.get(service)
        deployed = (
            _map_digests(workload.record.spec) if workload and _has_same_nodes(workload.record.spec, spec) else {}
        )
        user = ImageUser(
            service=service, machines=machines, current_nodes=facts.deployed.get(service, DeployedService()).nodes
        )
        for image in _map_digests(spec):
            users.setdefault(image, []).append(replace(user, deployed_digest=deployed.get(image, "")))
    return users


def _has_same_nodes(deployed: WorkloadSpec, desired: WorkloadSpec) -> bool:
    """The cluster selects a default for `spread_topology`, which excludes no node."""
    return replace(deployed.placement, spread_topology=desired.placement.spread_topology) == desired.placement


def _map_digests(spec: WorkloadSpec) -> dict[str, str]:
    if spec.executor is not ExecutorKind.DOCKER or spec.image_pull_policy is ImagePullPolicy.ALWAYS:
        return {}
    steps = {normalize_image(step.image): step.image_digest for step in spec.pre_deploy if step.image}
    return {**steps, normalize_image(spec.image): spec.image_digest}


def _map_eligible_nodes(
    specs: Mapping[str, WorkloadSpec], nodes: Sequence[Node], volume_nodes: Mapping[str, str]
) -> dict[str, dict[str, str]]:
    """Return the eligible nodes of each service. The members of a group share a node, as do a sidecar and its owner."""
    eligible = {
        service: list_eligible_nodes(to_object_name(service), spec, nodes, volume_nodes)
        for service, spec in specs.items()
    }
    for service, spec in specs.items():
        for other, other_spec in specs.items():
            is_in_group = spec.placement.group and spec.placement.group == other_spec.placement.group
            if is_in_group or spec.container.sidecar_of.workload == to_object_name(other):
                eligible[service] = (
                    dict(sorted(eligible[service].items() & eligible[other].items())) or eligible[service]
                )
    return eligible


def list_eligible_nodes(
    name: str, spec: WorkloadSpec, nodes: Iterable[Node], volume_nodes: Mapping[str, str]
) -> dict[str, str]:
    """Return the architecture of each node that the workload `name` may run on.

    Temporary obstacles, such as an outage, are ignored, so that they do not change the platform of a build. A rule that
    excludes all remaining nodes is ignored too, so an image for a `platform` that no node has can still be rejected.
    """
    placement = spec.placement
    mounted = {mount.claim or f"{name}.{mount.name}" for mount in spec.volumes if mount.persistent}
    holders = {node_id for volume, node_id in volume_nodes.items() if strip_slot(volume) in mounted}
    eligible = [node for node in nodes if node.info and ExecutorKind.DOCKER.value in node.info.executors]
    eligible = [node for node in eligible if node.id in holders] or eligible
    eligible = [node for node in eligible if _is_allowed(node, placement)] or eligible
    for term in sorted(placement.node_affinity, key=lambda term: term.key == ARCH_LABEL):
        if not term.weight:
            eligible = [node for node in eligible if matches_term(term, node.labels.get(term.key))] or eligible
    return {node.id: node.labels[ARCH_LABEL] for node in eligible if ARCH_LABEL in node.labels}


def _is_allowed(node: Node, placement: Placement) -> bool:
    return (
        node.info is not None
        and (not placement.regions or node.info.region in placement.regions)
        and (not placement.zones or node.info.zone in placement.zones)
        and placement.node_selector.items() <= node.labels.items()
        and find_untolerated_taint(node.spec.taints, placement.tolerations, BLOCKING_EFFECTS) is None
    )


def merge_machines(users: Iterable[ImageUser]) -> dict[str, str]:
    return {node_id: machine for user in users for node_id, machine in user.machines.items()}


def add_platform(build: Build, users: Sequence[ImageUser]) -> Build:
    """Return a build for the platform of the users' nodes, unless it already names a platform.

    Among several architectures, prefer one that all services can use, then the one that they run on, and then the most
    common one.
    """
    machines = merge_machines(users)
    if not machines or any(argument.startswith("--platform=") for argument in build.arguments):
        return build
    shared = {
        node: machine for node, machine in machines.items() if all(machine in user.machines.values() for user in users)
    }
    current = {node: machine for node, machine in shared.items() if any(node in user.current_nodes for user in users)}
    *options, dashes, context = build.arguments
    platform = list_platforms(current or shared or machines)[0]
    return replace(build, arguments=(*options, f"--platform={platform}", dashes, context))


def can_run(user: ImageUser, architecture: str) -> bool:
    """Return whether any eligible node may be able to run an image. Most 64-bit Arm processors also run 32-bit code."""
    if not user.machines or (architecture == "arm" and "aarch64" in user.machines.values()):
        return True
    return len(list_incompatible_nodes(architecture, user.machines)) < len(user.machines)


def require_runnable(image: str, architecture: str, users: Iterable[ImageUser]) -> None:
    """Raise RolloutFailed if a service has no node for the architecture of its image."""
    for user in users:
        if not can_run(user, architecture):
            platforms = list_platforms(user.machines)
            raise RolloutFailed(
                f"image {image} is built for architecture {architecture}, but the nodes that can run service "
                f"{user.service} need {' or '.join(platforms)}; no service was changed",
                hint=f"build or pull the image for {platforms[0]}, and check the service's `platform` and "
                "`build.platforms`",
            )
