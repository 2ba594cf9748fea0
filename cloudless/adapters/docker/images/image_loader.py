"""Load a pushed image into the Docker engine, and send only the layers that the engine lacks.

The engine serves all namespaces and may also hold a user's personal images. The archive is therefore built here, from
only the image configuration and the layers. The engine also skips any layer whose diff ID it has, so each diff ID is
verified against the pushed blob. Otherwise knowing a diff ID would grant access to the layer.

The images that this agent has loaded earlier show which layers the engine has. These are already verified.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import tarfile
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import takewhile
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.images.stored_layer import StoredLayer
from cloudless.adapters.docker.response_stream import StreamClosedError, json_lines, request_stream
from cloudless.core.artifacts.docker_save_archive import SavedImage, read_saved_image, write_manifest
from cloudless.core.artifacts.file_index import Index
from cloudless.core.artifacts.index_encoding import Blob
from cloudless.errors import CloudlessError
from cloudless.ports import ArtifactProvider

LOAD_IDLE_TIMEOUT_S = 3600.0
"""The engine sends no output while it unpacks an image, and a retry would start from the beginning."""
UNPACKED_FACTOR = 1.25
"""A small file occupies more space on a disk than in a tar archive."""
_UNPACK_ERROR = "Error unpacking image"
"""The containerd image store reports this as ordinary output, and keeps the tag of the unusable image."""
_OCI = "application/vnd.oci.image"


async def load_image(
    engine: Engine, artifacts: ArtifactProvider, image: SavedImage, tag: str, loaded_digests: Collection[str]
) -> None:
    """Load an image under `tag`. `loaded_digests` are the digests of the pushed images that the engine has.

    Raises EngineApiError or ExecutorError.
    """
    loaded = await asyncio.to_thread(lambda: list(_read_images(artifacts, loaded_digests)))
    upload = _ImageUpload(artifacts, image, tag, loaded)
    try:
        await _send(engine, upload)
    except EngineApiError:
        if not upload.omitted_layers:
            raise
        # The engine has removed the omitted layers in the meantime, or cannot load a partial archive.
        await _send(engine, _ImageUpload(artifacts, image, tag, ()))


def measure_load(artifacts: ArtifactProvider, image: SavedImage, loaded_digests: Collection[str]) -> int:
    """Return the disk space that the engine needs for the layers that it lacks. Blocks, and raises OSError.

    The engine writes each layer as it was sent, and then unpacks it. The containerd image store keeps both copies.
    """
    common = max((_count_common_layers(image, other) for other in _read_images(artifacts, loaded_digests)), default=0)
    layers = (StoredLayer(artifacts, *key) for key in set(_list_layers(image)[common:]))
    return sum(layer.content.size_bytes + round(layer.measure_unpacked() * UNPACKED_FACTOR) for layer in layers)


def read_image(artifacts: ArtifactProvider, index: Index) -> SavedImage:
    return read_saved_image(index, lambda blob: b"".join(artifacts.read_blob(blob)))


def _read_images(artifacts: ArtifactProvider, digests: Collection[str]) -> Iterator[SavedImage]:
    with suppress(OSError):
        for index in artifacts.read_indexes(digests):
            with suppress(CloudlessError):
                yield read_image(artifacts, index)


async def _send(engine: Engine, upload: _ImageUpload) -> None:
    try:
        async with engine.stream(upload.open, lambda _: upload.run()) as messages:
            async for message in messages:
                if error := (message.get("errorDetail") or {}).get("message") or message.get("error"):
                    raise EngineApiError(500, str(error))
                if (output := str(message.get("stream"))).startswith(_UNPACK_ERROR):
                    await engine.call(lambda client: client.remove_image(upload.tag, noprune=True))
                    raise EngineApiError(500, output.strip())
    finally:
        upload.canceled = True


class _ImageUpload:
    """An upload of an image to the Docker engine, which runs in a thread.

    The stream counts as open immediately, because sending the request alone may take minutes. `omitted_layers` is the
    number of bottom layers that the image has in common with one of the `loaded` images.
    """

    def __init__(
        self, artifacts: ArtifactProvider, image: SavedImage, tag: str, loaded: Collection[SavedImage]
    ) -> None:
        self._artifacts = artifacts
        self._image = image
        self._client: Any = None
        self.tag = tag
        self.omitted_layers = max((_count_common_layers(image, other) for other in loaded), default=0)
        self.canceled = False

    def open(self, client: Any) -> _ImageUpload:
        self._client = client
        return self

    def __enter__(self) -> None:
        return None

    def __exit__(self, *_: object) -> None:
        return None

    def run(self) -> Iterator[dict[str, Any]]:
        with request_stream(
            self._client,
            "POST",
            "/images/load",
            params={"quiet": "1"},
            headers={"Content-Type": "application/x-tar"},
            idle_timeout_s=LOAD_IDLE_TIMEOUT_S,
            body=self._stop_if_canceled(self._write_archive()),
        ) as response:
            yield from json_lines(response)

    def _write_archive(self) -> Iterator[bytes]:
        config, keys = self._image.config, _list_layers(self._image)
        layers = {key: StoredLayer(self._artifacts, *key) for key in keys}
        yield from _write_member(_to_path(config), config.size_bytes, self._artifacts.read_blob(config))
        for layer in (layers[key] for key in dict.fromkeys(keys[self.omitted_layers :])):
            yield from _write_member(_to_path(layer.content), layer.content.size_bytes, layer.read())
        # Send the documents last, so that the engine loads nothing unless all layers are complete and verified.
        image = replace(self._image, layers=tuple(layers[key].content for key in keys))
        documents = _write_oci_documents(image, self.tag) if self.omitted_layers else {}
        paths = list(map(_to_path, image.layers))
        documents["manifest.json"] = write_manifest(_to_path(image.config), paths, [self.tag])
        for name, text in documents.items():
            yield from _write_member(name, len(text), iter([text]))
        yield bytes(2 * tarfile.BLOCKSIZE)

    def _stop_if_canceled(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            if self.canceled:
                raise StreamClosedError
            yield chunk


def _list_layers(image: SavedImage) -> list[tuple[Blob, str]]:
    return list(zip(image.layers, image.diff_ids, strict=True))


def _count_common_layers(image: SavedImage, other: SavedImage) -> int:
    pairs = zip(_list_layers(image), _list_layers(other), strict=False)
    return len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))


def _to_path(blob: Blob) -> str:
    return f"blobs/sha256/{blob.sha256}"


def _write_oci_documents(image: SavedImage, tag: str) -> dict[str, bytes]:
    """Return the files of an OCI image layout. Only this format lets the containerd image store omit layers."""

    def describe(blob: Blob, media_type: str) -> dict[str, Any]:
        return {"mediaType": f"{_OCI}.{media_type}", "digest": f"sha256:{blob.sha256}", "size": blob.size_bytes}

    layers = [
        describe(blob, "layer.v1.tar" if blob.sha256 == diff_id else "layer.v1.tar+gzip")
        for blob, diff_id in _list_layers(image)
    ]
    config = describe(image.config, "config.v1+json")
    document = {"schemaVersion": 2, "mediaType": f"{_OCI}.manifest.v1+json", "config": config, "layers": layers}
    text = json.dumps(document).encode()
    manifest = Blob(hashlib.sha256(text).hexdigest(), len(text))
    named = describe(manifest, "manifest.v1+json") | {"annotations": {"io.containerd.image.name": tag}}
    return {
        _to_path(manifest): text,
        "index.json": json.dumps({"schemaVersion": 2, "manifests": [named]}).encode(),
        "oci-layout": b'{"imageLayoutVersion": "1.0.0"}',
    }


def _write_member(name: str, size_bytes: int, content: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the chunks of one tar archive member. No chunk is empty, because an empty chunk would end the request."""
    member = tarfile.TarInfo(name)
    member.size = size_bytes
    yield member.tobuf()
    yield from filter(None, content)
    if padding := -size_bytes % tarfile.BLOCKSIZE:
        yield bytes(padding)
