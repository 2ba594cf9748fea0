"""Verify the newest backup of a volume by restoring it, on another node if possible.

A verification that a user has requested also reads the data of all older backups.
"""

from __future__ import annotations

from loguru import logger

from cloudless.coordinator.volume_backups.backup_job import refresh_snapshots
from cloudless.coordinator.volume_backups.job_context import JobContext
from cloudless.coordinator.volume_backups.pruning_job import check_repository
from cloudless.core.model import BackupRepository, VolumeSnapshot
from cloudless.core.volume_backups.catalog import can_prune, find_source_volume, is_paused, resolve_policy
from cloudless.core.volume_backups.placement import select_verifiers
from cloudless.core.volume_backups.schedule import find_snapshot_to_verify, is_requested
from cloudless.core.volume_backups.transitions import CORRUPTED, mark_verified, update_snapshots
from cloudless.errors import (
    BackupError,
    BackupVerificationFailed,
    CloudlessError,
    CorruptBackup,
    NotFound,
    RepositoryMissing,
)
from cloudless.rpc.v1 import agent_backup_pb2 as pb


async def verify(context: JobContext) -> None:
    (record,) = context.job.repositories
    snapshot = find_snapshot_to_verify(context.view, record, context.now_ms())
    if snapshot is None:
        raise BackupError(f"volume {record.volume} has no backup that can be verified")
    try:
        node_id = await _restore_on_any_node(context, record, snapshot)
    except CorruptBackup:
        await context.update(record, update_snapshots, {snapshot.id}, damage=CORRUPTED)
        raise
    except BackupVerificationFailed:
        await context.update(record, update_snapshots, {snapshot.id}, check_failed=True)
        raise
    except (NotFound, RepositoryMissing):
        await refresh_snapshots(context, record)
        raise
    await context.update(record, mark_verified, snapshot.id, node_id, context.now_ms())
    if is_requested(record.verification) and can_prune(context.view, record.target) and not is_paused(context.view):
        checked = await check_repository(context, record)
        if checked.damaged_at_ms != record.damaged_at_ms:
            raise BackupError(f"the newest backup of volume {record.volume} was restored, but {checked.damage}")


async def _restore_on_any_node(context: JobContext, record: BackupRepository, snapshot: VolumeSnapshot) -> str:
    """Return the node that verified the backup. Another node may lack the space, or be unable to run the image."""
    failure: CloudlessError = BackupError(f"no node is available to verify the backup of volume {record.volume}")
    node_ids, volume = select_verifiers(context.view, record), find_source_volume(context.view, record)
    if volume is not None and node_ids == [volume.node_id]:
        logger.info(
            "verifying volume {} on its own node {node}, because no other node in its region is reachable, "
            "schedulable and free of taints and conditions",
            record.volume,
            node=volume.node_id,
        )
    for node_id in node_ids:
        await context.start_phase("preparing", node_id)
        try:
            await _restore_on_node(context, record, snapshot, node_id)
        except CorruptBackup:
            raise
        except CloudlessError as error:
            logger.warning("cannot verify volume {} on node {node}: {}", record.volume, error.message, node=node_id)
            failure = failure if isinstance(failure, BackupVerificationFailed) else error
        else:
            return node_id
    raise failure


async def _restore_on_node(
    context: JobContext, record: BackupRepository, snapshot: VolumeSnapshot, node_id: str
) -> None:
    dependencies = context.dependencies
    command = resolve_policy(context.view, record.namespace, record.volume).check_command
    async with dependencies.repositories.grant_snapshot(record, snapshot, node_id, for_check=bool(command)) as source:
        request = pb.VerifySnapshotRequest(source=source, check_command=command)
        await dependencies.agents.verify(node_id, request, context.on_progress)
