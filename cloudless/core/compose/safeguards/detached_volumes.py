"""Detect deployments that would start a service on an empty volume instead of its existing data. Docker Compose would
keep the data in these cases.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from cloudless.core.compose.names import PART_LENGTH_MAX, to_hashed_name
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.core.compose.plan.metadata import list_volume_names
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.project_workloads import mounts_volume, strip_slot
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.compose.volume_claims import list_custom_names
from cloudless.core.manifest import parse_manifest
from cloudless.core.tasks.image_volume_paths import Cover, find_enclosing_mount, is_mounted, normalize_paths
from cloudless.core.volumes.names import IMAGE_VOLUME, is_claim


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeInputs:
    """The state that determines which volumes the services of a deployment will get.

    `volumes` names the volumes in the namespace, and `claims` maps the Docker name of each named volume to its claim.
    `created_at_ms` has the time at which each volume was created, imported or restored, and `node_ids` its node.
    The lookups are functions, because they are expensive and most deployments do not need them:

    - `find_image_paths`: the `VOLUME` paths of an image, or None if the image is not available.
    - `list_reported_paths`: the `VOLUME` paths that nodes have reported for a workload's tasks.
    - `list_records`: the namespace and record of each project that the user can access.
    - `has_volume`: whether a namespace has the given volume.
    - `find_release_time_ms`: the time of a namespace's newest release, or 0.
    """

    desired: DesiredProject
    observed: ObservedProject
    record: ProjectRecord
    volumes: Collection[str]
    claims: Mapping[str, str]
    created_at_ms: Mapping[str, int] = field(default_factory=dict)
    node_ids: Mapping[str, str] = field(default_factory=dict)
    find_image_paths: Callable[[str], Collection[str] | None] = lambda image: None
    list_reported_paths: Callable[[str], list[str]] = lambda workload: []
    list_records: Callable[[], Iterable[tuple[str, ProjectRecord]]] = tuple
    has_volume: Callable[[str, str], bool] = lambda namespace, name: False
    find_release_time_ms: Callable[[str], int] = lambda namespace: 0


def find_stranded_data(inputs: VolumeInputs, converted: Collection[str] = ()) -> list[Risk]:
    """The `converted` volumes get the layout of their new image from a major upgrade."""
    stranded = [*_find_unrecorded_renames(inputs), *_find_volumes_of_other_projects(inputs)]
    for service, manifest in inputs.desired.conversion.manifests.items():
        stranded += _find_changed_mounts(inputs, service, manifest)
        relocated = _find_relocated_image_paths(inputs, service, manifest)
        stranded += (data for data in relocated if any(name not in converted for _, name in data.volumes))
    return stranded


def describe_adoptions(inputs: VolumeInputs) -> Iterator[str]:
    """Yield a note for each existing volume that has a custom `name:` in the Compose file for the first time."""
    for name, claim in inputs.claims.items():
        if (
            name in list_custom_names(inputs.desired.project).values()
            and name not in inputs.record.claims
            and claim in inputs.volumes
        ):
            yield (
                f"Compose volume `name: {name}` now uses the existing cluster volume {claim}; if you change the "
                "`name` field, it will use a different cluster volume"
            )


def describe_reused_volumes(inputs: VolumeInputs) -> Iterator[str]:
    """Yield a note if a removed project is deployed again with the volumes that it has left behind."""
    if inputs.observed.services:
        return
    mounted = {
        name for manifest in inputs.desired.conversion.manifests.values() for name in list_volume_names(manifest)
    }
    reused = mounted & inputs.record.volumes & set(map(strip_slot, inputs.volumes))
    for name in sorted(reused):
        yield f"volume {name} was kept when the project was removed, so the services start with its existing data"


def _find_unrecorded_renames(inputs: VolumeInputs) -> Iterator[Risk]:
    """Detect volumes whose key in the Compose file appears to have been renamed, which would give the service an empty
    volume.

    If the stored metadata has no `name:` for a claim, a renamed key looks the same as a renamed volume.
    """
    record, deployed = inputs.record, inputs.observed
    created = [name for name in _list_created(inputs) if name in list_custom_names(inputs.desired.project).values()]
    assigned = {*record.claims.values(), *inputs.claims.values(), *record.folders}
    assigned.update(list_values(inputs.desired.full_conversion.manifests.values(), "volumes", "claim"))
    assigned.update(mount.claim for w in deployed.workloads for mount in w.record.spec.volumes if mount.folder)

    def was_mounted(claim: str) -> bool:
        if record.name or deployed.services:
            return claim in record.volumes or any(
                mounts_volume(workload, claim) for workload in deployed.services.values()
            )
        return not any(mounts_volume(workload, claim) for workload in deployed.foreign)

    unused = [name for name in inputs.volumes if is_claim(name) and name not in assigned and was_mounted(name)]
    if created and unused:
        yield Risk(
            RiskKind.DETACHED_DATA,
            f"volume {', '.join(created)} would start empty; your data may be in the unused volume {', '.join(unused)}",
            "if you renamed the entry under `volumes:` in the Compose file, run `cloudless compose up` once with "
            "the old entry name to record its `name` field, then rename it again",
            tuple((deployed.namespace, name) for name in unused),
        )


def _find_volumes_of_other_projects(inputs: VolumeInputs) -> Iterator[Risk]:
    """Detect volumes that would be created empty because the existing data is stored elsewhere. The data can be in an
    external Docker volume or in another project.

    Docker shares a volume among all projects that use its name, but a claim is visible only in its namespace.
    """
    mounted = {mount.volume_name for w in inputs.observed.services.values() for mount in w.record.spec.volumes}
    external = set(list_values(inputs.desired.conversion.manifests.values(), "volumes", "volumeName")) - mounted
    created = set(_list_created(inputs))
    for name in sorted(created & mounted):
        yield Risk(
            RiskKind.DETACHED_DATA,
            f"volume {name} would start empty; the existing data is in the external Docker volume {name}",
            "keep `external: true`, or use `cloudless volume import` to copy the data into volume "
            f"{inputs.claims[name]}",
            ((inputs.observed.namespace, name),),
        )
    for namespace, record in inputs.list_records() if created or external else ():
        # The same project in another namespace is a separate environment, which must not share volumes.
        names = external | (created if record.name != inputs.desired.project.name else set())
        for name in sorted(names & record.claims.keys()):
            if inputs.has_volume(namespace, claim := record.claims[name]):
                yield Risk(
                    RiskKind.DETACHED_DATA,
                    f"volume {name} would not share data with volume {namespace}/{claim} of project "
                    f"{record.name}, although both have the same name in Compose",
                    "services can share a volume only if they belong to the same project and the volume is not "
                    "`external`",
                    ((namespace, claim),),
                )


def _find_changed_mounts(inputs: VolumeInputs, service: str, manifest: Manifest) -> Iterator[Risk]:
    """Detect mount changes that would replace a service's anonymous volume with an empty volume.

    Docker Compose keeps an anonymous volume as long as the Compose file or the image declares its path.
    """
    workload = inputs.observed.services.get(service)
    if workload is None:
        return
    name, image_volume = workload.record.name, f"{workload.record.name}.{IMAGE_VOLUME}"
    before = {
        mount.mount_path: (mount.claim or f"{name}.{mount.name}", mount.shared and not mount.claim)
        for mount in workload.record.spec.volumes
        if mount.persistent and _is_anonymous(name, mount.mount_path, mount.name, mount.claim)
    }
    all_mounts = {mount.get("mountPath", ""): mount for mount in manifest["spec"].get("volumes", ())}
    after = {
        path: (mount.get("claim") or f"{name}.{mount['name']}", bool(mount.get("shared")) and "claim" not in mount)
        for path, mount in all_mounts.items()
        if mount.get("persistent") and _is_anonymous(name, path, mount["name"], mount.get("claim", ""))
    }
    for path in sorted(path for path in {*before, *after} if before.get(path) != after.get(path)):
        source = before[path][0] if path in before else image_volume
        volumes = _list_slots(inputs, source)
        if not volumes or (path in all_mounts and path not in after):
            continue
        if path not in before and _image_declares(inputs, workload.record.spec.image, path) is False:
            continue
        if path not in after and path not in _list_declared_paths(inputs, name, manifest["spec"].get("image", "")):
            continue
        yield Risk(
            RiskKind.DETACHED_DATA,
            f"service {service} would get an empty volume at {path} instead of its anonymous volume {volumes[0][1]}",
            f"to keep the data, revert your change to the mount at {path}",
            volumes,
        )


def _find_relocated_image_paths(inputs: VolumeInputs, service: str, manifest: Manifest) -> Iterator[Risk]:
    """Detect mount changes that would hide existing data in the `VOLUME` directories of a service's image.

    Docker Compose reuses the volume at such a path unless the Compose file mounts another volume at exactly that path.
    In cloudless, the data is stored in the enclosing mount, so it is left behind if that mount is removed or replaced.
    """
    workload = inputs.observed.services.get(service)
    if workload is None:
        return
    name, after = workload.record.name, parse_manifest(manifest).spec
    before = workload.record.spec
    if before.volumes == after.volumes:
        return
    for path in _list_declared_paths(inputs, name, after.image):
        old, new = find_enclosing_mount(before, path), find_enclosing_mount(after, path)
        if is_mounted(after, path) or (is_mounted(before, path) and not _is_named_volume(name, path, old)):
            continue
        source = _locate_image_volume(name, old)
        volumes = _list_slots(inputs, source[0])
        if (
            volumes
            and source != _locate_image_volume(name, new)
            and (old or _image_declares(inputs, before.image, path) is not False)
        ):
            yield Risk(
                RiskKind.DETACHED_DATA,
                f"service {service} would start without the existing data at {path}, because volume "
                f"{volumes[0][1]} would no longer be mounted there",
                "to keep the data, restore the service's previous volume mount in the Compose file, and check that "
                "you passed all Compose files with -f",
                volumes,
            )


def _list_slots(inputs: VolumeInputs, volume: str) -> tuple[tuple[str, str], ...]:
    """Return the namespace and name of each existing slot of a volume."""
    return tuple((inputs.observed.namespace, name) for name in inputs.volumes if strip_slot(name) == volume)


def _locate_image_volume(workload: str, cover: Cover | None) -> tuple[str, str]:
    """Return the storage location of a `VOLUME` directory that an image declares. The location consists of a volume
    name (without a slot number) and a directory.
    """
    if cover is None:
        return f"{workload}.{IMAGE_VOLUME}", ""
    return cover.volume.host_path or cover.volume.claim or f"{workload}.{cover.volume.name}", cover.path


def _is_named_volume(workload: str, path: str, cover: Cover | None) -> bool:
    if cover is None or cover.volume.folder or not cover.volume.claim:
        return False
    return not _is_anonymous(workload, path, cover.volume.name, cover.volume.claim)


def _is_anonymous(workload: str, path: str, volume: str, claim: str) -> bool:
    """Return whether a mount is an anonymous volume.

    An anonymous volume is a claim if another service mounts it with `volumes_from`.
    """
    return claim == to_hashed_name(f"{workload}{path}") if claim else volume == to_hashed_name(path, PART_LENGTH_MAX)


def _list_declared_paths(inputs: VolumeInputs, workload: str, image: str) -> list[str]:
    """Return the `VOLUME` paths of an image.

    If the image is not available, return the paths that the workload's nodes reported.
    """
    paths = inputs.find_image_paths(image)
    return inputs.list_reported_paths(workload) if paths is None else normalize_paths(paths)


def _image_declares(inputs: VolumeInputs, name: str, path: str) -> bool | None:
    """Return whether a Docker image declares `path` as a `VOLUME`. Return None if the image is not available."""
    paths = inputs.find_image_paths(name)
    return None if paths is None else path in {declared.rstrip("/") for declared in paths}


def _list_created(inputs: VolumeInputs) -> list[str]:
    """Return the Docker names of the named volumes that are new in this deployment."""
    mounted = list_values(inputs.desired.conversion.manifests.values(), "volumes", "claim")
    return [
        name
        for name, claim in inputs.claims.items()
        if claim in mounted and claim not in inputs.volumes and name not in inputs.record.claims
    ]
