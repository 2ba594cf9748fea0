"""Replay a write-ahead log onto a copy of a volume. Restores, verifications and failovers all use this module."""

from __future__ import annotations

import asyncio
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cloudless.adapters.restic.repository import Repository
from cloudless.agent.backups.postgresql.programs import (
    Program,
    ProgramRunner,
    create_readable_directory,
    find_data_directory,
    read_owner,
)
from cloudless.agent.backups.presets import build_script_command
from cloudless.core.backups.wal.batches import BATCH_DIRECTORY
from cloudless.errors import BackupError
from cloudless.rpc.v1.agent_backup_pb2 import ArchivedWal, ImageAccess

REPLAY_TIMEOUT_S = 86_400.0
SCAN_TIMEOUT_S = 300.0
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


async def replay_log(
    programs: ProgramRunner, image: ImageAccess, top: Path, segments: Path, until_ms: int = 0, excluded_us: int = 0
) -> int:
    """Return the time of the last replayed commit, or 0. After an error, the data in `top` is unusable."""
    directory = await asyncio.to_thread(find_data_directory, top, segments)
    last_moment = _EPOCH + timedelta(milliseconds=until_ms, microseconds=999 - excluded_us)
    limit = f"{last_moment:%Y-%m-%dT%H:%M:%S.%f}" if until_ms else "end"
    program = Program(
        title="replay of the write-ahead log",
        image=image,
        command=build_script_command(["postgresql_offline", "postgresql_wal_replay"], limit),
        env={"PGDATA": "/volume", "WAL": "/wal"},
        mounts={"/volume": directory},
        inputs={"/wal": segments},
        owner=await asyncio.to_thread(read_owner, directory),
        timeout_s=REPLAY_TIMEOUT_S,
    )
    return _parse_commit_ms(await programs.run(program, segments.parent))


async def find_last_commit_ms(programs: ProgramRunner, image: ImageAccess, segments: Path) -> int:
    program = Program(
        title="scan of the write-ahead log",
        image=image,
        command=build_script_command(["postgresql_offline", "postgresql_wal_end"]),
        env={"WAL": "/wal"},
        inputs={"/wal": segments},
        timeout_s=SCAN_TIMEOUT_S,
    )
    return _parse_commit_ms(await programs.run(program, segments.parent))


async def download_log(repository: Repository, wal: ArchivedWal, staging: Path) -> Path:
    """Return a new directory in `staging` with the segments. Each batch completes the last segment of the previous."""
    segments = staging / "segments"
    await asyncio.to_thread(create_readable_directory, segments)
    for snapshot_id in wal.snapshot_ids:
        await repository.restore(snapshot_id, staging / "batch")
        await asyncio.to_thread(_move_segments, staging / "batch" / BATCH_DIRECTORY, segments)
    return segments


def _move_segments(batch: Path, segments: Path) -> None:
    if batch.is_symlink():
        raise BackupError("the archive contains an entry that is not a write-ahead log")
    for path in batch.iterdir():
        path.replace(segments / path.name)


def _parse_commit_ms(output: str) -> int:
    match = re.search(r"^last commit: (\d\S+)$", output, re.MULTILINE)
    return (datetime.fromisoformat(f"{match[1]}Z") - _EPOCH) // timedelta(milliseconds=1) if match else 0
