"""Images that were pushed to the cluster: load them into the engine under tags of this agent's, and remove those.

The engine may be a person's own, and serves all namespaces. So the archive that it is given is made here, of the
configuration and the layers alone, and nothing but this agent's tags is ever set or removed.
"""

from __future__ import annotations

import asyncio
import hashlib
import tarfile
import zlib
from collections.abc import Iterator
from contextlib import suppress
from typing import Any
from weakref import WeakValueDictionary

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.faults import Refused
from cloudless.adapters.docker.images import PUSHED, Say, inspect_image
from cloudless.adapters.docker.stream import Closed, ask_stream, json_lines
from cloudless.core.artifacts.encoding import CHUNK_BYTES, SIZE_BYTES_MAX, Blob
from cloudless.core.artifacts.index import Index
from cloudless.core.artifacts.saved_image import SavedImage, read_saved_image, write_manifest
from cloudless.errors import ImageMissing, Temporary
from cloudless.ports import Artifacts

LOAD_SILENCE_S = 600.0
"""An engine says nothing while it unpacks a layer."""
_GZIP = 16 + zlib.MAX_WBITS


class PushedImages:
    """The pushed images of one agent in one engine."""

    def __init__(self, engine: Engine, agent_id: str, artifacts: Artifacts) -> None:
        self._engine = engine
        self._agent_id = agent_id
        self._artifacts = artifacts
        self._slots = asyncio.Semaphore(engine.limits.pulls_max)
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def ensure(self, namespace: str, image: str, digest: str, say: Say) -> None:
        """Return once the engine has it as `tag_of` it; `image` is what people call it. Raises ExecutorError."""
        tag = tag_of(self._agent_id, digest)
        index = await self._artifacts.ensure(namespace, digest, lambda words: say(f"image {image}: {words}"))
        if await inspect_image(self._engine, tag) is not None:
            return
        say(f"loading image {image}")
        async with self._turns.setdefault(digest, asyncio.Lock()), self._slots:
            if await inspect_image(self._engine, tag) is None:
                await self._load(index, tag, image)

    async def run(self) -> None:
        """Remove what is not needed now and then, until cancelled."""
        while True:
            await asyncio.sleep(self._engine.limits.list_period_s)
            with suppress(Temporary, OSError):  # the next look tries again
                await self.remove_unheld()

    async def remove_unheld(self) -> None:
        """Remove the images whose files this node has given up. Raises ExecutorError, OSError."""
        tags = await list_tags(self._engine, self._agent_id)
        held = await self._artifacts.list_digests()
        await remove_tags(self._engine, [tag for tag in tags if tag.rpartition(":")[2] not in held])

    async def _load(self, index: Index, tag: str, image: str) -> None:
        load = _Load(self._artifacts, index, tag)
        try:
            async with self._engine.stream(load.open, lambda _: load.run()) as messages:
                async for message in messages:
                    if fault := (message.get("errorDetail") or {}).get("message") or message.get("error"):
                        raise Refused(500, str(fault))
        except Refused as refused:
            raise Temporary(f"image {image} cannot be loaded: {refused.message}") from refused
        finally:
            load.given_up = True


def tag_of(agent_id: str, digest: str) -> str:
    """Return what an agent calls a pushed image in its engine."""
    return f"{PUSHED}{agent_id}:{digest}"


async def list_tags(engine: Engine, agent_id: str) -> list[str]:
    """Return an agent's tags. Raises ExecutorError."""
    own = tag_of(agent_id, "")
    rows = await engine.call(lambda client: client.images(filters={"reference": f"{own}*"}))
    return sorted(tag for row in rows for tag in row.get("RepoTags") or () if tag.startswith(own))


async def remove_tags(engine: Engine, tags: list[str]) -> None:
    """Take tags off. The engine removes an image with its last tag, and refuses that while a container has it."""
    for tag in tags:
        with suppress(Refused):
            await engine.call(lambda client, tag=tag: client.remove_image(tag, noprune=True))  # type: ignore[misc]


class _Load:
    """One image on its way into the engine, in a thread. It counts as begun at once: sending alone may take minutes."""

    def __init__(self, artifacts: Artifacts, index: Index, tag: str) -> None:
        self._artifacts = artifacts
        self._index = index
        self._tag = tag
        self._client: Any = None
        self.given_up = False

    def open(self, client: Any) -> _Load:
        self._client = client
        return self

    def __enter__(self) -> None:
        return None

    def __exit__(self, *_: object) -> None:
        return None

    def run(self) -> Iterator[dict[str, Any]]:
        saved = read_saved_image(self._index, lambda blob: b"".join(self._read(blob)))
        # The engine does not read a layer that it has already: naming one must not be enough to get it.
        for layer, diff_id in zip(saved.layers, saved.diff_ids, strict=True):
            if layer.sha256 != diff_id and self._hash_unpacked(layer) != diff_id:
                raise ImageMissing(
                    "a layer of the pushed image is not what its configuration says, plain or as gzip",
                    hint="build it without zstd compression, and push it again",
                )
        with ask_stream(
            self._client,
            "POST",
            "/images/load",
            params={"quiet": "1"},
            headers={"Content-Type": "application/x-tar"},
            silence_s=LOAD_SILENCE_S,
            body=self._write_archive(saved),
        ) as response:
            yield from json_lines(response)

    def _write_archive(self, saved: SavedImage) -> Iterator[bytes]:
        config, layers = f"{saved.config.sha256}.json", [f"{layer.sha256}.tar" for layer in saved.layers]
        manifest = write_manifest(config, layers, [self._tag])
        for name, blob in {config: saved.config, **dict(zip(layers, saved.layers, strict=True))}.items():
            yield from _write_member(name, blob.size_bytes, self._read(blob))
        # Last: an archive that is cut off loads nothing.
        yield from _write_member("manifest.json", len(manifest), iter([manifest]))
        yield bytes(2 * tarfile.BLOCKSIZE)

    def _hash_unpacked(self, layer: Blob) -> str:
        """Return the SHA-256 of what a layer is without gzip, "" if it is not that. It may have several members."""
        checksum, unpacker, size_bytes = hashlib.sha256(), zlib.decompressobj(_GZIP), 0
        with suppress(zlib.error):
            for chunk in self._read(layer):
                rest = chunk
                while rest:
                    unpacker = zlib.decompressobj(_GZIP) if unpacker.eof else unpacker
                    checksum.update(plain := unpacker.decompress(rest, 8 * CHUNK_BYTES))
                    rest = unpacker.unused_data if unpacker.eof else unpacker.unconsumed_tail
                    size_bytes += len(plain)
                    if size_bytes > SIZE_BYTES_MAX or self.given_up:
                        return ""
            return checksum.hexdigest()
        return ""

    def _read(self, blob: Blob) -> Iterator[bytes]:
        for chunk in self._artifacts.read_blob(blob):
            if self.given_up:
                raise Closed
            yield chunk


def _write_member(name: str, size_bytes: int, content: Iterator[bytes]) -> Iterator[bytes]:
    """Yield a file of an archive. No chunk is empty: that would end the request."""
    member = tarfile.TarInfo(name)
    member.size = size_bytes
    yield member.tobuf()
    yield from filter(None, content)
    if padding := -size_bytes % tarfile.BLOCKSIZE:
        yield bytes(padding)
