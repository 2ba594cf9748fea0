"""Convert a copy of a PostgreSQL volume to a new major version, by dumping and loading it."""

from __future__ import annotations

import asyncio
import os
import time
from dataclasses import replace
from pathlib import Path, PurePosixPath

from cloudless.adapters.host.database_detection import find_databases
from cloudless.adapters.volume_backups.content_profile import list_other_files, profile_contents
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.agent.backups.container_command import resolve_source
from cloudless.agent.backups.operations import Progress
from cloudless.agent.backups.postgresql.programs import Program, ProgramRunner, read_owner
from cloudless.agent.backups.presets import build_restore_command, build_script_command
from cloudless.agent.backups.restored_tree import create_empty
from cloudless.agent.backups.space_monitor import abort_if_disk_fills
from cloudless.agent.state.volumes import CLAIM_DATA
from cloudless.core.backups.volumes.presets import POSTGRESQL
from cloudless.core.volumes.names import is_claim
from cloudless.errors import BackupError
from cloudless.rpc.v1 import agent_backup_pb2 as pb

SPACE_FACTOR = 2
"""The dump and the new data each need about as much space as the tables."""
MEASURE_TIMEOUT_S = 300.0
STEP_TIMEOUT_S = 86_400.0


async def convert_data(
    programs: ProgramRunner, request: pb.UpgradeDataRequest, copy: Path, space: StagingSpace, progress: Progress
) -> Path:
    """Return a new volume directory in `space`. This changes `copy`, which is a private copy of the volume."""
    upgrade, has_claim_layout = request.upgrade, is_claim(request.volume.name)
    top = copy / CLAIM_DATA if has_claim_layout else copy
    old = await asyncio.to_thread(resolve_source, top, upgrade.old.path)
    await asyncio.to_thread(_check_contents, top, old, space)
    owner, dump, tree = await asyncio.to_thread(read_owner, old), space.path / "dump", space.path / "converted"
    new = await asyncio.to_thread(_create_outputs, dump, tree, upgrade.new.path, owner, is_claim=has_claim_layout)
    export = Program(
        title=f"dump with PostgreSQL {upgrade.old.major}",
        image=request.old_image,
        command=build_script_command(
            ["postgresql_offline", "postgresql_export", "postgresql_login", "postgresql_dump"]
        ),
        env={"PGDATA": "/volume", "DUMP": "/dump"},
        mounts={"/volume": old, "/dump": dump},
        owner=owner,
        timeout_s=STEP_TIMEOUT_S,
    )
    load = replace(
        export,
        title=f"load into PostgreSQL {upgrade.new.major}",
        image=request.new_image,
        command=("/bin/sh", "-c", 'exec "$@" </dump', "sh", *build_restore_command(POSTGRESQL, 0, check=False)),
        mounts={"/volume": new},
        inputs={"/dump": dump},
    )
    async with abort_if_disk_fills(space):
        progress.update("capturing")
        await programs.run(export, space.path)
        progress.update("loading")
        await programs.run(load, space.path)
    if await asyncio.to_thread(lambda: [found.version for found in find_databases(new)]) != [upgrade.new.major]:
        raise BackupError(f"the new image did not create a data directory of PostgreSQL {upgrade.new.major}")
    return tree


def _check_contents(top: Path, directory: Path, space: StagingSpace) -> None:
    deadline_s = time.monotonic() + MEASURE_TIMEOUT_S
    if others := list_other_files(top, POSTGRESQL.title, PurePosixPath(directory.relative_to(top)), deadline_s):
        raise BackupError(
            f"the converted volume would lack files that are not part of the database: {', '.join(map(ascii, others))}",
            hint="move these files to another volume, or delete them",
        )
    space.require(SPACE_FACTOR * profile_contents(directory / "base", deadline_s).disk_bytes)


def _create_outputs(dump: Path, tree: Path, path: str, owner: tuple[int, int], *, is_claim: bool) -> Path:
    """Return the new data directory."""
    dump.touch(0o600)
    os.chown(dump, *owner)
    top = create_empty(tree, is_claim=is_claim)
    directory = resolve_source(top, path)
    for created in (directory, *directory.parents):
        if created.is_relative_to(top):
            os.chown(created, *owner)
            created.chmod(0o755)
    return directory
