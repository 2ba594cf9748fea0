"""Check the cluster states and artifacts in a target for damage, and remove those that have expired.

An artifact version is kept as long as a retained state refers to it. Damaged snapshots are removed, so that the next
backup uploads their data again. An append-only target without pruning credentials is only checked.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.restic.repository import Repository
from cloudless.core.disaster_recovery import target_layout as layout
from cloudless.core.disaster_recovery.state_backups import list_expired_states
from cloudless.errors import CorruptBackup, RepositoryMissing
from cloudless.offline.target_restore import download_state


async def maintain_target(open_path: Callable[[str], Repository], work_dir: Path, now_ms: int, *, prune: bool) -> None:
    """Read all stored data and apply the retention policy. Raises CorruptBackup, and prunes nothing, after damage."""
    repository = open_path(layout.STATE_REPOSITORY)
    states = layout.select_states(await repository.list_snapshots())
    namespaces = sorted({name for state in states for name in layout.list_tag_values(state, "namespace")})
    artifacts = {name: open_path(layout.format_artifact_repository(name)) for name in namespaces}
    if not prune:
        for name in (layout.STATE_REPOSITORY, *map(layout.format_artifact_repository, namespaces)):
            await _require_intact(open_path(name), name)
        return
    if damaged := sum([await _discard_damaged(checked) for checked in (repository, *artifacts.values())]):
        raise CorruptBackup(f"damaged snapshots were found and removed ({damaged}); the current data is uploaded again")
    expired = list_expired_states(states, now_ms)
    needed: dict[str, set[str]] = {}
    for state in (state for state in states if state.id not in expired):
        path = (await download_state(repository, state, work_dir)).path.with_name(layout.ARTIFACT_LIST_FILE)
        for namespace, digests in json.loads(path.read_text()).items():
            needed.setdefault(namespace, set()).update(digests)
    for namespace, artifact_repository in artifacts.items():
        await _prune_artifacts(artifact_repository, needed.get(namespace, ()))
    await repository.forget(expired, prune=True)  # last, because only the states name the namespaces


async def _require_intact(repository: Repository, path: str) -> None:
    with suppress(RepositoryMissing):
        if not await repository.is_intact():
            raise CorruptBackup(
                f"repository {path} is damaged and was not repaired, because the target is append-only",
                hint="add pruning credentials with `cloudless backup target add`, or repair the repository with restic",
            )


async def _discard_damaged(repository: Repository) -> int:
    try:
        damaged = await repository.repair()
    except RepositoryMissing:
        return 0
    await repository.forget(damaged)
    return len(damaged)


async def _prune_artifacts(repository: Repository, needed: Collection[str]) -> None:
    with suppress(RepositoryMissing):
        snapshots = await repository.list_snapshots()
        kept = {snapshot.id for digest, snapshot in layout.index_artifacts(snapshots).items() if digest in needed}
        own = {snapshot.id for snapshot in snapshots if layout.list_tag_values(snapshot, "digest")}
        await repository.forget(own - kept, prune=True)
