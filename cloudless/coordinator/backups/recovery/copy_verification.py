"""Compare the copy of an idle backup target with the original and with the cluster's records.

Each repository gets a structural `restic check`, which reads all metadata and compares the size of every data file.
Its lock also proves that the repository is writable. The original is listed last, so that the comparison includes an
upload that a former leader had started.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import TypeVar

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.coordinator.backups.volumes.target_probe import PROBE_PATH
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.recovery.state_backups import get_status
from cloudless.core.backups.recovery.target_moves import (
    CopyFault,
    ExpectedRepository,
    explain_missing,
    list_volume_repositories,
)
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.model import BackupTargetRecord
from cloudless.core.state import View
from cloudless.errors import BackupError, CorruptBackup, RepositoryLocked, RepositoryMissing, WrongKey

CONCURRENCY = 3
Result = TypeVar("Result")


class CopyVerification:
    """Both targets contain their encrypted credentials."""

    def __init__(
        self, view: View, repositories: Repositories, original: BackupTargetRecord, copy: BackupTargetRecord
    ) -> None:
        self._view = view
        self._repositories = repositories
        self._original = original
        self._copy = copy
        self._copied: dict[str, list[ResticSnapshot]] = {}
        self.has_original = False

    @property
    def repository_count(self) -> int:
        return len(self._copied)

    async def run(self) -> list[CopyFault]:
        """Raises BackupError if a read from the original fails after the original has responded."""
        with suppress(BackupError):
            self.has_original = await self._repositories.open_path(self._original, PROBE_PATH, generation=0).exists()
        expected = list(list_volume_repositories(self._view, self._original.name))
        for generation in catalog.list_generations(self._view):
            expected += await self._list_state_repositories(generation)
        errors = await _map_concurrently(self._inspect_copy, expected)
        originals = await _map_concurrently(self._list_original, expected)
        faults = []
        for repository, error, original in zip(expected, errors, originals, strict=True):
            if description := error or explain_missing(repository, self._copied.get(repository.path), original):
                faults.append(CopyFault(repository, description))
        return faults

    async def _list_state_repositories(self, generation: int) -> list[ExpectedRepository]:
        """Only the states name the namespaces that have pushed images and folders."""
        newest_id = get_status(self._view, self._original).snapshot_id
        is_current = generation == catalog.get_generation(self._view)
        is_recorded = newest_id and is_current and not self.has_original
        states = ExpectedRepository(
            path=layout.format_state_repository(generation),
            title="the cluster states",
            generation=generation,
            snapshot_ids=frozenset([newest_id] if is_recorded else []),
        )
        listed = await self._list_original(states)
        if listed is None:
            with suppress(BackupError):  # `_inspect_copy` reports the error.
                listed = await self._open(self._copy, states).list_snapshots()
        artifacts = (
            ExpectedRepository(
                path=layout.format_artifact_repository(namespace, generation),
                title=f"the images and folders of {namespace}",
                generation=generation,
                is_required=is_current and not self.has_original,
            )
            for namespace in layout.list_namespaces(listed or ())
        )
        return [states, *artifacts]

    async def _inspect_copy(self, expected: ExpectedRepository) -> str:
        """Store the listing of a repository that exists, and return its defect or ""."""
        repository = self._open(self._copy, expected)
        try:
            self._copied[expected.path] = await repository.list_snapshots()
            is_complete = await repository.check_structure()
        except RepositoryMissing:
            return ""
        except RepositoryLocked:
            return "has a copied lock, so delete the files in its directory `locks`"
        except BackupError as error:
            is_foreign = isinstance(error, WrongKey) and expected.generation < catalog.get_generation(self._view)
            return "" if is_foreign else f"cannot be checked: {error.message}"
        return "" if is_complete else "has missing or incomplete data files"

    async def _list_original(self, expected: ExpectedRepository) -> list[ResticSnapshot] | None:
        if self.has_original:
            with suppress(RepositoryMissing, WrongKey, CorruptBackup):
                return await self._open(self._original, expected).list_snapshots()
        return None

    def _open(self, target: BackupTargetRecord, expected: ExpectedRepository) -> Repository:
        return self._repositories.open_path(target, expected.path, generation=expected.generation)


async def _map_concurrently(
    work: Callable[[ExpectedRepository], Awaitable[Result]], repositories: Sequence[ExpectedRepository]
) -> list[Result]:
    """The first error cancels the remaining work."""
    slots = asyncio.Semaphore(CONCURRENCY)

    async def run(repository: ExpectedRepository) -> Result:
        async with slots:
            return await work(repository)

    tasks = [asyncio.create_task(run(repository), name="copy-verification") for repository in repositories]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            if not task.cancelling():  # A second cancellation would interrupt the cleanup of restic.
                task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
