"""Replay a database's log onto the clone of a standby, before the node reports that clone as a volume."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.agent.state.pool_layout import CONTENT
from cloudless.core.backups.volumes.replay_result import ReplayResult

TIMEOUT_S = 60.0
_RESULT_FILE = "replay.json"
"""Stores the result beside the volume's content, for a request that a new leader repeats."""

Replay = Callable[[Path], Awaitable[int]]
"""Changes a volume directory, and returns the time of the last commit."""


async def replay_onto_clone(subvolume: Path, replay: Replay, recreate: Callable[[], object]) -> None:
    """If the replay fails, `recreate` replaces the clone with an unchanged one."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            result = ReplayResult(until_ms=await replay(subvolume / CONTENT))
        await asyncio.to_thread(sync_filesystem, subvolume)
    except TimeoutError:
        result = ReplayResult(error=f"the replay took longer than {TIMEOUT_S:g} seconds")
    except Exception as error:  # No fault of the replay may prevent the failover.
        result = ReplayResult(error=str(error) or repr(error))
    if result.error:
        await asyncio.to_thread(recreate)
    with suppress(OSError):
        await asyncio.to_thread((subvolume / _RESULT_FILE).write_text, json.dumps(result))


def read_replay_result(subvolume: Path) -> ReplayResult:
    try:
        until_ms, message = json.loads((subvolume / _RESULT_FILE).read_bytes())
        return ReplayResult(int(until_ms), str(message))
    except (OSError, ValueError, TypeError) as error:
        return ReplayResult(error=f"the result of the replay is unknown: {error}")
