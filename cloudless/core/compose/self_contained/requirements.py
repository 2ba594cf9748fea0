"""List the images, folders, secrets and configs that a self-contained project needs in the cluster.

A secret is never compared with its stored value, so a plan does not reveal whether a guessed value is correct.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

from cloudless.core.compose.convert.inputs_and_outputs import Conversion, SecretOrConfig
from cloudless.core.compose.plan.inventory import Inventory, list_contents
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.core.compose.self_contained.inputs_and_outputs import Requirement
from cloudless.core.compose.self_contained.virtual_directory import VirtualDirectory, shorten_paths
from cloudless.core.keys import Kind


def list_requirements(
    conversion: Conversion, inventory: Inventory, directory: VirtualDirectory
) -> Iterator[Requirement]:
    users: dict[tuple[str, str], list[str]] = {}
    for service, manifest in conversion.manifests.items():
        for reference in dict.fromkeys(_list_references(manifest)):
            users.setdefault(reference, []).append(service)

    def require(kind: str, name: str, *, exists: bool, path: str = "", digest: bytes = b"") -> Requirement:
        return Requirement(
            kind=kind,
            name=name,
            services=tuple(users.get((kind, name), ())),
            exists=exists,
            is_certain=not exists,
            path=shorten_paths(path),
            digest=digest,
        )

    needs = conversion.prerequisites
    builds = (build for build in needs.builds.values() if build.always or not inventory.is_image_stored(build.image))
    for image in dict.fromkeys(build.image for build in builds):
        yield require("image", image, exists=inventory.is_image_stored(image))
    # `compose up` pushes an image that the project does not build if the image exists only in the local Docker.
    built = {build.image for build in needs.builds.values()}
    specs = (manifest["spec"] for manifest in conversion.manifests.values())
    for image in dict.fromkeys(spec.get("image", "") for spec in specs if spec.get("imagePullPolicy") != "ALWAYS"):
        if image and image not in built and inventory.has_image(image):
            yield require("image", image, exists=inventory.is_image_stored(image))
    for name, folder in needs.folders.items():
        if not (folder.missing and name in inventory.folders):
            yield require("folder", name, exists=name in inventory.folders, path=folder.path)
    for kind, content in list_contents(needs):
        if not content.external:
            digest = hashlib.sha256(read_value(content, directory)).digest() if kind is Kind.CONFIG else b""
            exists = inventory.has_value(kind, content.name)
            yield require(kind.value, content.name, exists=exists, path=content.file, digest=digest)


def read_value(content: SecretOrConfig, directory: VirtualDirectory) -> bytes:
    """Return the value of a secret or config, or an empty value if its file is not in the request."""
    if content.file:
        return directory.read(content.file) if directory.is_file(content.file) else b""
    return content.text.encode(errors="replace")


def _list_references(manifest: Manifest) -> Iterator[tuple[str, str]]:
    yield "image", manifest["spec"].get("image", "")
    for kind, field, key in (
        ("folder", "volumes", "folder"),
        ("config", "files", "config"),
        ("secret", "secrets", "name"),
        ("secret", "ingress", "basicAuth"),
    ):
        yield from ((kind, name) for name in list_values([manifest], field, key))
