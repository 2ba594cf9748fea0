"""Check the cluster states and artifacts in a target for damage, and remove those that have expired.

An artifact version is kept as long as a retained state refers to it. Nothing expires while a check is inconclusive or
a snapshot is damaged. An append-only target without pruning credentials is only checked.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.restic.failures import CORRUPT_SNAPSHOT_FILE, build_inconclusive_error
from cloudless.adapters.restic.repository import Repository
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.recovery.state_backups import list_expired_states
from cloudless.core.backups.volumes.checks import ALL_DATA
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.model import SkippedPeriod
from cloudless.errors import CorruptBackup, RepositoryMissing
from cloudless.offline.target_restore import download_state


async def maintain_target(
    open_path: Callable[[str], Repository],
    work_dir: Path,
    now_ms: int,
    *,
    prune: bool,
    subset: str = ALL_DATA,
    deleting_ids: Collection[str] = (),
    generation: int = 0,
    skipped: Sequence[SkippedPeriod] = (),
) -> frozenset[str]:
    """Return the IDs of the damaged snapshots that remain. The `deleting_ids` are removed if they are still damaged.

    Raises CorruptBackup for damage that cannot be repaired, and another BackupError if the check is inconclusive.
    """
    state_path = layout.format_state_repository(generation)
    repository = open_path(state_path)
    states = layout.select_states(await repository.list_snapshots())
    if not states:
        raise build_inconclusive_error(state_path, "the target lists no cluster state")

    async def check(path: str) -> frozenset[str]:
        damaged_ids = await _list_damaged(open_path(path), path, subset, repair=prune)
        await open_path(path).forget(damaged_ids.intersection(deleting_ids))
        return damaged_ids

    damaged, artifacts = await check(state_path), {}
    for namespace in layout.list_namespaces(states):
        artifact_path = layout.format_artifact_repository(namespace, generation)
        with suppress(RepositoryMissing):  # the next backup creates it
            damaged |= await check(artifact_path)
            artifacts[namespace] = open_path(artifact_path)
    if prune and damaged.issubset(deleting_ids):
        intact = [state for state in states if state.id not in damaged]
        try:
            if set(layout.select_states(await repository.list_snapshots())) != set(intact):
                raise build_inconclusive_error(state_path, "two listings of the cluster states differ")
            expired = frozenset(list_expired_states(intact, now_ms, skipped))
            await _remove_expired(repository, intact, expired, artifacts, work_dir)
        except CorruptBackup as error:  # the damage may be in a part that was not read
            if subset == ALL_DATA:
                raise build_inconclusive_error(state_path, error.message) from error
            return await maintain_target(
                open_path, work_dir, now_ms, prune=True, generation=generation, skipped=skipped
            )
    return damaged.difference(deleting_ids)


async def _list_damaged(repository: Repository, path: str, subset: str, *, repair: bool) -> frozenset[str]:
    result = await repository.check(subset, repair=repair)
    if result.invalid_files:
        raise CORRUPT_SNAPSHOT_FILE.build_error(path, f"backup {min(result.invalid_files)} is corrupted")
    if result.is_unrepaired:
        raise CorruptBackup(
            f"repository {path} is damaged and was not repaired, because the target is append-only",
            hint="add pruning credentials with `cloudless backup target add`, or repair the repository with restic",
        )
    return result.damaged_ids


async def _remove_expired(
    repository: Repository,
    states: Sequence[ResticSnapshot],
    expired: Collection[str],
    artifacts: Mapping[str, Repository],
    work_dir: Path,
) -> None:
    needed: dict[str, set[str]] = {}
    for state in (state for state in states if state.id not in expired):
        path = (await download_state(repository, state, work_dir)).path.with_name(layout.ARTIFACT_LIST_FILE)
        for namespace, digests in json.loads(path.read_text()).items():
            needed.setdefault(namespace, set()).update(digests)
    for namespace, artifact_repository in artifacts.items() if states else ():
        await _prune_artifacts(artifact_repository, needed.get(namespace, ()))
    await repository.forget(expired)  # last, because only the states name the namespaces
    await repository.prune(len(states) - len(expired))


async def _prune_artifacts(repository: Repository, needed: Collection[str]) -> None:
    if snapshots := await repository.list_snapshots():
        kept = {snapshot.id for digest, snapshot in layout.index_artifacts(snapshots).items() if digest in needed}
        expired = {snapshot.id for snapshot in snapshots if layout.list_tag_values(snapshot, "digest")} - kept
        await repository.forget(expired)
        await repository.prune(len(snapshots) - len(expired))
