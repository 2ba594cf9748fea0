"""The containers and volumes that a takeover moves from the local Docker to the cluster."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.migration.local_docker import docker_project
from cloudless.client.compose.migration.local_docker.docker_project import Container
from cloudless.client.compose.migration.takeover.anonymous_data import AnonymousData, plan_anonymous_data
from cloudless.client.compose.migration.takeover.hostnames import collect_hostnames
from cloudless.client.compose.migration.takeover.local_project import LocalProject, find_handed_back_project
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.hand_back.record import HandBackRecord
from cloudless.core.compose.plan.conversion import select_services


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverPlan:
    """A plan that is not accepted only stores that decision, or ends a hand-back with the cluster's data.

    `containers`: the old containers, in start order.
    `volumes`: maps each claim that gets local data to its Docker volume name or path.
    `existing_volumes`: maps each volume that the cluster already has, and keeps, to its node.
    `decided_claims`: the claims that the user has already made a decision about.
    `anonymous`: the anonymous volumes that the new services need, and their destinations.
    `hand_back`: set if the project was handed back to Docker Compose.
    `replaced_volumes`: maps each volume whose data the local data replaces after a hand-back to its node.
    """

    containers: Sequence[Container] = ()
    volumes: Mapping[str, str] = field(default_factory=dict)
    existing_volumes: Mapping[str, str] = field(default_factory=dict)
    decided_claims: frozenset[str] = frozenset()
    anonymous: Sequence[AnonymousData] = ()
    hand_back: HandBackRecord | None = None
    replaced_volumes: Mapping[str, str] = field(default_factory=dict)
    is_accepted: bool = False

    @property
    def hostnames(self) -> dict[str, str]:
        """Return the names that the new services keep. `--no-take-over` resumes with a killed takeover's copies."""
        return collect_hostnames(self.containers) if self.is_accepted or self.existing_volumes else {}

    def map_sources(self) -> dict[str, dict[str, str]]:
        """Map each new cluster volume to the Docker volumes or paths that provide its data.

        The result maps each directory of a new volume to the Docker volume or path that it is copied from.
        """
        sources = {claim: docker_project.map_source(source) for claim, source in self.volumes.items()}
        for data in self.anonymous:
            if data.volume and data.volume not in self.existing_volumes:
                sources.setdefault(data.volume, {})[data.directory] = data.docker_volume
        return sources


def plan_takeover(cluster: ClusterFacts, full_conversion: Conversion, local: LocalProject) -> TakeoverPlan:
    services = select_services(full_conversion, ()).manifests
    order = {service: position for position, service in enumerate(services)}
    containers = sorted(local.containers, key=lambda container: order.get(container.service, len(order)))
    return TakeoverPlan(
        containers=containers,
        volumes=local.volumes,
        existing_volumes=local.existing_volumes,
        decided_claims=local.decided_claims,
        anonymous=plan_anonymous_data(cluster, full_conversion, containers, local.volumes),
    )


def plan_replacement(prepared: PreparedProject, record: HandBackRecord) -> TakeoverPlan:
    """Plan the takeover after a hand-back. It replaces the volumes that have local data, and keeps the others."""
    plan = plan_takeover(prepared.cluster, prepared.full_conversion, find_handed_back_project(prepared, record))
    sources = plan.map_sources()
    nodes = {name: volume.node_id for name, volume in prepared.cluster.volumes.items()}
    return replace(
        plan,
        existing_volumes={name: node_id for name, node_id in nodes.items() if name not in sources},
        replaced_volumes={name: node_id for name, node_id in nodes.items() if name in sources},
        hand_back=record,
        is_accepted=True,
    )


def describe_takeover(project: str, plan: TakeoverPlan) -> Iterator[str]:
    running = ", ".join(container.name for container in plan.containers if container.is_running)
    state = f"is running project {project}: {running}" if running else f"has previously run project {project}"
    yield f"Docker on this machine {state}"
    if plan.volumes:
        yield f"  volumes to take over: {', '.join(plan.volumes.values())}"
    for data in plan.anonymous:
        if data.volume and data.volume not in plan.existing_volumes:
            yield (
                f"  the anonymous volume at {data.path} in container {data.container.name} will be copied to the "
                "cluster"
            )
    copied = {source for sources in plan.map_sources().values() for source in sources.values()}
    for container in plan.containers:
        for path, volume in container.anonymous:
            if volume not in copied and docker_project.contains_data(container, path):
                yield (
                    f"  the data at {path} in container {container.name} will not be copied; it is in "
                    f"anonymous volume {volume}"
                )
                yield f"    to copy this data, mount a new named volume at {path} in the Compose file"
