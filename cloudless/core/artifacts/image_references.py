"""Find the images that the cluster still references, so that all other images can be removed.

An image is referenced if a workload, a revision in a workload's history, a release of a Compose project or a task
names it. `kept_releases` can exclude older revisions and releases. A record that cannot be decoded may name any image,
so no image counts as unreferenced while such a record exists.

An agent requests these names before each garbage collection, and Docker resolves them to images.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.artifacts.artifact_catalog import StoredArtifact, list_artifacts
from cloudless.core.artifacts.kept_releases import Limits
from cloudless.core.artifacts.names import get_image_tag
from cloudless.core.artifacts.references import (
    has_unreadable_specs,
    list_database_images,
    list_specs,
    list_unreadable_kinds,
)
from cloudless.core.backups.restores.data_upgrades import get_upgrade, list_upgrading
from cloudless.core.backups.volumes.catalog import list_volumes_with_data
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactKind, WorkloadSpec
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.registry_digests import ImageUser, build_reference
from cloudless.errors import Conflict


def list_registry_images(view: View) -> list[str]:
    """Return the sorted names of the referenced images that nodes pull from a registry. Raises Conflict."""
    if has_unreadable_specs(view):
        raise _build_unreadable_error()
    users = [user for _, user in _list_images(view) if not user.image_digest]
    return sorted({*(user.image for user in users), *map(build_reference, users)})


def list_unreferenced_images(
    view: View, namespace: str, pushed_before_ms: int, limits: Limits | None = None
) -> list[StoredArtifact]:
    """Return the pushed images that nothing references and whose last push was no later than `pushed_before_ms`.

    An empty `namespace` selects all namespaces. A workload that names an image but is not pinned to a pushed version
    also counts as a reference, because the next apply pins it. So do the backup of a database and a volume directory
    that the image has written. Raises Conflict.
    """
    if has_unreadable_references(view):
        raise _build_unreadable_error()
    referenced = {(owner, get_image_tag(user.image)) for owner, user in _list_images(view, limits)}
    referenced.update((owner, get_image_tag(image)) for owner, image, _, _ in list_database_images(view))
    for volume in list_upgrading(view):  # No workload names the new image until the data has been converted.
        referenced.add((volume.record.namespace, get_image_tag(get_upgrade(volume).new.image.reference)))
    directory_ids = list_directory_ids(view)
    return [
        stored
        for stored in list_artifacts(view, namespace)
        if stored.record.kind is ArtifactKind.IMAGE
        and (stored.record.namespace, stored.record.name) not in referenced
        and directory_ids.isdisjoint(stored.record.volume_ids)
        and stored.newest.pushed_at_ms <= pushed_before_ms
    ]


def has_unreadable_references(view: View) -> bool:
    kinds = list_unreadable_kinds(view)
    return has_unreadable_specs(view) or not kinds.isdisjoint((Kind.BACKUP_REPOSITORY, Kind.VOLUME, Kind.NODE_INFO))


def list_directory_ids(view: View) -> set[str]:
    """Return the IDs of all volumes and of their copies."""
    on_nodes = {held.id for node in view.nodes.values() if node.info is not None for held in node.info.volumes}
    return on_nodes | {volume.id for volume in list_volumes_with_data(view)}


def _list_images(view: View, limits: Limits | None = None) -> Iterator[tuple[str, ImageUser]]:
    """Yield each spec and pre-deploy step that names an image, with its namespace."""
    for namespace, _, spec, _, keeps_images in list_specs(view, limits):
        if not keeps_images:
            continue
        if spec.image:
            yield namespace, spec
        if isinstance(spec, WorkloadSpec):
            yield from ((namespace, step) for step in spec.pre_deploy if step.image)


def _build_unreadable_error() -> Conflict:
    return Conflict(
        "cannot determine which images are in use, because a record that may name one cannot be decoded",
        hint="run `cloudless cluster status` to see the record",
    )
