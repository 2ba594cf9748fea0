"""Determine which images, folders, secrets and configs `compose up` would upload. Nothing is written to the cluster.

Folders are compared by digest, images by ID, and secrets and configs by content. The result is uncertain for an image
that still has to be built. It is also uncertain for a secret if the user has the viewer role.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Literal

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.folder_versions import read_version
from cloudless.client.compose.project_resources import (
    Values,
    list_images_to_push,
    warn_about_unavailable_images,
)
from cloudless.client.compose.pull import resolve_images
from cloudless.client.compose.safeguards.secret_replacements import compare_value
from cloudless.client.operations.artifacts.artifact_push import list_pushed
from cloudless.client.operations.artifacts.image_export import inspect_local_image
from cloudless.client.progress import report
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.index_encoding import digest_of, encode_index
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.core.compose_labels import PULL_INTERVAL_ANNOTATION
from cloudless.core.model import ArtifactKind
from cloudless.errors import Denied, Unavailable, UserError


@dataclass(frozen=True, slots=True)
class Difference:
    """A pending upload and the services that it affects.

    If `is_certain` is false, the cluster may already have the same content. `image_source` is set for an image.
    """

    description: str
    services: frozenset[str]
    is_certain: bool = True
    image_source: Literal["", "local", "registry"] = ""


def list_differences(client: Client, prepared: PreparedProject, values: Values) -> list[Difference]:
    pushed = list_pushed(client, prepared.namespace)
    return [
        *_compare_images(
            prepared, {artifact.name: artifact.image_id for artifact in pushed if artifact.kind is ArtifactKind.IMAGE}
        ),
        *_compare_registry_images(client, prepared),
        *_compare_folders(
            client,
            prepared.cluster,
            prepared.conversion,
            {artifact.name: artifact.digest for artifact in pushed if artifact.kind is ArtifactKind.FOLDER},
        ),
        *_compare_values(client, prepared.cluster, prepared.conversion, values),
    ]


def _compare_images(prepared: PreparedProject, ids: Mapping[str, str]) -> Iterator[Difference]:
    built = dict.fromkeys(build.image for build in prepared.builds)
    for image in built:
        users = _find_dependent_services(prepared.conversion, "image", image)
        reason = " again, because no node has it" if prepared.cluster.inventory.is_image_lost(image) else ""
        yield Difference(
            f"image {image} would be built{reason}",
            users,
            is_certain=normalize_image(image) not in ids,
            image_source="local",
        )
    pushed = list_images_to_push(prepared.conversion, prepared.cluster.inventory, built)
    warn_about_unavailable_images(prepared.conversion, prepared.cluster.inventory, {*built, *pushed})
    for image in pushed:
        if (name := normalize_image(image)) not in ids or ids[name] != inspect_local_image(name).id:
            yield Difference(
                f"image {image} would be pushed",
                _find_dependent_services(prepared.conversion, "image", image),
                image_source="local",
            )
        elif prepared.cluster.inventory.is_image_unavailable(image):
            yield Difference(f"image {image} would be pushed again, because no reachable node has it", frozenset())


def _compare_registry_images(client: Client, prepared: PreparedProject) -> Iterator[Difference]:
    pulling = {
        service: manifest
        for service, manifest in prepared.conversion.manifests.items()
        if manifest["spec"].get("imagePullPolicy") == "ALWAYS"
        or PULL_INTERVAL_ANNOTATION in manifest["metadata"]["annotations"]
        or service in prepared.reverted
    }
    try:
        response = resolve_images(
            client, prepared.conversion, prepared.cluster.inventory, pulling.values(), "policy", dry_run=True
        )
    except (Denied, Unavailable) as error:
        report(f"note: cannot check for newer images: {error.message}")
        return
    for message in response.errors:
        report(f"note: cannot check for a newer image of {message}")
    for service, manifest in pulling.items():
        if manifest["metadata"]["name"] in response.outdated_workloads:
            yield Difference(
                f"a newer image of {service} would be pulled", frozenset({service}), image_source="registry"
            )


def _compare_folders(
    client: Client, cluster: ClusterFacts, conversion: Conversion, digests: Mapping[str, str]
) -> Iterator[Difference]:
    for name, folder in conversion.prerequisites.folders.items():
        users = _find_dependent_services(conversion, "folder", name)
        if name not in digests:
            yield Difference(f"{folder.path} would be pushed", users)
        elif not folder.missing:
            try:
                tree = read_version(client, cluster.namespace, folder, cluster.inventory)
                if tree is not None and digest_of(encode_index(tree.index)) != digests[name]:
                    yield Difference(f"folder {folder.path} has changed and would be pushed to the cluster", users)
            except UserError as error:
                yield Difference(f"{folder.path} cannot be compared: {error.message}", users, is_certain=False)


def _compare_values(
    client: Client, cluster: ClusterFacts, conversion: Conversion, values: Values
) -> Iterator[Difference]:
    for (kind, name), value in values.items():
        users = _find_dependent_services(conversion, kind.value, name)
        if not cluster.inventory.has_value(kind, name):
            yield Difference(f"{kind.value} {name} would be stored", users)
        elif (is_equal := compare_value(client, cluster.namespace, kind, name, value)) is None:
            yield Difference(
                f"cannot check whether secret {name} has changed; it would be updated if it has",
                users,
                is_certain=False,
            )
        elif not is_equal:
            yield Difference(
                f"{kind.value} {name} would be updated, which restarts the services that use it",
                users,
            )


def _find_dependent_services(conversion: Conversion, kind: str, name: str) -> frozenset[str]:
    manifests = conversion.manifests
    return frozenset(service for service, manifest in manifests.items() if name in _list_references(manifest)[kind])


def _list_references(manifest: Manifest) -> dict[str, list[str]]:
    return {
        "image": [manifest["spec"].get("image", "")],
        "folder": list_values([manifest], "volumes", "folder"),
        "config": list_values([manifest], "files", "config"),
        "secret": list_values([manifest], "secrets", "name") + list_values([manifest], "ingress", "basicAuth"),
    }
