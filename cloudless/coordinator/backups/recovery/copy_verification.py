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
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.recovery.state_backups import get_status
from cloudless.core.backups.recovery.target_moves import (
    CopyFault,
    ExpectedRepository,
    find_fault,
    list_volume_repositories,
)
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.model import BackupTargetRecord
from cloudless.core.state import View
from cloudless.errors import Conflict, CorruptBackup, RepositoryLocked, RepositoryMissing, WrongKey

CONCURRENCY = 3
Result = TypeVar("Result")


class CopyVerification:
    """Both targets contain their encrypted credentials. `original` is None if it cannot be read."""

    def __init__(
        self, view: View, repositories: Repositories, original: BackupTargetRecord | None, copy: BackupTargetRecord
    ) -> None:
        self._view = view
        self._repositories = repositories
        self._original = original
        self._copy = copy
        self._copied: dict[str, list[ResticSnapshot]] = {}
        self.unreadable_paths: set[str] = set()
        """The repositories that were compared only with the records, although the original has responded."""
        self.has_outdated_keys = False

    @property
    def repository_count(self) -> int:
        return len(self._copied)

    async def run(self) -> list[CopyFault]:
        """Raises BackupError if a read fails, and Conflict if the copy is locked. Neither proves that data is lost."""
        expected = list(list_volume_repositories(self._view, self._copy.name))
        for generation in catalog.list_generations(self._view):
            expected += await self._list_state_repositories(generation)
        damages = await _map_concurrently(self._inspect_copy, expected)
        originals = await _map_concurrently(self._list_original, expected)
        faults = (
            find_fault(repository, self._copied.get(repository.path), original, damage)
            for repository, damage, original in zip(expected, damages, originals, strict=True)
        )
        return list(filter(None, faults))

    async def _list_state_repositories(self, generation: int) -> list[ExpectedRepository]:
        """Only the states name the namespaces that have pushed images and folders."""
        newest_id = get_status(self._view, catalog.get_target(self._view, self._copy.name)).snapshot_id
        is_current = generation == catalog.get_generation(self._view)
        is_recorded = newest_id and is_current and self._original is None
        states = ExpectedRepository(
            path=layout.format_state_repository(generation),
            title="the cluster states",
            generation=generation,
            snapshot_ids=frozenset([newest_id] if is_recorded else []),
        )
        listed = await self._list_original(states)
        if listed is None:
            with suppress(RepositoryMissing, WrongKey, CorruptBackup):  # `_inspect_copy` reports the fault.
                listed = await self._open(self._copy, states).list_snapshots()
        artifacts = (
            ExpectedRepository(
                path=layout.format_artifact_repository(namespace, generation),
                title=f"the images and folders of {namespace}",
                generation=generation,
                is_required=is_current and self._original is None,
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
        except RepositoryLocked as error:
            raise Conflict(
                f"backup target {self._copy.name} was not moved, because {expected.path} ({expected.title}) has a "
                f"copied lock in {self._copy.url}",
                hint="delete the files in the copy's `locks` directories, and repeat this command",
            ) from error
        except (WrongKey, CorruptBackup) as error:
            return "" if self._is_foreign(expected, error) else f"cannot be checked: {error.message}"
        if await self._has_outdated_keys(repository, expected.generation):
            self.has_outdated_keys = True
        return "" if is_complete else "has missing or incomplete data files"

    async def _has_outdated_keys(self, repository: Repository, generation: int) -> bool:
        """A copy from before a replacement of the recovery key still opens for the cluster, but not for a recovery."""
        ring = self._repositories.decrypt_keys()
        if not (replaced_keys := ring.list_earlier(generation)):
            return False
        if not await repository.accepts(ring.current):
            return True
        return catalog.can_prune(self._view, self._copy.name) and await repository.accepts(replaced_keys[0])

    async def _list_original(self, expected: ExpectedRepository) -> list[ResticSnapshot] | None:
        if self._original is None:
            return None
        try:
            return await self._open(self._original, expected).list_snapshots()
        except RepositoryMissing:
            if expected.path in self._copied and expected.record is not None:
                self.unreadable_paths.add(expected.path)
        except (WrongKey, CorruptBackup) as error:
            if not self._is_foreign(expected, error):
                self.unreadable_paths.add(expected.path)
        return None

    def _is_foreign(self, expected: ExpectedRepository, error: Exception) -> bool:
        """An intruder may have changed the keys of the repositories from before a leak."""
        return isinstance(error, WrongKey) and expected.generation < catalog.get_generation(self._view)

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
