"""Select the versions of the images, folders, secrets and configs that a rollback restores.

A restored version also becomes the newest version. Otherwise the next `compose start`, `restart` or `run` would bring
back the content that was just reverted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace

from cloudless.core.artifacts.artifact_catalog import find_artifact, with_versions
from cloudless.core.artifacts.names import shorten_digest
from cloudless.core.artifacts.pinned_versions import Pin, list_pins
from cloudless.core.artifacts.replica_placement import list_reachable
from cloudless.core.compose.releases.services import Services
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactKind, SecretVersion, Volume, WorkloadSpec
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.secrets import find_secret, key_of
from cloudless.core.secrets.references import list_references, list_route_references, replace_versions
from cloudless.core.state.cluster_view import View


@dataclass(frozen=True, slots=True)
class FolderChange:
    """A writable folder whose volume contains a different version than the restored release used."""

    name: str
    current_digest: str
    restored_digest: str


@dataclass(slots=True)
class VersionSelector:
    """Pin the specs of a release to available versions, and collect what cannot be restored.

    Syncing a volume with an older folder version deletes the files that later versions have added, unless a task has
    changed them. Only the writable folders in `synced_folders` are therefore restored.
    """

    view: View
    namespace: str
    deployed: Services
    synced_folders: Collection[str]
    missing: dict[str, None] = field(default_factory=dict)
    rotated_secrets: dict[str, None] = field(default_factory=dict)
    folder_changes: dict[str, FolderChange] = field(default_factory=dict)

    def restore(self, spec: WorkloadSpec) -> WorkloadSpec:
        version_ids = {(Kind.SECRET, use.name): use.version_id for use in spec.secrets}
        version_ids |= {(Kind.CONFIG, file.config): file.version_id for file in spec.files}
        spec = replace_versions(
            spec, lambda kind, name, number: self._select_value(kind, name, number, version_ids[kind, name])
        )
        spec = replace(spec, volumes=tuple(map(self._select_folder, spec.volumes)))
        for reference in list_route_references(spec):
            if find_secret(self.view, self.namespace, reference.name, reference.kind) is None:
                self.missing[f"{reference.kind.value} {reference.name} has been deleted"] = None
        in_use = {pin for record in self.deployed.values() for pin in list_pins(record.spec)}
        for pin in list_pins(spec):
            if pin not in in_use:
                self._check_artifact(pin)
        return spec

    def _select_value(self, kind: Kind, name: str, number: int, version_id: str) -> SecretVersion | None:
        if (stored := find_secret(self.view, self.namespace, name, kind)) is None:
            self.missing[f"{kind.value} {name} has been deleted"] = None
            return None
        oldest_number = stored.newest.restorable_from or stored.newest.number
        if kind is Kind.SECRET and number < oldest_number:
            self.rotated_secrets[name] = None
            return stored.find(oldest_number) or stored.newest
        version = stored.find(number)
        if version is None or version.id != version_id:
            self.missing[f"version {number} of {kind.value} {name} is no longer stored"] = None
        return version

    def _select_folder(self, volume: Volume) -> Volume:
        if not (volume.folder and volume.persistent):
            return volume
        current = self._find_synced_digest(volume.folder)
        if current in ("", volume.folder_digest):
            return volume
        self.folder_changes[volume.folder] = FolderChange(volume.folder, current, volume.folder_digest)
        return volume if volume.folder in self.synced_folders else replace(volume, folder_digest=current)

    def _find_synced_digest(self, folder: str) -> str:
        """Return the version that was last copied into the folder's volume. After `down`, it is the newest version."""
        records = sorted(self.deployed.values(), key=lambda record: -record.updated_at_ms)
        mounted = [mount.folder_digest for record in records for mount in record.spec.volumes if mount.folder == folder]
        stored = find_artifact(self.view, self.namespace, ArtifactKind.FOLDER, folder)
        return mounted[0] if mounted else stored.newest.digest if stored is not None else ""

    def _check_artifact(self, pin: Pin) -> None:
        stored = find_artifact(self.view, self.namespace, pin.kind, pin.name)
        version = stored.find(pin.digest) if stored is not None else None
        subject = f"version {shorten_digest(pin.digest)} of {pin.kind.value} {pin.name}"
        if version is None:
            self.missing[f"{subject} has been deleted"] = None
        elif not list_reachable(self.view, version):
            self.missing[f"{subject} is not stored on any reachable node"] = None


def plan_promotions(view: View, namespace: str, specs: Collection[WorkloadSpec]) -> list[Change]:
    """Make the versions in `specs` the newest versions, unless a workload outside the project uses the same object."""
    records = (workload.record for ref, workload in view.workloads.items() if ref[0] == namespace)
    foreign = [record.spec for record in records if PROJECT_LABEL not in record.labels]
    return [*_promote_artifacts(view, namespace, specs, foreign), *_promote_values(view, namespace, specs, foreign)]


def _promote_artifacts(
    view: View, namespace: str, specs: Collection[WorkloadSpec], foreign: Collection[WorkloadSpec]
) -> Iterator[Change]:
    pins = [pin for spec in specs for pin in list_pins(spec)]
    shared = {(pin.kind, pin.name) for spec in foreign for pin in list_pins(spec)}
    for kind, name in dict.fromkeys((pin.kind, pin.name) for pin in pins):
        if (kind, name) not in shared and (stored := find_artifact(view, namespace, kind, name)) is not None:
            versions = sorted(stored.record.versions, key=lambda version: Pin(kind, name, version.digest) in pins)
            if versions[-1] is not stored.newest:
                yield with_versions(stored, tuple(versions), "")


def _promote_values(
    view: View, namespace: str, specs: Collection[WorkloadSpec], foreign: Collection[WorkloadSpec]
) -> Iterator[Change]:
    used = [reference[:3] for spec in specs for reference in list_references(spec)]
    shared = {reference[:2] for spec in foreign for reference in list_references(spec) + list_route_references(spec)}
    for kind, name in dict.fromkeys(reference[:2] for reference in used):
        if (kind, name) not in shared and (stored := find_secret(view, namespace, name, kind)) is not None:
            versions = sorted(stored.record.versions, key=lambda version: (kind, name, version.number) in used)
            if versions[-1] is not stored.newest:
                key = key_of(kind, namespace, name)
                yield Change(
                    puts=(PutRecord(key, replace(stored.record, versions=tuple(versions))),),
                    preconditions=(Precondition(key, stored.mod_revision),),
                )
