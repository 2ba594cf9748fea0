"""Compare a repository's record with the target. A backup is missing only if the target itself is present."""

from __future__ import annotations

from functools import partial

from cloudless.coordinator.backups.volumes.job_context import JobContext
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.coordinator.backups.volumes.repository_steps import run_listing
from cloudless.coordinator.backups.volumes.target_probe import PROBE_PATH
from cloudless.core.backups.volumes import catalog, transitions
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.volumes.suspicious_backups import mark_unrequested
from cloudless.core.model import BackupRepository
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import RepositoryMissing, TargetUnreachable


async def refresh_snapshots(context: JobContext, record: BackupRepository) -> bool:
    """Reconcile a record with the snapshots in the target. Return whether there are any snapshots."""
    listed = await run_listing(context, record, partial(_list_snapshots, context, record))
    if not catalog.can_prune(context.view, record.target):
        await context.update(record, transitions.drop_externally_pruned, listed)
    await record_listing(context, record, listed)
    return bool(listed)


async def record_listing(context: JobContext, record: BackupRepository, listed: list[ResticSnapshot]) -> None:
    ring, now_ms = context.dependencies.repositories.decrypt_keys(), context.now_ms()

    def apply(current: BackupRepository) -> BackupRepository:
        return mark_unrequested(context.view, current, transitions.apply_listing(current, listed, now_ms), ring, now_ms)

    await context.update(record, apply)


async def _list_snapshots(context: JobContext, record: BackupRepository) -> list[ResticSnapshot]:
    expected_ids = [snapshot.id for snapshot in record.snapshots]
    async with context.dependencies.repositories.open(record) as repository:
        try:
            listed = await repository.list_snapshots(expected_ids)
        except RepositoryMissing:
            listed = []
            if expected_ids:
                await require_target_data(context.view, context.dependencies.repositories, record)
                if await repository.exists():
                    listed = await repository.list_snapshots(expected_ids)
    return listed


async def require_target_data(view: View, repositories: Repositories, record: BackupRepository) -> None:
    """A server whose disk is not mounted reports every repository as missing, including the test repository."""
    target = catalog.find_target(view, record.target)
    if target is not None and not await repositories.open_path(target, PROBE_PATH, generation=0).exists():
        name = qualified(record.namespace, record.volume)
        command = f"delete {name} --id {record.id}"
        command = command if catalog.can_prune(view, target.name) else f"target delete {target.name} --force"
        raise TargetUnreachable(
            f"the repositories of target {target.name} are not at {target.url}",
            hint=f"check that the server's disk is mounted; if the data is lost, run `cloudless backup {command}`",
        ).with_reason(ReasonCode.TARGET_DATA_MISSING)
