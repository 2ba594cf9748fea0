"""Find the registry digest of an image, and keep a pinned image on the node when its tag moves."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.images.image_puller import inspect_image
from cloudless.adapters.docker.images.pulled_image_ledger import PulledImageLedger, read_tags
from cloudless.core.artifacts.names import normalize_image, shorten_digest


def get_repository(image: str) -> str:
    return normalize_image(image.partition("@")[0]).rpartition(":")[0]


def read_digest(document: Mapping[str, Any], image: str, *, uses_containerd: bool) -> str:
    """Return the digest of a local image in the repository of `image`, or "" if it has none.

    In the containerd image store, the ID is the digest, even for an image that was built on the node.
    """
    if uses_containerd:
        return str(document["Id"])
    references = (name for name in document.get("RepoDigests") or () if get_repository(name) == get_repository(image))
    return str(min(references, default="").partition("@")[2])


async def has_containerd_store(engine: Engine) -> bool:
    status = (await engine.get("/info")).get("DriverStatus") or ()
    return any("io.containerd.snapshotter" in value for _, value in status)


def build_retention_tag(reference: str) -> str:
    return f"{get_repository(reference)}:cloudless-{shorten_digest(reference.rpartition(':')[2])}"


async def retain_image(
    engine: Engine, ledger: PulledImageLedger | None, reference: str, *, image_id: str = "", moves_tag: bool = False
) -> None:
    """Give the image `NAME:TAG@DIGEST` a tag of its own, which garbage collection removes. Raises TemporaryError.

    `docker image prune` deletes an image without a tag, and the containerd image store cannot find it by digest. The
    image also gets `NAME:TAG`, as after a pull by tag, if that name is unused or `moves_tag` is set.
    """
    document, name = await inspect_image(engine, image_id or reference), normalize_image(reference.partition("@")[0])
    if document is None or build_retention_tag(reference) in read_tags(document):
        return
    tagged, tags = await inspect_image(engine, name), [build_retention_tag(reference)]
    own_tags = [*tags, name] if tagged is None or (ledger and name in ledger.get_tags(tagged["Id"])) else tags
    for tag in [name, *tags] if tagged is None or moves_tag else tags:
        with suppress(EngineApiError):  # The task can run without the tag, for example if the disk is full.
            await engine.call(lambda client, tag=tag: client.tag(document["Id"], *tag.rsplit(":", 1)))  # type: ignore[misc]
    if ledger is not None:
        await ledger.add_tags(document["Id"], own_tags)
