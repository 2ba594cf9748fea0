"""Compare the mounts of two versions of a service, and list the places whose files it would no longer see.

::

    edit                                              hidden location
    a mount is removed, or gets another source        the previous source
    a mount gets another target                       its source, unless a new setting names the new target
    a mount is added inside another mount             that subdirectory of the outer mount
    a mount is added inside a `VOLUME` of the image   that subdirectory of the image volume
    the service is renamed                            its anonymous volumes and its image volume

A service is represented by its first replica. The comparison does not read any files.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from cloudless.core.compose.bind_mounts import read_annotation
from cloudless.core.compose.convert.local_paths import is_file_name, is_system_path, is_within
from cloudless.core.compose.plan.observed_state import ObservedWorkload
from cloudless.core.compose.plan.project_workloads import is_stopped, mounts_volume, strip_slot
from cloudless.core.compose.plan.up import list_removals
from cloudless.core.compose.project_identity import shorten_image
from cloudless.core.compose.safeguards.data_locations import Location, ServiceLayout, Storage, StorageKind
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.manifest import parse_manifest
from cloudless.core.model import WorkloadSpec
from cloudless.core.volumes.image_volumes import build_subdirectory_name


class HiddenLocation(NamedTuple):
    """Files that a service sees today at the container path `path`, which is "" for all of its `VOLUME` paths.

    `new` is what the service would see there instead, and `moved_to` is where it would see the files.
    `previous_service` differs from `service` after a rename. With `is_guess`, the location may not exist. With
    `is_stale_copy`, a user has prepared `new`, but `old` may have been written since.
    """

    service: str
    previous_service: str
    path: str
    old: Location
    new: Location | None = None
    moved_to: str | None = None
    is_guess: bool = False
    is_stale_copy: bool = False


def list_hidden_locations(facts: SafeguardFacts) -> Iterator[HiddenLocation]:
    for hidden in _list_replaced_locations(facts):
        if not _is_prepared(facts, hidden.new):
            yield hidden
        elif _may_lack_writes(facts, hidden):
            yield hidden._replace(is_stale_copy=True)


def _list_replaced_locations(facts: SafeguardFacts) -> Iterator[HiddenLocation]:
    for service, manifest in facts.manifests.items():
        has_previous = service in facts.previous
        if not has_previous and not _list_departed(facts):
            continue
        parsed = parse_manifest(manifest)
        previous_service = service if has_previous else _find_former_name(facts, parsed.spec)
        if previous_service is None:
            continue
        record = facts.previous[previous_service]
        before = _build_layout(record.name, record.spec, with_read_only_paths=False)
        after = _build_layout(parsed.name, parsed.spec, with_read_only_paths=True)
        switches_mounts = read_annotation(record.annotations) != facts.checkout.bind_mounts
        for hidden in _compare_layouts(service, previous_service, before, after):
            if switches_mounts and hidden.old.storage.kind is StorageKind.HOST_PATH:
                continue  # See `bind_mount_changes`.
            if _may_have_data(facts, hidden.old.storage):
                yield hidden


def list_unmounted_storages(facts: SafeguardFacts) -> Iterator[tuple[str, Storage]]:
    """Yield the name of each workload that would be removed, with each volume that only such workloads mount.

    A volume does not count if the renamed service gets a prepared copy of it. `list_hidden_locations` reports a copy
    that is stale.
    """
    removals = list_removals(facts.desired, facts.observed)
    if not removals:
        return
    manifests = map(parse_manifest, facts.desired.full_conversion.manifests.values())
    specs = {workload.record.name: workload.record.spec for workload in facts.observed.workloads}
    for workload in removals:
        del specs[workload.record.name]
    specs.update((manifest.name, manifest.spec) for manifest in manifests)
    layouts = (_build_layout(name, spec, with_read_only_paths=True) for name, spec in specs.items())
    mounted = {storage for layout in layouts for storage in layout.list_storages()}
    copied = {hidden.old for hidden in _list_replaced_locations(facts) if _is_prepared(facts, hidden.new)}
    for record in (workload.record for workload in removals if ONE_OFF_ANNOTATION not in workload.record.annotations):
        for storage in dict.fromkeys(ServiceLayout(record.name, record.spec).list_storages()):
            if storage in mounted or Location(storage, ".") in copied:
                continue
            if storage.kind is StorageKind.VOLUME and _may_have_data(facts, storage):
                yield record.name, storage


def _compare_layouts(
    service: str, previous_service: str, before: ServiceLayout, after: ServiceLayout
) -> Iterator[HiddenLocation]:
    reported: list[Location] = []
    old_paths, new_paths = _list_mount_paths(before.spec), _list_mount_paths(after.spec)
    for path in sorted(old_paths | new_paths):
        old, new = before.locate(path), after.locate(path)
        if old is None or old == new or any(_contains(outer, old) for outer in reported):
            continue
        moved_to = after.find_path(old)
        if moved_to is None or not _names_path(before.spec, after.spec, moved_to):
            reported.append(old)
            yield HiddenLocation(service, previous_service, path, old, new, moved_to)
    if before.image_volume != after.image_volume:
        old, new = Location(before.image_volume, "."), Location(after.image_volume, ".")
        yield HiddenLocation(service, previous_service, "", old, new)
        return
    for path in sorted(path for path in new_paths if not any(is_within(path, outer) for outer in old_paths)):
        for old in _list_image_locations(before, path):
            yield HiddenLocation(service, previous_service, path, old, after.locate(path), is_guess=True)


def _list_image_locations(layout: ServiceLayout, path: str) -> Iterator[Location]:
    """Yield where the image volume would store a path, for each `VOLUME` that could contain it.

    The declared paths are unknown after `down`, unless this machine has the image.
    """
    declared = path
    while declared.strip("/"):
        inside = build_subdirectory_name(declared) + path.removeprefix(declared)
        yield Location(layout.image_volume, inside)
        declared = posixpath.dirname(declared)


def _build_layout(workload: str, spec: WorkloadSpec, *, with_read_only_paths: bool) -> ServiceLayout:
    """A service also has the data of a volume that it only reads. A read-only host path is usually a setting."""
    mounts = (
        mount if mount.host_path and not with_read_only_paths else replace(mount, read_only=False)
        for mount in spec.volumes
    )
    return ServiceLayout(workload, replace(spec, volumes=tuple(mounts)))


def _list_mount_paths(spec: WorkloadSpec) -> set[str]:
    return {posixpath.normpath(path) for path in (*(mount.mount_path for mount in spec.volumes), *spec.container.tmpfs)}


def _contains(outer: Location, inner: Location) -> bool:
    return outer.storage == inner.storage and (outer.path == "." or is_within(inner.path, outer.path))


def _names_path(before: WorkloadSpec, after: WorkloadSpec, path: str) -> bool:
    """Return whether a new variable or argument points the program to the new path of its data."""
    old_settings = {*before.env.values(), *before.command, *before.args}
    new_settings = sorted({*after.env.values(), *after.command, *after.args} - old_settings)
    mention = re.compile(rf"(?<![\w.-]){re.escape(path)}(?![\w.-])")
    return any(map(mention.search, new_settings))


def _list_departed(facts: SafeguardFacts) -> list[str]:
    declared = (*facts.desired.full_conversion.manifests, *facts.desired.project.disabled)
    return sorted(service for service in facts.previous if service not in declared)


def _find_former_name(facts: SafeguardFacts, spec: WorkloadSpec) -> str | None:
    """Return the service that has left the Compose files and has the same image or mount targets as a new one."""

    def rate_similarity(service: str) -> tuple[bool, int]:
        old = facts.previous[service].spec
        targets = {mount.mount_path for mount in old.volumes if mount.persistent} & _list_mount_paths(spec)
        return shorten_image(old.image) == shorten_image(spec.image), len(targets)

    similar = [service for service in _list_departed(facts) if any(rate_similarity(service))]
    return max(similar, key=rate_similarity, default=None)


def _may_have_data(facts: SafeguardFacts, storage: Storage) -> bool:
    if storage.kind is StorageKind.HOST_PATH:
        return not is_system_path(storage.name) and not is_file_name(storage.name)
    return storage.kind is StorageKind.DOCKER_VOLUME or storage.name in facts.volumes.volumes


def _is_prepared(facts: SafeguardFacts, location: Location | None) -> bool:
    """Return whether a user has imported, cloned or restored the volume for this deployment."""
    if location is None or location.storage.kind is not StorageKind.VOLUME:
        return False
    name, record = location.storage.name, facts.volumes.record
    was_mounted = not record.name or strip_slot(name) in record.volumes | record.folders
    return name in facts.volumes.volumes and not was_mounted


def _may_lack_writes(facts: SafeguardFacts, hidden: HiddenLocation) -> bool:
    """Return whether a service that mounts the old volume was deployed, started or stopped after the copy was made.

    A renamed service must also be stopped. Any other service may switch to unrelated data, such as a restored backup.
    """
    assert hidden.new is not None
    volume = hidden.old.storage.name
    copied_at_ms = facts.volumes.created_at_ms.get(hidden.new.storage.name, 0)
    writers = [record for record in facts.previous.values() if mounts_volume(ObservedWorkload(record=record), volume)]
    if any(record.updated_at_ms > copied_at_ms for record in writers):
        return True
    if hidden.service == hidden.previous_service:
        return False
    deployed = (workload for workload in facts.observed.workloads if mounts_volume(workload, volume))
    return any(not is_stopped(workload) and not workload.is_finished for workload in deployed)
