"""Record which images the agent has pulled, so that garbage collection never removes any other image.

Docker does not record who pulled an image. The ledger therefore compares the engine's images before and after each
pull. An image or a tag that existed before the pull is not recorded. The file is a disposable cache: if it is lost or
cannot be written, images are kept.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from loguru import logger

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.host.durable_files import write_durably
from cloudless.errors import TemporaryError
from cloudless.ports import Clock

_NO_TAG = "<none>:<none>"


class PulledImage(NamedTuple):
    """The tags that the agent's pulls gave to an image, and the last time at which the image was pulled or in use."""

    tags: frozenset[str]
    used_at_ms: int


class PulledImageLedger:
    """The images that the agent has pulled. `images` is keyed by image ID.

    `removal_lock` is held while an image is being removed.
    """

    def __init__(self, path: Path, clock: Clock) -> None:
        self._path = path
        self._clock = clock
        self._write_lock = asyncio.Lock()
        self.images: dict[str, PulledImage] = {}
        self.removal_lock = asyncio.Lock()

    async def load(self) -> None:
        try:
            entries = json.loads(await asyncio.to_thread(self._path.read_bytes))
            self.images = {
                image_id: PulledImage(frozenset(entry["tags"]), int(entry["used_at_ms"]))
                for image_id, entry in entries.items()
            }
        except FileNotFoundError:
            pass
        except (OSError, ValueError, TypeError, KeyError, AttributeError) as error:
            logger.warning("cannot read {}, so images that were pulled earlier will be kept: {}", self._path, error)

    async def save(self) -> None:
        """Write the ledger to disk. If the disk is full, the ledger stays in memory until the next write."""
        async with self._write_lock:
            entries = {
                image_id: {"tags": sorted(image.tags), "used_at_ms": image.used_at_ms}
                for image_id, image in self.images.items()
            }
            with suppress(OSError):
                await asyncio.to_thread(write_durably, self._path, json.dumps(entries))

    async def wait_for_removal(self) -> None:
        """Wait until the image removal that is in progress has finished, because it may concern the caller's image."""
        async with self.removal_lock:
            pass

    def mark_used(self, image_id: str) -> None:
        self.images[image_id] = self.images[image_id]._replace(used_at_ms=self._clock.wall_ms())

    async def add_tags(self, image_id: str, tags: Iterable[str]) -> None:
        """Record tags that the agent has created. The image can be removed once it has no other tags."""
        self.images[image_id] = PulledImage(self.get_tags(image_id).union(tags), self._clock.wall_ms())
        await self.save()

    @asynccontextmanager
    async def record_pull(self, engine: Engine, name: str) -> AsyncIterator[None]:
        """Record the image that the `with` block pulls. If the engine cannot list its images, nothing is recorded."""
        existing = None
        with suppress(TemporaryError):
            existing = await list_image_tags(engine)
        yield
        if existing is not None:
            with suppress(TemporaryError):
                self._add(await engine.call(lambda client: client.inspect_image(name)), existing)
                await self.save()

    def _add(self, document: Mapping[str, Any], existing: Mapping[str, frozenset[str]]) -> None:
        """Record a pulled image. `existing` contains the tags of each image that existed before the pull.

        If the pull moved another program's tag to a new image, the image is recorded without that tag.
        """
        image_id = document["Id"]
        if image_id in existing and image_id not in self.images:
            return
        foreign_tags = {tag for other_id, tags in existing.items() for tag in tags - self.get_tags(other_id)}
        tags = self.get_tags(image_id) | (read_tags(document) - foreign_tags)
        self.images[image_id] = PulledImage(tags, self._clock.wall_ms())

    def get_tags(self, image_id: str) -> frozenset[str]:
        return self.images[image_id].tags if image_id in self.images else frozenset()


async def list_image_tags(engine: Engine) -> dict[str, frozenset[str]]:
    """Return the tags of every image in the engine, keyed by image ID. Raises TemporaryError."""
    return {row["Id"]: read_tags(row) for row in await engine.call(lambda client: client.images(all=True))}


def read_tags(document: Mapping[str, Any]) -> frozenset[str]:
    return frozenset(document.get("RepoTags") or ()) - {_NO_TAG}
