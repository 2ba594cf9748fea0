"""An image as `docker save` writes it: which files of the tree are its configuration and its layers.

The old layout and the OCI one both have a `manifest.json` that says so. The names in it are not used: a node loads an
image under a tag of its own, or whoever pushes could replace any image there. With the containerd image store,
`index.json` leads to the images of further platforms, and to attestations, which are others after every build.
"""

from __future__ import annotations

import json
import posixpath
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from cloudless.core.artifacts.architectures import MACHINES
from cloudless.core.artifacts.encoding import Blob
from cloudless.core.artifacts.index import Entry, EntryKind, Index
from cloudless.errors import ImageMissing

DOCUMENT_BYTES_MAX = 8 << 20
LAYERS_MAX = 256
LINKS_MAX = 8
NESTING_MAX = 3


@dataclass(frozen=True, slots=True)
class SavedImage:
    """`diff_ids` are what the configuration says that the layers are: the SHA-256 of each, uncompressed."""

    config: Blob
    layers: tuple[Blob, ...]
    diff_ids: tuple[str, ...]
    architecture: str


def read_saved_image(index: Index, read: Callable[[Blob], bytes]) -> SavedImage:
    """Return the one image of a tree. Raises ImageMissing if it is none."""
    entries = {entry.path: entry for entry in index}
    match _parse(_find_blob(entries, "manifest.json"), read):
        case [{"Config": str(config_path), "Layers": list() | None as paths}]:
            return _read_image(entries, config_path, paths or [], read)
        case _:
            raise _refuse("its manifest.json does not name one image")


def list_saved_images(index: Index, read: Callable[[Blob], bytes]) -> list[SavedImage]:
    """Return that image, and then those of the other platforms that are whole. Raises ImageMissing."""
    entries = {entry.path: entry for entry in index}
    return list(dict.fromkeys((read_saved_image(index, read), *_walk(entries, "index.json", read, NESTING_MAX))))


def write_manifest(config: str, layers: list[str], tags: list[str]) -> bytes:
    """Return the `manifest.json` of an image with these files."""
    return json.dumps([{"Config": config, "RepoTags": tags, "Layers": layers}]).encode()


def _walk(entries: dict[str, Entry], path: str, read: Callable[[Blob], bytes], depth: int) -> Iterator[SavedImage]:
    with suppress(ImageMissing):  # an index also lists the platforms that were not pulled
        match _parse(_find_blob(entries, path), read):
            case {"manifests": list(manifests)} if depth:
                for one in manifests:
                    yield from _walk(entries, _to_path(one), read, depth - 1)
            case {"config": config, "layers": list(layers)}:
                image = _read_image(entries, _to_path(config), list(map(_to_path, layers)), read)
                if image.architecture in MACHINES:  # that of an attestation is "unknown"
                    yield image


def _to_path(descriptor: Any) -> str:
    return f"blobs/{descriptor.get('digest')}".replace(":", "/") if isinstance(descriptor, dict) else ""


def _read_image(entries: dict[str, Entry], path: str, paths: list[Any], read: Callable[[Blob], bytes]) -> SavedImage:
    config = _find_blob(entries, path)
    layers = tuple(_find_blob(entries, str(one)) for one in paths[: LAYERS_MAX + 1])
    match document := _parse(config, read):
        case {"rootfs": {"diff_ids": list(ids)}} if len(ids) == len(layers) <= LAYERS_MAX:
            diff_ids = tuple(str(one).removeprefix("sha256:") for one in ids)
            return SavedImage(config, layers, diff_ids, str(document.get("architecture", "")))
        case _:
            raise _refuse("its configuration does not list its layers")


def _find_blob(entries: dict[str, Entry], path: str) -> Blob:
    """Return a file's content. In the old layout a layer that occurs again is a link to the first."""
    for _ in range(LINKS_MAX):
        entry = entries.get(posixpath.normpath(path))
        if entry is None or entry.kind is EntryKind.DIRECTORY:
            break
        if entry.kind is EntryKind.FILE:
            return Blob(entry.sha256, entry.size_bytes)
        path = posixpath.join(posixpath.dirname(entry.path), entry.target)
    raise _refuse(f"it has no file {path[:100]!a}")


def _parse(blob: Blob, read: Callable[[Blob], bytes]) -> Any:
    try:
        return json.loads(read(blob)) if blob.size_bytes <= DOCUMENT_BYTES_MAX else None
    except (ValueError, RecursionError):
        return None


def _refuse(why: str) -> ImageMissing:
    return ImageMissing(f"this is no image as `docker save` writes it: {why}", hint="build it and push it again")
