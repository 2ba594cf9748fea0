"""Convert a copy of a PostgreSQL volume for a new image, by dumping and loading it.

The old image serves the copy on a socket in a shared directory. The new image dumps it, and then loads the dump.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path, PurePosixPath

from cloudless.adapters.host.database_detection import find_databases
from cloudless.adapters.volume_backups.content_profile import list_other_files, profile_contents
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.agent.backups.container_command import resolve_source
from cloudless.agent.backups.operations import Progress
from cloudless.agent.backups.postgresql.programs import Program, ProgramRunner, read_owner
from cloudless.agent.backups.presets import (
    build_export_command,
    build_export_dump_command,
    build_restore_command,
)
from cloudless.agent.backups.restored_tree import create_empty
from cloudless.agent.backups.space_monitor import abort_if_disk_fills
from cloudless.agent.state.folder_sync import copy_sync_state
from cloudless.agent.state.volumes import CLAIM_DATA
from cloudless.core.backups.volumes.presets import POSTGRESQL
from cloudless.core.volumes.names import is_claim
from cloudless.errors import BackupError
from cloudless.rpc.v1 import agent_backup_pb2 as pb

SPACE_FACTOR = 2
"""The dump and the new data each need about as much space as the tables."""
MEASURE_TIMEOUT_S = 300.0
STEP_TIMEOUT_S = 86_400.0
READY_POLL_S = 0.1


async def convert_data(
    programs: ProgramRunner,
    request: pb.UpgradeDataRequest,
    settings: bytes | None,
    copy: Path,
    space: StagingSpace,
    progress: Progress,
) -> Path:
    """Return a new volume directory in `space`. This changes `copy`, which is a private copy of the volume."""
    upgrade, has_claim_layout = request.upgrade, is_claim(request.volume.name)
    top = copy / CLAIM_DATA if has_claim_layout else copy
    old = await asyncio.to_thread(resolve_source, top, upgrade.old.path)
    await asyncio.to_thread(_check_contents, top, old, space)
    owner, exchange, tree = await asyncio.to_thread(read_owner, old), space.path / "exchange", space.path / "converted"
    await asyncio.to_thread(_create_exchange, exchange, settings, owner)
    new = await asyncio.to_thread(_create_data_directory, tree, upgrade.new.path, owner, is_claim=has_claim_layout)
    server, dump, load = _build_programs(request, old, new, exchange, owner)
    async with abort_if_disk_fills(space):
        progress.update("capturing")
        async with _serve(programs, server, exchange):
            await programs.run(dump, space.path)
        progress.update("loading")
        with _advise_on_settings(settings):
            await programs.run(load, space.path)
    if await asyncio.to_thread(lambda: [found.version for found in find_databases(new)]) != [upgrade.new.major]:
        raise BackupError(f"the new image did not create a data directory of PostgreSQL {upgrade.new.major}")
    if has_claim_layout:
        await asyncio.to_thread(copy_sync_state, top, tree / CLAIM_DATA)
    return tree


def _build_programs(
    request: pb.UpgradeDataRequest, old: Path, new: Path, exchange: Path, owner: tuple[int, int]
) -> tuple[Program, Program, Program]:
    old_major, new_major = request.upgrade.old.major, request.upgrade.new.major
    server = Program(
        title=f"export from PostgreSQL {old_major}",
        image=request.old_image,
        command=build_export_command(new_major),
        env={"PGDATA": "/volume", "EXCHANGE": "/exchange"},
        mounts={"/volume": old, "/exchange": exchange},
        owner=owner,
        timeout_s=STEP_TIMEOUT_S,
        # SELinux allows a connection between two containers only if they have the same level.
        security_options=(f"label=level:s0:c{secrets.randbelow(512)},c{512 + secrets.randbelow(512)}",),
    )
    dump = replace(
        server,
        title=f"dump with PostgreSQL {new_major}",
        image=request.new_image,
        command=build_export_dump_command(new_major),
        mounts={"/exchange": exchange},
    )
    restore_command = build_restore_command(POSTGRESQL, 0, check=False)
    load = replace(
        dump,
        title=f"load into PostgreSQL {new_major}",
        command=("/bin/sh", "-c", 'exec "$@" </exchange/dump', "sh", *restore_command),
        mounts={"/volume": new},
        inputs={"/exchange": exchange},
    )
    return server, dump, load


@asynccontextmanager
async def _serve(programs: ProgramRunner, server: Program, exchange: Path) -> AsyncIterator[None]:
    """Run the old server during the block."""
    running = asyncio.create_task(programs.run(server, exchange.parent))
    try:
        while not await asyncio.to_thread(os.path.lexists, exchange / "superuser"):
            await asyncio.wait({running}, timeout=READY_POLL_S)
            if running.done():
                raise BackupError(f"the {server.title} ended unexpectedly: {running.result()}")
        yield
    finally:
        running.cancel()
        await asyncio.shield(asyncio.gather(running, return_exceptions=True))


@contextmanager
def _advise_on_settings(settings: bytes | None) -> Iterator[None]:
    try:
        yield
    except BackupError as error:
        if settings is not None:
            raise
        advice = "if a library was not preloaded, start the service, so that its configuration can be read"
        raise BackupError(f"{error.message}; {advice}") from error


def _check_contents(top: Path, directory: Path, space: StagingSpace) -> None:
    deadline_s = time.monotonic() + MEASURE_TIMEOUT_S
    if others := list_other_files(top, POSTGRESQL.title, PurePosixPath(directory.relative_to(top)), deadline_s):
        raise BackupError(
            f"the converted volume would lack files that are not part of the database: {', '.join(map(ascii, others))}",
            hint="move these files to another volume, or delete them",
        )
    space.require(SPACE_FACTOR * profile_contents(directory / "base", deadline_s).disk_bytes)


def _create_exchange(exchange: Path, settings: bytes | None, owner: tuple[int, int]) -> None:
    exchange.mkdir(0o700)
    if settings is not None:
        (exchange / "settings").write_bytes(settings)
        os.chown(exchange / "settings", *owner)
    os.chown(exchange, *owner)


def _create_data_directory(tree: Path, path: str, owner: tuple[int, int], *, is_claim: bool) -> Path:
    top = create_empty(tree, is_claim=is_claim)
    directory = resolve_source(top, path)
    for created in (directory, *directory.parents):
        if created.is_relative_to(top):
            os.chown(created, *owner)
            created.chmod(0o755)
    return directory
