"""Measure the resource usage and the shortages of containers."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from cloudless.adapters.docker.container_state import read_usage, row_name
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.host import tar_stream
from cloudless.adapters.host.shortage_counters import find_container_cgroups, read_cgroup_counters, read_cpu_s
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
        usage = read_usage(await engine.call(request, about=row_name(row)))
        return await asyncio.to_thread(_add_cgroup_counters, usage, row["Id"])
    return None


def _add_cgroup_counters(usage: Usage, container_id: str) -> Usage:
    """Keep Docker's throttling counters, which are available even if the agent cannot see the container's cgroups."""
    cgroups = find_container_cgroups(container_id)
    if usage.cpu_s <= 0:  # Without the CPU controller, Docker can report zero although the kernel counts the time.
        usage = replace(usage, cpu_s=max(usage.cpu_s, read_cpu_s(cgroups)))
    counters = read_cgroup_counters(cgroups)
    counters = replace(counters, periods=usage.counters.periods, throttled_periods=usage.counters.throttled_periods)
    return replace(usage, counters=counters)


def _request_stats(container_id: str, client: Any) -> Any:
    return client.stats(container_id, decode=False, stream=False, one_shot=True)
