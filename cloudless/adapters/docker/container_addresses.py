"""Query the Docker engine for bridge interfaces and container IP addresses."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.adapters.docker.container_config import LABEL_AGENT, LABEL_ATTEMPT, LABEL_TASK
from cloudless.adapters.docker.container_state import read_attempt
from cloudless.adapters.docker.engine import Engine
from cloudless.core.cluster.seeds.addresses import is_ip
from cloudless.core.network.kernel.local_task_ports import attempt_key

_BRIDGE_NAME = "com.docker.network.bridge.name"


async def find_bridges(engine: Engine) -> tuple[str, ...]:
    """Return the names of the host's Docker bridge interfaces in sorted order. Raises ExecutorError."""
    rows = await engine.get("/networks", params={"filters": {"driver": ["bridge"]}})
    return tuple(sorted((row.get("Options") or {}).get(_BRIDGE_NAME) or f"br-{row['Id'][:12]}" for row in rows))


async def find_addresses(engine: Engine, agent_id: str) -> dict[str, tuple[str, ...]]:
    """Return the IP addresses of the agent's running containers, grouped by container. Each key has the form
    `<task ID>/<attempt number>` (see `attempt_key`). Raises ExecutorError.
    """
    labels = [f"{LABEL_AGENT}={agent_id}", LABEL_TASK, LABEL_ATTEMPT]
    rows = await engine.get("/containers/json", params={"filters": {"label": labels}})
    return {
        attempt_key(row["Labels"][LABEL_TASK], read_attempt(row)): _read_addresses(row)
        for row in rows
        if row["Labels"][LABEL_ATTEMPT].isdecimal()
    }


def _read_addresses(row: Mapping[str, Any]) -> tuple[str, ...]:
    networks = (row.get("NetworkSettings") or {}).get("Networks") or {}
    addresses = (
        networks[name].get(key) or "" for name in sorted(networks) for key in ("IPAddress", "GlobalIPv6Address")
    )
    return tuple(filter(is_ip, addresses))
