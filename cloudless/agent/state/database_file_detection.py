"""Detect database files in the directory of a volume claim on this node."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.host.database_detection import find_databases
from cloudless.adapters.host.safe_paths import open_beneath
from cloudless.agent.state.volumes import CLAIM_DATA, volume_path
from cloudless.errors import PermanentError


@dataclass(frozen=True, slots=True)
class Contents:
    """The result of inspecting a directory in a claim.

    `databases` lists the kinds of database that were found, such as "PostgreSQL". A missing directory counts as empty.
    `is_restricted` is true if the agent cannot read the whole directory, which is the case for most databases unless
    the agent runs as root.
    """

    is_empty: bool = False
    databases: tuple[str, ...] = ()
    is_restricted: bool = False


InspectClaim = Callable[[str, str], Awaitable[Contents]]
"""A function that inspects a claim, given its volume ID and a path within the volume."""


async def skip_inspection(volume_id: str, sub_path: str) -> Contents:
    """Return an empty result instead of scanning the volume claim for database files. This is the default for agents
    without a disk, as in the simulation.
    """
    return Contents()


async def inspect_claim(data_dir: Path, volume_id: str, sub_path: str) -> Contents:
    """Scan the subdirectory `sub_path` of a volume claim for database files. Return whether the directory is empty and
    which databases it contains.
    """
    return await inspect_directory(volume_path(data_dir, volume_id) / CLAIM_DATA, sub_path)


async def inspect_directory(top: Path, sub_path: str) -> Contents:
    """Scan the subdirectory `sub_path` of any mounted directory for database files."""
    return await asyncio.to_thread(_inspect, top, sub_path)


def _inspect(top: Path, sub_path: str) -> Contents:
    try:
        with open_beneath(top, sub_path) as target:
            # Use the open handle, because a task could replace the path with a symlink.
            directory = Path(f"/proc/self/fd/{target.handle}")
            with os.scandir(directory) as entries:
                is_empty = next(entries, None) is None
            errors: list[OSError] = []
            kinds = tuple(dict.fromkeys(database.kind for database in find_databases(directory, errors.append)))
            return Contents(is_empty, kinds, any(isinstance(error, PermissionError) for error in errors))
    except PermissionError:
        return Contents(is_restricted=True)
    except FileNotFoundError:
        return Contents(is_empty=True)
    except (OSError, PermanentError):
        return Contents()
