"""Read the processes and the image of a running container."""

from __future__ import annotations

from datetime import datetime
from typing import Any, NamedTuple

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.images.image_puller import inspect_image


class ContainerImage(NamedTuple):
    """The image of a container. `is_outdated` is true if the image's name now refers to another image on the node."""

    image_id: str
    platform: str
    size_bytes: int
    created_at_ms: int
    is_outdated: bool


async def list_processes(engine: Engine, container: str) -> tuple[list[str], list[list[str]]]:
    """Return the column titles and the rows of `docker top`."""
    table = await engine.call(lambda client: client.top(container), about=container)
    return table.get("Titles") or [], table.get("Processes") or []


async def describe_image(engine: Engine, container: str) -> ContainerImage:
    document = await engine.call(lambda client: client.inspect_container(container), about=container)
    image = await inspect_image(engine, document["Image"]) or {}
    latest = await inspect_image(engine, document["Config"]["Image"])
    return ContainerImage(
        image_id=document["Image"],
        platform="/".join(filter(None, (image.get(key) for key in ("Os", "Architecture", "Variant")))),
        size_bytes=image.get("Size") or 0,
        created_at_ms=read_creation_time_ms(image),
        is_outdated=latest is not None and latest["Id"] != document["Image"],
    )


def read_creation_time_ms(image: dict[str, Any]) -> int:
    """Return 0 for an image without a creation time, such as the result of a reproducible build."""
    try:
        return max(0, int(datetime.fromisoformat(image.get("Created") or "").timestamp() * 1000))
    except ValueError:
        return 0
