"""Check and repair a repository, and remove the backups that have expired or that a user has deleted.

A backup is marked as `deleting` in etcd before it is removed from the target. That write is fenced and conflicts with
a restore request, so neither a former leader nor a race can remove a backup that is still needed.
"""

from __future__ import annotations

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.coordinator.volume_backups.job_context import JobContext
from cloudless.core.model import BackupRepository
from cloudless.core.volume_backups import catalog, transitions
from cloudless.core.volume_backups.planner import plan_record_removal, select_removable
from cloudless.core.volume_backups.schedule import is_full_check_due
from cloudless.core.volume_backups.snapshot_list import list_incomplete
from cloudless.core.volume_backups.snapshot_tags import parse_tags
from cloudless.errors import RepositoryMissing


async def prune(context: JobContext) -> None:
    (record,) = context.job.repositories
    if record.deleting:
        await _delete_repository(context, record)
        return
    try:
        if record.needs_repair or is_full_check_due(record, context.now_ms()):
            await check_repository(context, record)
        await context.start_phase("pruning")
        async with context.dependencies.repositories.open(record, pruning=True) as repository:
            await _remove_backups(context, record, repository)
    except RepositoryMissing:
        await context.update(record, transitions.apply_listing, (), context.now_ms())
        raise


async def check_repository(context: JobContext, record: BackupRepository) -> BackupRepository:
    """Read all data, discard corrupted files, and return the record in which the affected backups are marked."""
    await context.start_phase("checking repository")
    async with context.dependencies.repositories.open(record, pruning=True) as repository:
        damaged_ids = await repository.repair()
    return await context.update(record, transitions.apply_repair, damaged_ids, context.now_ms())


async def _remove_backups(context: JobContext, record: BackupRepository, repository: Repository) -> None:
    def mark_expired(current: BackupRepository) -> BackupRepository:
        expired = select_removable(context.view, current, context.now_ms())
        return transitions.update_snapshots(current, expired, deleting=True)

    # Nothing may expire in favor of a backup that is no longer in the target.
    listed = await repository.list_snapshots()
    await context.update(record, transitions.apply_listing, listed, context.now_ms())
    record = await context.update(record, mark_expired)
    marked = {snapshot.id for snapshot in record.snapshots if snapshot.deleting}
    await repository.forget([*marked.intersection(snapshot.id for snapshot in listed), *list_incomplete(listed)])
    # restic cannot prune while a snapshot refers to lost data. The data of a missing snapshot may be recoverable.
    if all(snapshot.deleting or not snapshot.damage for snapshot in record.snapshots):
        await repository.prune()
    await context.update(record, transitions.drop_snapshots, marked)


async def _delete_repository(context: JobContext, record: BackupRepository) -> None:
    await context.start_phase("deleting")
    repositories = context.dependencies.repositories
    if catalog.find_storage_node(record) is not None:
        await repositories.remove_from_node(record)
    else:
        async with repositories.open(record, pruning=True) as repository:
            await _remove_all_backups(repository)
    await commit_changes(context.committer, context.dependencies.replica, [plan_record_removal(context.view, record)])


async def _remove_all_backups(repository: Repository) -> None:
    try:
        listed = await repository.list_snapshots()
    except RepositoryMissing:
        return
    await repository.forget([snapshot.id for snapshot in listed if parse_tags(snapshot)], prune=True)
