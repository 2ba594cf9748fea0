"""Read one snapshot from its repository, into a directory or as a stream. restic verifies the hash of all data."""

from __future__ import annotations

import asyncio
from pathlib import Path

from cloudless.adapters.restic.pipes import Write
from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.adapters.volume_backups.tree_sync import COPY_NAME
from cloudless.agent.backups.operations import Progress
from cloudless.agent.backups.space_monitor import abort_if_disk_fills
from cloudless.core.backups.volumes.presets import is_dump
from cloudless.core.backups.volumes.snapshot_tags import DUMP_FILE, SnapshotTags, require_complete
from cloudless.errors import BackupVerificationFailed, InsufficientDiskSpace


class SnapshotReader:
    """Downloads into the directory of `space`."""

    def __init__(self, repository: Repository, snapshot_id: str, space: StagingSpace, progress: Progress) -> None:
        self._repository = repository
        self._snapshot_id = snapshot_id
        self._progress = progress
        self._directory = space.path / "snapshot"
        self._download: asyncio.Task[None] | None = None
        self.space = space

    async def read_tags(self) -> SnapshotTags:
        return require_complete(await self._repository.get_snapshot(self._snapshot_id))

    def start_download(self) -> asyncio.Task[None]:
        """Calling this before `read_tags` saves the time that restic needs to open the repository."""
        self._download = self._download or asyncio.create_task(self._restore())
        return self._download

    async def aclose(self) -> None:
        if self._download is not None:
            self._download.cancel()
            await asyncio.gather(self._download, return_exceptions=True)

    async def has_space(self, size_bytes: int) -> bool:
        try:
            await asyncio.to_thread(self.space.require, size_bytes)
        except InsufficientDiskSpace:
            return False
        return True

    async def download(self, tags: SnapshotTags) -> Path:
        """Return the directory that contains the volume's files or `DUMP_FILE`."""
        is_streamed_dump = tags.streamed and is_dump(tags.method)
        needed_bytes = tags.size_bytes if is_streamed_dump else tags.disk_bytes
        await asyncio.to_thread(self.space.require, max(0, needed_bytes - self._progress.done_bytes))
        self._progress.update("downloading", self._progress.done_bytes, tags.size_bytes)
        await self.start_download()
        self._report(tags.size_bytes)
        if not is_streamed_dump:
            return self._directory / COPY_NAME
        await asyncio.to_thread(self._directory.chmod, 0o755)
        return self._directory

    async def stream_dump(self, tags: SnapshotTags, phase: str, write: Write) -> None:
        """A stored dump that was not streamed is inside a directory, like the files of a volume."""
        path = f"/{DUMP_FILE}" if tags.streamed else f"/{COPY_NAME}/{DUMP_FILE}"
        if (read_bytes := await self._stream(path, tags, phase, write)) != tags.size_bytes:
            raise BackupVerificationFailed(
                f"the dump in backup {self._snapshot_id[:8]} has {read_bytes} bytes instead of {tags.size_bytes}",
                hint="use another backup",
            )

    async def read_all(self, tags: SnapshotTags) -> None:
        """Read all data without storing it."""
        await self._stream("/", tags, "reading", lambda _: asyncio.sleep(0))

    async def _restore(self) -> None:
        await asyncio.to_thread(self.space.require)
        async with abort_if_disk_fills(self.space):
            await self._repository.restore(self._snapshot_id, self._directory, self._report)

    def _report(self, done_bytes: int) -> None:
        self._progress.update("downloading", done_bytes, self._progress.total_bytes)

    async def _stream(self, path: str, tags: SnapshotTags, phase: str, write: Write) -> int:
        read_bytes = 0

        async def forward(chunk: bytes) -> None:
            nonlocal read_bytes
            await write(chunk)
            read_bytes += len(chunk)
            self._progress.update(phase, min(read_bytes, tags.size_bytes), tags.size_bytes)

        await self._repository.read("dump", "--", self._snapshot_id, path, on_data=forward)
        return read_bytes
