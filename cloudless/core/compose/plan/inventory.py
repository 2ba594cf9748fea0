"""Compare the images, folders, secrets and configs that a project needs with those that exist in its namespace."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from cloudless.core.artifacts.names import get_image_tag, normalize_image
from cloudless.core.compose.convert.inputs_and_outputs import Conversion, Prerequisites, SecretOrConfig
from cloudless.core.compose.plan.manifests import Manifest, copy_manifest
from cloudless.core.keys import Kind
from cloudless.errors import FieldViolation


@dataclass(frozen=True, slots=True, kw_only=True)
class Inventory:
    """The names of the images, folders, secrets and configs that exist in a namespace.

    `unavailable_images` lists the `images` whose newest version is not stored on any reachable node. `lost_images`
    lists the unavailable images that no unreachable node stores either. `image_ids` maps each image to the Docker ID
    of its newest version, if the ID is known, and `image_digests` to the digest of that version. `deployed_images` are
    the images of the deployed services. `folder_digests` has the deployed versions of each folder, and then its newest.
    """

    images: frozenset[str] = frozenset()
    unavailable_images: frozenset[str] = frozenset()
    lost_images: frozenset[str] = frozenset()
    image_ids: Mapping[str, str] = field(default_factory=dict)
    image_digests: Mapping[str, str] = field(default_factory=dict)
    deployed_images: frozenset[str] = frozenset()
    folder_digests: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    folders: frozenset[str] = frozenset()
    secrets: frozenset[str] = frozenset()
    configs: frozenset[str] = frozenset()

    def has_image(self, image: str) -> bool:
        return get_image_tag(image) in self.images

    def is_deployed_from_registry(self, image: str) -> bool:
        return normalize_image(image) in self.deployed_images - self.images

    def is_image_unavailable(self, image: str) -> bool:
        return normalize_image(image) in self.unavailable_images

    def is_image_lost(self, image: str) -> bool:
        return normalize_image(image) in self.lost_images

    def is_pushed_version(self, image: str, image_id: str) -> bool:
        return self.image_ids.get(normalize_image(image)) == image_id

    def is_image_stored(self, image: str) -> bool:
        return self.has_image(image) and not self.is_image_lost(image)

    def has_value(self, kind: Kind, name: str) -> bool:
        return name in (self.secrets if kind is Kind.SECRET else self.configs)


def list_contents(needs: Prerequisites) -> Iterator[tuple[Kind, SecretOrConfig]]:
    yield from ((Kind.SECRET, secret) for secret in needs.secrets.values())
    yield from ((Kind.CONFIG, config) for config in needs.configs.values())


def list_missing_external_values(conversion: Conversion, inventory: Inventory) -> Iterator[FieldViolation]:
    """Yield a validation error for each external secret or config that is missing from the cluster."""
    for kind, content in list_contents(conversion.prerequisites):
        if content.external and not inventory.has_value(kind, content.name):
            remedy = (
                f"to create the {kind.value}, run `cloudless {kind.value} set {content.name} -n "
                f"{conversion.namespace} -f FILE`"
            )
            yield FieldViolation(
                f"{content.place}: {kind.value} {content.name}",
                f"external {kind.value} not found in the cluster; {remedy}",
            )


def strip_missing_references(conversion: Conversion, inventory: Inventory) -> dict[str, Manifest]:
    """Return the manifests without references to secrets, configs and folders that are not uploaded yet.

    This lets a coordinator validate the rest of each manifest.
    """
    needs = conversion.prerequisites
    secrets, configs = set(needs.secrets) - inventory.secrets, set(needs.configs) - inventory.configs
    folders = set(needs.folders) - inventory.folders
    manifests = {service: copy_manifest(manifest) for service, manifest in conversion.manifests.items()}
    for spec in (manifest["spec"] for manifest in manifests.values()):
        if "secrets" in spec:
            spec["secrets"] = [
                secret for secret in spec["secrets"] if isinstance(secret, str) or secret["name"] not in secrets
            ]
        for section, key, missing in (("files", "config", configs), ("ingress", "basicAuth", secrets)):
            for item in spec.get(section, ()):
                if isinstance(item, dict) and item.get(key) in missing:
                    del item[key]
        for route in spec.get("ingress", ()):
            page = route.get("errorPage") if isinstance(route, dict) else None
            if page in configs and needs.configs[page].external:  # A plan accepts the project's own new pages.
                del route["errorPage"]
        for volume in spec.get("volumes", ()):
            if volume.get("folder") in folders:
                for key in ("folder",) if "claim" in volume else ("folder", "subPath", "readOnly", "noCopy"):
                    volume.pop(key, None)
    return manifests
