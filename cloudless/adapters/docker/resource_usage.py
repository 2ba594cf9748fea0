"""Measure the CPU and memory usage of containers."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from cloudless.adapters.docker.container_state import read_usage, row_name
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.host import tar_stream
from cloudless.core.tasks.resource_usage import Usage
from cloudless.errors import TemporaryError

MEASURE_TIMEOUT_S = 1.5
"""The timeout for a measurement. Some Docker versions collect statistics only once per second."""


async def measure(engine: Engine, rows: Mapping[str, dict[str, Any]]) -> dict[str, Usage]:
    """Return the resource usage of the listed containers, keyed by task ID.

    Containers whose statistics do not arrive in time are omitted.
    """
    queries = {asyncio.create_task(_measure(engine, row)): task_id for task_id, row in rows.items()}
    try:
        done = (await asyncio.wait(queries, timeout=MEASURE_TIMEOUT_S))[0] if queries else ()
        return {queries[query]: usage for query in done if (usage := query.result()) is not None}
    finally:
        for query in queries:
            query.cancel()


async def measure_files(engine: Engine, rows: list[dict[str, Any]], *, with_volumes: bool = True) -> int:
    """Return the bytes in the writable layers and the Docker volumes of the listed containers."""
    containers = [await engine.get(f"/containers/{row['Id']}/json", row_name(row), {"size": 1}) for row in rows]
    size_bytes: int = sum(container.get("SizeRw", 0) for container in containers)
    mounts = (mount for container in containers for mount in container["Mounts"] if mount["Type"] == "volume")
    for source in {mount["Source"] for mount in mounts} if with_volumes else ():
        with suppress(TemporaryError):  # A containerized agent may not see Docker's directories.
            size_bytes += await tar_stream.measure(Path(source))
    return size_bytes


async def _measure(engine: Engine, row: dict[str, Any]) -> Usage | None:
    # Take a single sample. Without `one_shot`, the engine waits one second for a second sample.
    request = functools.partial(_request_stats, row["Id"])
    with suppress(TemporaryError):  # the container was removed, or its statistics are unavailable
        return read_usage(await engine.call(request, about=row_name(row)))
    return None


def _request_stats(container_id: str, client: Any) -> Any:
    return client.stats(container_id, decode=False, stream=False, one_shot=True)
