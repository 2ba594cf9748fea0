"""Describe an image that was exported from the local Docker engine, and convert it to the file tree of an artifact."""

from __future__ import annotations

import hashlib
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from cloudless.client.environment import copy_environment
from cloudless.client.operations.artifacts.artifact_index import ROOT_ENTRY, Tree
from cloudless.client.operations.artifacts.docker_socket import inspect_through_socket
from cloudless.core.artifacts.cpu_architectures import ARCH_LABEL, list_incompatible_nodes
from cloudless.core.artifacts.docker_save_archive import SavedImage, write_manifest
from cloudless.core.artifacts.file_index import Entry, EntryKind, Index
from cloudless.core.artifacts.index_encoding import Blob
from cloudless.errors import NotFound, UserError

DOCKER_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class LocalImage:
    """An image in the local Docker engine. `diff_ids` are the SHA-256 hashes of its uncompressed layers."""

    id: str
    diff_ids: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class KnownLayers:
    """The layers that the cluster already stores, keyed by their diff ID and by the hash of the stored blob."""

    by_diff_id: Mapping[str, Blob] = field(default_factory=dict)
    by_digest: Mapping[str, Blob] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.by_digest)

    def apply_to(self, image: SavedImage) -> SavedImage:
        """Replace the layers of an image with their stored blobs, where these exist."""
        layers = zip(image.layers, image.diff_ids, strict=True)
        return replace(image, layers=tuple(self.find(diff_id, layer.sha256) or layer for layer, diff_id in layers))

    def find(self, diff_id: str, sha256: str) -> Blob | None:
        """Return the stored blob of a layer. `sha256` is the hash of the layer as the local engine exports it."""
        return self.by_diff_id.get(diff_id) or self.by_digest.get(sha256)


@dataclass(frozen=True, slots=True)
class ExportedImage:
    """One platform of an image. `paths` has the local files by SHA-256, and may lack the known layers."""

    image: SavedImage
    paths: Mapping[str, Path]


def inspect_local_image(image: str) -> LocalImage:
    """Query the local Docker engine for an image. Raises NotFound or UserError."""
    if details := inspect_through_socket(image):
        image_id, layers = details["Id"], details["RootFS"].get("Layers") or []
    else:
        image_id, *layers = format_image(image, "{{.Id}}{{range .RootFS.Layers}} {{.}}{{end}}").split(" ")
    return LocalImage(image_id, tuple(layer.removeprefix("sha256:") for layer in layers))


def format_image(image: str, template: str) -> str:
    """Return the output of `docker image inspect` for a Go template. Raises NotFound or UserError."""
    command = ["docker", "image", "inspect", "--format", template, image]
    try:
        result = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=DOCKER_TIMEOUT_S, env=copy_environment()
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise UserError(
            f"cannot run `docker`: {error}", hint="push the image from the machine where Docker built it"
        ) from error
    if "no such image" in result.stderr.lower():
        raise NotFound(
            f"image {image} was not found in the local Docker daemon",
            hint=f"build the image with `docker build -t {image} .`",
        )
    if result.returncode:
        raise UserError(f"cannot inspect image {image} in the local Docker daemon: {result.stderr.strip()}")
    return result.stdout.strip()


def select_platform(images: Sequence[SavedImage], machines: Mapping[str, str]) -> SavedImage:
    """Return the first of the images that most nodes can run. `machines` maps each node to its architecture."""
    return min(images, key=lambda image: len(list_incompatible_nodes(image.architecture, machines)))


def describe_platform_mismatch(architecture: str, machines: Mapping[str, str]) -> str:
    """Return a warning if a node cannot run images for `architecture`, or "" otherwise."""
    if not (unfit := list_incompatible_nodes(architecture, machines)):
        return ""
    return (
        f"the image was built for architecture {architecture}, but node {unfit[0]} has architecture "
        f"{machines[unfit[0]]}; build or pull the image with `--platform` (`platform` in a Compose file), or restrict "
        f"placement with the node label {ARCH_LABEL}"
    )


def build_image_tree(exported: ExportedImage, spool: Path) -> Tree:
    """Return a file tree that contains only the configuration and the layers of an image. Raises UserError.

    All other output of Docker is dropped, because it can differ between builds of the same image and would trigger a
    rollout.
    """
    manifest = save_blob(_write_manifest(exported.image), spool)
    return Tree(build_image_index(exported.image), {**exported.paths, manifest.sha256: spool / manifest.sha256})


def build_image_index(image: SavedImage) -> Index:
    text = _write_manifest(image)
    manifest = Blob(hashlib.sha256(text).hexdigest(), len(text))
    files = {blob.sha256: blob for blob in (image.config, *image.layers)} | {"manifest.json": manifest}
    entries = (
        Entry(path=path, kind=EntryKind.FILE, sha256=blob.sha256, size_bytes=blob.size_bytes)
        for path, blob in files.items()
    )
    return (ROOT_ENTRY, *entries)


def _write_manifest(image: SavedImage) -> bytes:
    return write_manifest(image.config.sha256, [layer.sha256 for layer in image.layers], [])


def save_blob(content: bytes, spool: Path) -> Blob:
    """Write a file to `spool` that is named after its hash. Raises UserError."""
    blob = Blob(hashlib.sha256(content).hexdigest(), len(content))
    try:
        (spool / blob.sha256).write_bytes(content)
    except OSError as error:
        raise build_spool_error(spool, error) from error
    return blob


def build_spool_error(spool: Path, error: OSError) -> UserError:
    hint = "free enough space for the whole image, or set TMPDIR to another directory"
    return UserError(f"cannot save the image to {spool}: {error.strerror}", hint=hint)
