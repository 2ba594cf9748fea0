"""Back up volumes consistently without a staging copy, by uploading them twice.

The first upload, the draft, runs while the tasks write. The second runs during a freeze, and reads only the files that
may have changed. A draft has an impossible file count in its tags, so the leader never adopts it, and prunes it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field, replace
from time import time_ns

from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.volume_backups.change_marks import ChangeMarks
from cloudless.adapters.volume_backups.clock_steps import ClockSteps
from cloudless.adapters.volume_backups.freeze import Operation
from cloudless.agent.volume_backups.capture import CapturedVolume
from cloudless.core.volume_backups.snapshot_tags import Snapshot, SnapshotTags, format_tags, require_complete
from cloudless.errors import BackupError, CloudlessError


@dataclass(slots=True)
class InPlaceUpload:
    """The upload of one volume. `snapshots` lists the draft and then the backup."""

    repository: Repository
    volume: CapturedVolume
    tags: SnapshotTags
    report: Callable[[int], None]
    snapshots: list[Snapshot] = field(default_factory=list)

    async def save_draft(self, resources: ExitStack) -> ChangeMarks:
        assert self.volume.source is not None
        marks = ChangeMarks(self.volume.source, resources.enter_context(closing(ClockSteps())))
        await asyncio.to_thread(marks.scan)
        tags = format_tags(replace(self.tags, method="draft", file_count=-1))
        self.snapshots.append(await self.repository.back_up_live(self.volume.path, tags, 0, self.report))
        return marks

    async def save_frozen(self, marks: ChangeMarks, now_ms: int) -> None:
        parent_id = self.snapshots[0].id if await asyncio.to_thread(marks.mark) else ""
        tags = replace(self.tags, captured_at_ms=now_ms, file_count=marks.file_count, size_bytes=marks.size_bytes)
        snapshot = await self.repository.back_up(self.volume.path, format_tags(tags), now_ms, parent_id=parent_id)
        self.snapshots.append(snapshot)
        require_complete(snapshot)

    async def discard(self, snapshots: Sequence[Snapshot]) -> None:
        with suppress(BackupError):  # an append-only target keeps them
            await self.repository.forget(snapshot.id for snapshot in snapshots)


async def upload_in_place(
    uploads: Sequence[InPlaceUpload], run_frozen: Callable[[Operation], Awaitable[float]]
) -> float:
    """Return the duration of the freeze in seconds. Raises CloudlessError or OSError."""

    async def save_all() -> None:
        now_ms = time_ns() // 1_000_000
        for upload, marks in drafts:
            await upload.save_frozen(marks, now_ms)

    try:
        with ExitStack() as resources:
            drafts = [(upload, await upload.save_draft(resources)) for upload in uploads]
            freeze_s = await run_frozen(save_all)
    except (CloudlessError, OSError):
        for upload in uploads:
            await upload.discard(upload.snapshots)
        raise
    for upload in uploads:
        await upload.discard(upload.snapshots[:1])
    return freeze_s
