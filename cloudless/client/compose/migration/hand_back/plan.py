"""Map the cluster's volumes of a project to the places where Docker Compose expects their data."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from cloudless.client.compose import docker_cli
from cloudless.client.compose.deployed_project import list_tasks
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion, Folder
from cloudless.core.compose.hand_back.anonymous_data import list_own_volumes
from cloudless.core.manifest.document import parse_manifest
from cloudless.core.model import WorkloadSpec
from cloudless.core.tasks.image_volume_paths import normalize_paths
from cloudless.core.volumes.names import build_volume_name, parse_name


@dataclass(frozen=True, slots=True, kw_only=True)
class Replica:
    """A replica that may have anonymous data. `declared` has the known `VOLUME` paths of its image."""

    service: str
    workload: str
    spec: WorkloadSpec
    slot: int
    declared: tuple[str, ...]

    @property
    def label(self) -> str:
        return f"the anonymous volumes of {self.service}-{self.slot + 1}"


@dataclass(frozen=True, slots=True, kw_only=True)
class HandBackPlan:
    """The destinations of a project's data. Only volumes that exist in the cluster are included.

    `named` maps claims to Docker volumes. `destinations` describes the destination of every copied volume. `steps`
    maps the name under which the record lists each destination to the volumes that can provide its data.
    """

    specs: Mapping[str, WorkloadSpec]
    named: Mapping[str, str]
    folders: tuple[Folder, ...]
    replicas: tuple[Replica, ...]
    destinations: Mapping[str, str]
    steps: Mapping[str, Collection[str]]

    def list_filled(self) -> list[tuple[str, str]]:
        """Return the volumes and destinations, except for those that only provide the data of an anonymous volume."""
        return [
            (volume, place)
            for volume, place in self.destinations.items()
            if not self.steps.keys().isdisjoint((self.named.get(volume), volume, place))
        ]

    def omit_steps(self, finished: Collection[str]) -> HandBackPlan:
        steps = {step: volumes for step, volumes in self.steps.items() if step not in finished}
        needed = {volume for volumes in steps.values() for volume in volumes}
        return replace(
            self,
            named={claim: name for claim, name in self.named.items() if name in steps},
            folders=tuple(folder for folder in self.folders if folder.name in steps),
            replicas=tuple(replica for replica in self.replicas if replica.label in steps),
            destinations={volume: place for volume, place in self.destinations.items() if volume in needed},
            steps=steps,
        )


def plan_hand_back(client: Client, cluster: ClusterFacts, full_conversion: Conversion) -> HandBackPlan:
    conversion = full_conversion
    stored = {name for name, volume in cluster.volumes.items() if volume.id and not volume.drive}
    manifests = {service: parse_manifest(document) for service, document in conversion.manifests.items()}
    named = {claim: volume.docker_name for claim, volume in conversion.prerequisites.volumes.items() if claim in stored}
    folders = [folder for name, folder in conversion.prerequisites.folders.items() if name in stored]
    destinations = {claim: f"Docker volume {name}" for claim, name in named.items()}
    destinations |= {folder.name: folder.path for folder in folders}
    steps = {name: {claim} for claim, name in named.items()} | {folder.name: {folder.name} for folder in folders}
    replicas = []
    for service, manifest in manifests.items():
        declared = _list_declared_paths(client, cluster.namespace, manifest.name, manifest.spec.image)
        owned = (name for name in map(parse_name, stored) if name and name.workload == manifest.name)
        for slot in sorted({*range(max(manifest.spec.replicas, 1)), *(name.slot or 0 for name in owned)}):
            replica = Replica(service=service, workload=manifest.name, spec=manifest.spec, slot=slot, declared=declared)
            own = stored.intersection(list_own_volumes(manifest.name, manifest.spec, slot))
            destinations |= dict.fromkeys(sorted(own), replica.label)
            mounted = {
                build_volume_name(manifest.name, mount, slot) for mount in manifest.spec.volumes if mount.persistent
            }
            if sources := own | (mounted & destinations.keys()):
                steps[replica.label] = sources
                replicas.append(replica)
    return HandBackPlan(
        specs={service: manifest.spec for service, manifest in manifests.items()},
        named=named,
        folders=tuple(sorted(folders, key=lambda folder: folder.path)),
        replicas=tuple(replicas),
        destinations=destinations,
        steps=steps,
    )


def _list_declared_paths(client: Client, namespace: str, workload: str, image: str) -> tuple[str, ...]:
    tasks = list_tasks(client, namespace, workload)
    reported = [path for task in tasks for path in task.observed.declared_paths]
    local = (docker_cli.find_image(image) or {}).get("Config") or {}
    return tuple(normalize_paths((*reported, *(local.get("Volumes") or ()))))
