"""Check that a project's local and pushed images match the architecture of the nodes that may run them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress

from cloudless.client.compose import docker_cli
from cloudless.client.compose.deployed_project import list_volumes, read_deployed_project
from cloudless.client.compose.observation import to_observed_project
from cloudless.client.compose.placement.conversion_facts import read_deployed_services
from cloudless.client.compose.placement.local_node import find_local_node
from cloudless.client.compose.project_resources import read_inventory
from cloudless.client.operations.artifacts.artifact_inspection import read_architecture
from cloudless.client.operations.artifacts.image_push import ImagePusher
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.convert.inputs_and_outputs import Build, Conversion, DeploymentFacts
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.platforms import (
    add_platform,
    can_run,
    map_image_users,
    merge_machines,
    require_runnable,
)
from cloudless.core.manifest.document import parse_manifest
from cloudless.core.model import NodeInfo, NodeSpec, WorkloadSpec
from cloudless.core.state.cluster_view import Node
from cloudless.errors import InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import node_pb2


class ImagePlatforms:
    """The eligible nodes of each image in a project. `specs` has the desired spec of each service."""

    def __init__(
        self,
        specs: Mapping[str, WorkloadSpec],
        nodes: Sequence[node_pb2.Node],
        observed: ObservedProject,
        facts: DeploymentFacts,
        inventory: Inventory,
    ) -> None:
        self._users = map_image_users(specs, list(map(_decode_node, nodes)), observed, facts)
        self._namespace = observed.namespace
        self._inventory = inventory
        self._nodes = nodes

    @property
    def builds_concurrently(self) -> bool:
        """On a node, concurrent builds could take the memory of the running services."""
        return not find_local_node(self._nodes).is_certain

    def add_to_builds(self, builds: Iterable[Build]) -> list[Build]:
        return [add_platform(build, self._users.get(normalize_image(build.image), ())) for build in builds]

    def create_pusher(
        self, client: Client, list_task_nodes: Callable[[str], Iterable[str]] = lambda image: ()
    ) -> ImagePusher:
        return ImagePusher(
            client,
            self._namespace,
            {image: merge_machines(users) for image, users in self._users.items()},
            list_task_nodes,
        )

    def check_local(self, pusher: ImagePusher, images: Iterable[str]) -> None:
        """Raise RolloutFailed if a service cannot run one of the local images."""
        for image in images:
            users = self._users.get(normalize_image(image), ())
            if not merge_machines(users) or (details := docker_cli.find_image(image)) is None:
                continue
            if self._inventory.is_pushed_version(image, details["Id"]):
                self._check_pushed_image(pusher.client, normalize_image(image))
                continue
            architecture = details.get("Architecture", "")
            # The containerd image store reports only one of an image's platforms.
            if not architecture or not all(can_run(user, architecture) for user in users):
                require_runnable(image, pusher.select_architecture(image), users)

    def check_pushed(self, client: Client, services: Collection[str], replaced: Iterable[str] = ()) -> None:
        """Raise RolloutFailed if one of the services cannot run the newest pushed version of its image.

        The `replaced` images are skipped, because they are about to be pushed.
        """
        for image in sorted(self._users.keys() - set(map(normalize_image, replaced))):
            if any(user.service in services for user in self._users[image]):
                self._check_pushed_image(client, image)

    def _check_pushed_image(self, client: Client, image: str) -> None:
        digest = self._inventory.image_digests.get(image)
        users = [user for user in self._users[image] if user.machines and user.deployed_digest != digest]
        if digest and users:
            require_runnable(image, read_architecture(client, self._namespace, digest), users)


def parse_specs(conversion: Conversion) -> dict[str, WorkloadSpec]:
    """Return the spec of each service. A service that is not being deployed may be invalid, and is then omitted."""
    specs = {}
    for service, manifest in conversion.manifests.items():
        with suppress(InvalidSpec):
            specs[service] = parse_manifest(manifest).spec
    return specs


def read_platforms(client: Client, namespace: str, conversion: Conversion | None = None) -> ImagePlatforms:
    """Read the eligible nodes of the deployed services. The services in `conversion` use their new specs."""
    deployed = read_deployed_project(client, namespace)
    observed = to_observed_project(deployed)
    facts = DeploymentFacts(
        deployed=read_deployed_services(client, deployed),
        volume_nodes={name: volume.node_id for name, volume in list_volumes(client, namespace).items()},
    )
    specs = {service: workload.record.spec for service, workload in observed.services.items()}
    specs |= parse_specs(conversion) if conversion else {}
    nodes = [node for page in pages(client, LIST_NODES, node_pb2.ListNodesRequest()) for node in page.nodes]
    return ImagePlatforms(specs, nodes, observed, facts, read_inventory(client, namespace, deployed))


def require_runnable_pushes(client: Client, namespace: str, services: Collection[str]) -> None:
    """Raise RolloutFailed if one of the deployed services cannot run the newest pushed version of its image."""
    read_platforms(client, namespace).check_pushed(client, services)


def _decode_node(node: node_pb2.Node) -> Node:
    return Node(id=node.id, spec=codec.from_message(node.spec, NodeSpec), info=codec.from_message(node.info, NodeInfo))
