"""Determine which images, folders, secrets and configs `compose up` would upload. Nothing is written to the cluster.

Folders are compared by digest, images by ID, and secrets and configs by content. The result is uncertain for an image
that still has to be built. It is also uncertain for a secret if the cluster is older than 0.4 or the user has the
viewer role.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from cloudless.client.compose.deployment import Deployment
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
from cloudless.core import feature_gates
from cloudless.core.artifacts.index_encoding import digest_of, encode_index
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.core.compose_labels import PULL_INTERVAL_ANNOTATION
from cloudless.core.model import ArtifactKind
from cloudless.errors import Denied, Unavailable, UserError


@dataclass(frozen=True, slots=True)
class Difference:
    """A pending upload and the services that it affects.

    If `is_certain` is false, the cluster may already have the same content.
    """

    description: str
    services: frozenset[str]
    is_certain: bool = True


def list_differences(deployment: Deployment, values: Values) -> list[Difference]:
    pushed = list_pushed(deployment.client, deployment.namespace)
    return [
        *_compare_images(
            deployment, {artifact.name: artifact.image_id for artifact in pushed if artifact.kind is ArtifactKind.IMAGE}
        ),
        *_compare_registry_images(deployment),
        *_compare_folders(
            deployment, {artifact.name: artifact.digest for artifact in pushed if artifact.kind is ArtifactKind.FOLDER}
        ),
        *_compare_values(deployment, values),
    ]


def _compare_images(deployment: Deployment, ids: Mapping[str, str]) -> Iterator[Difference]:
    built = dict.fromkeys(build.image for build in deployment.builds)
    for image in built:
        users = _find_dependent_services(deployment, "image", image)
        reason = " again, because no node has it" if deployment.inventory.is_image_lost(image) else ""
        yield Difference(f"image {image} would be built{reason}", users, is_certain=normalize_image(image) not in ids)
    pushed = list_images_to_push(deployment.conversion, deployment.inventory, built)
    warn_about_unavailable_images(deployment.conversion, deployment.inventory, {*built, *pushed})
    for image in pushed:
        if (name := normalize_image(image)) not in ids or ids[name] != inspect_local_image(name).id:
            yield Difference(f"image {image} would be pushed", _find_dependent_services(deployment, "image", image))
        elif deployment.inventory.is_image_unavailable(image):
            yield Difference(f"image {image} would be pushed again, because no reachable node has it", frozenset())


def _compare_registry_images(deployment: Deployment) -> Iterator[Difference]:
    pulling = {
        service: manifest
        for service, manifest in (
            deployment.conversion.manifests.items() if deployment.supports(feature_gates.REGISTRY_DIGESTS) else ()
        )
        if manifest["spec"].get("imagePullPolicy") == "ALWAYS"
        or PULL_INTERVAL_ANNOTATION in manifest["metadata"]["annotations"]
        or service in deployment.reverted
    }
    try:
        response = resolve_images(
            deployment.client, deployment.conversion, deployment.inventory, pulling.values(), "policy", dry_run=True
        )
    except (Denied, Unavailable) as error:
        report(f"note: cannot check for newer images: {error.message}")
        return
    for message in response.errors:
        report(f"note: cannot check for a newer image of {message}")
    for service, manifest in pulling.items():
        if manifest["metadata"]["name"] in response.outdated_workloads:
            yield Difference(f"a newer image of {service} would be pulled", frozenset({service}))


def _compare_folders(deployment: Deployment, digests: Mapping[str, str]) -> Iterator[Difference]:
    for name, folder in deployment.conversion.prerequisites.folders.items():
        users = _find_dependent_services(deployment, "folder", name)
        if name not in digests:
            yield Difference(f"{folder.path} would be pushed", users)
        elif not folder.missing:
            try:
                tree = read_version(deployment.client, deployment.namespace, folder, deployment.inventory)
                if tree is not None and digest_of(encode_index(tree.index)) != digests[name]:
                    yield Difference(f"folder {folder.path} has changed and would be pushed to the cluster", users)
            except UserError as error:
                yield Difference(f"{folder.path} cannot be compared: {error.message}", users, is_certain=False)


def _compare_values(deployment: Deployment, values: Values) -> Iterator[Difference]:
    for (kind, name), value in values.items():
        users = _find_dependent_services(deployment, kind.value, name)
        if not deployment.inventory.has_value(kind, name):
            yield Difference(f"{kind.value} {name} would be stored", users)
        elif (is_equal := compare_value(deployment, kind, name, value)) is None:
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


def _find_dependent_services(deployment: Deployment, kind: str, name: str) -> frozenset[str]:
    manifests = deployment.conversion.manifests
    return frozenset(service for service, manifest in manifests.items() if name in _list_references(manifest)[kind])


def _list_references(manifest: Manifest) -> dict[str, list[str]]:
    return {
        "image": [manifest["spec"].get("image", "")],
        "folder": list_values([manifest], "volumes", "folder"),
        "config": list_values([manifest], "files", "config"),
        "secret": list_values([manifest], "secrets", "name") + list_values([manifest], "ingress", "basicAuth"),
    }
