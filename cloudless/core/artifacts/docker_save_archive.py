"""Find the configuration and layers of an image in the output of `docker save`.

Both the legacy layout and the OCI layout list these files in `manifest.json`. The image names in that file are ignored.
A node loads each image under a tag that it chooses itself, because otherwise a push could replace any image on the
node. With the containerd image store, `index.json` also refers to the images for other platforms, and to attestations,
which change with every build.
"""

from __future__ import annotations

import json
import posixpath
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from cloudless.core.artifacts.cpu_architectures import MACHINES
from cloudless.core.artifacts.file_index import Entry, EntryKind, Index
from cloudless.core.artifacts.index_encoding import Blob
from cloudless.errors import ImageMissing

DOCUMENT_BYTES_MAX = 8 << 20
LAYERS_MAX = 256
LINKS_MAX = 8
NESTING_MAX = 3
ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"


@dataclass(frozen=True, slots=True)
class SavedImage:
    """The configuration and layers of an image that was exported with `docker save`.

    `diff_ids` are the SHA-256 hashes of the uncompressed layers, as listed in the configuration.
    """

    config: Blob
    layers: tuple[Blob, ...]
    diff_ids: tuple[str, ...]
    architecture: str


def read_saved_image(index: Index, read: Callable[[Blob], bytes]) -> SavedImage:
    """Return the single image in a `docker save` archive. Raises ImageMissing if the archive is invalid."""
    entries = {entry.path: entry for entry in index}
    match _parse(_find_blob(entries, "manifest.json"), read):
        case [{"Config": str(config_path), "Layers": list() | None as paths}]:
            return _read_image(entries, config_path, paths or [], read)
        case _:
            raise _invalid_archive("`manifest.json` must list exactly one image")


def list_saved_images(index: Index, read: Callable[[Blob], bytes]) -> list[SavedImage]:
    """Return the images in a `docker save` archive, starting with the image that `manifest.json` lists. Images for
    other platforms are included only if the archive contains all their files. Raises ImageMissing.
    """
    entries = {entry.path: entry for entry in index}
    return list(dict.fromkeys((read_saved_image(index, read), *_walk(entries, "index.json", read, NESTING_MAX))))


def write_manifest(config: str, layers: list[str], tags: list[str]) -> bytes:
    """Build the `manifest.json` for an image with the given files and tags."""
    return json.dumps([{"Config": config, "RepoTags": tags, "Layers": layers}]).encode()


def _walk(entries: dict[str, Entry], path: str, read: Callable[[Blob], bytes], depth: int) -> Iterator[SavedImage]:
    with suppress(ImageMissing):  # An index also lists the platforms that were not pulled.
        match _parse(_find_blob(entries, path), read):
            case {"manifests": list(manifests)} if depth:
                for descriptor in manifests:
                    yield from _walk(entries, _to_path(descriptor), read, depth - 1)
            case {"config": config, "layers": list(layers)}:
                image = _read_image(entries, _to_path(config), list(map(_to_path, layers)), read)
                if image.architecture in MACHINES:  # Attestations have the architecture "unknown".
                    yield image


def _to_path(descriptor: Any) -> str:
    return f"blobs/{descriptor.get('digest')}".replace(":", "/") if isinstance(descriptor, dict) else ""


def _read_image(entries: dict[str, Entry], path: str, paths: list[Any], read: Callable[[Blob], bytes]) -> SavedImage:
    config = _find_blob(entries, path)
    layers = tuple(_find_blob(entries, str(layer_path)) for layer_path in paths[: LAYERS_MAX + 1])
    document = _parse(config, read, _Members)
    rootfs = _get_member(document, "rootfs")
    ids = _get_member(rootfs, "diff_ids") or []  # Docker omits an empty list.
    if rootfs is None or not isinstance(ids, list) or not len(ids) == len(layers) <= LAYERS_MAX:
        raise _invalid_archive("the image configuration does not list the layers")
    diff_ids = tuple(str(diff_id).removeprefix("sha256:") for diff_id in ids)
    return SavedImage(config, layers, diff_ids, str(_get_member(document, "architecture") or ""))


class _Members(tuple[tuple[str, Any], ...]):
    """The keys and values of a JSON object, including duplicate keys."""

    __slots__ = ()


def _get_member(members: Any, key: str) -> Any:
    """Return the value of a key, or None.

    Docker ignores the case of keys and merges duplicate keys. A second spelling could therefore make Docker use other
    layers than the ones that were verified.
    """
    values = [value for name, value in members if name.casefold() == key] if isinstance(members, _Members) else []
    if len(values) > 1:
        raise _invalid_archive(f"the image configuration has the key `{key}` more than once")
    return values[0] if values else None


def _find_blob(entries: dict[str, Entry], path: str) -> Blob:
    """Return the blob at `path`, following symlinks.

    In the legacy layout, a repeated layer is a symlink to its first occurrence.
    """
    for _ in range(LINKS_MAX):
        entry = entries.get(posixpath.normpath(path))
        if entry is None or entry.kind is EntryKind.DIRECTORY:
            break
        if entry.kind is EntryKind.FILE:
            return Blob(entry.sha256, entry.size_bytes)
        path = posixpath.join(posixpath.dirname(entry.path), entry.target)
    raise _invalid_archive(f"the file {path[:100]!a} is missing")


def _parse(blob: Blob, read: Callable[[Blob], bytes], object_type: Callable[..., Any] = dict) -> Any:
    try:
        return json.loads(read(blob), object_pairs_hook=object_type) if blob.size_bytes <= DOCUMENT_BYTES_MAX else None
    except (ValueError, RecursionError):
        return None


def _invalid_archive(reason: str) -> ImageMissing:
    return ImageMissing(
        f"the data is not a valid `docker save` archive: {reason}", hint="rebuild the image and push it again"
    )
