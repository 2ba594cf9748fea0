"""Upload several artifact versions to one repository, and read them back.

The images of a project usually share most of their layers. The files of each version therefore stay in place for the
next one, so that a shared file is fetched from its node, uploaded and downloaded only once. restic still compares each
restored file with the new snapshot.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.backups.recovery.staging import keep_only
from cloudless.core.artifacts.index_encoding import digest_of
from cloudless.core.backups.recovery.target_layout import ARTIFACT_DIR, INDEX_FILE, format_artifact_tags
from cloudless.core.model import ArtifactVersion
from cloudless.errors import BackupVerificationFailed
from cloudless.offline.backup_verification import require_free_space


class ArtifactBatch:
    """`work_dir` must be empty, because a file that is already there would not be downloaded."""

    def __init__(self, repository: Repository, work_dir: Path) -> None:
        self._repository = repository
        self._work_dir = work_dir
        self._staged_dir = work_dir / ARTIFACT_DIR
        self._restore_dir = work_dir / "verification"
        self._parent_id = ""

    async def upload(self, version: ArtifactVersion, stage: Callable[[Path], Awaitable[int]]) -> None:
        """`stage` makes a directory contain the version's files, and returns their number."""
        used_bytes = await asyncio.to_thread(self._measure_used_bytes)
        require_free_space(self._work_dir, max(0, 2 * version.size_bytes - used_bytes))  # etcd needs the same disk
        self._staged_dir.mkdir(mode=0o700, exist_ok=True)
        parent_id, self._parent_id = self._parent_id, ""
        file_count = await stage(self._staged_dir)
        await asyncio.to_thread(self._discard_restored_files, is_verified=bool(parent_id))
        tags = format_artifact_tags(version.digest, file_count)
        snapshot = await self._repository.back_up(self._staged_dir, tags, parent_id=parent_id)
        await self._repository.restore(snapshot.id, self._restore_dir)
        await asyncio.to_thread(self._require_index, version.digest)
        self._parent_id = snapshot.id

    def _measure_used_bytes(self) -> int:
        """A restored file can be sparse, so deleting it may free less than its size."""
        return sum(path.stat().st_blocks * 512 for path in self._work_dir.rglob("*"))

    def _discard_restored_files(self, *, is_verified: bool) -> None:
        """Keep the restored files that this version shares. After a failure, they prove nothing."""
        shared = set(os.listdir(self._staged_dir)) if is_verified else ()
        keep_only(self._restore_dir / ARTIFACT_DIR, shared)

    def _require_index(self, digest: str) -> None:
        """The index is the only file whose name does not identify its content."""
        if digest_of((self._restore_dir / ARTIFACT_DIR / INDEX_FILE).read_bytes()) != digest:
            raise BackupVerificationFailed(f"the uploaded file index of version {digest[:12]} is not the expected one")
