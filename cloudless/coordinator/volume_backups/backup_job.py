"""Back up a group of volumes. The repositories are opened first, so an unusable target never causes a freeze."""

from __future__ import annotations

import re
from contextlib import AsyncExitStack

from cloudless.coordinator.volume_backups.job_context import JobContext
from cloudless.core.model import BackupRepository, VolumeSnapshot
from cloudless.core.state import View
from cloudless.core.volume_backups import catalog, transitions
from cloudless.core.volume_backups.commands import get_command_workload
from cloudless.core.volume_backups.planner import SAVING_STATE_PHASE
from cloudless.core.volumes.restore_state import is_data_available
from cloudless.errors import BackupError, RepositoryMissing
from cloudless.rpc.v1 import agent_backup_pb2 as pb

_SNAPSHOT_ID = re.compile(r"[0-9a-f]{64}")
_METHOD = re.compile(r"[a-z-]{1,32}")


async def back_up(context: JobContext) -> None:
    job, dependencies = context.job, context.dependencies
    await context.start_phase("preparing", job.node_id)
    for record in job.repositories:
        _require_data(context.view, record)
        await _prepare_repository(context, record)
    request, started_at_ms = _build_request(context), context.now_ms()
    async with AsyncExitStack() as stack:
        for record in job.repositories:
            grant = dependencies.repositories.grant(record, job.node_id, writable=True)
            access = await stack.enter_async_context(grant)
            request.volumes.add(volume_id=record.volume_id, volume_name=record.volume, repository=access)
        result = await dependencies.agents.back_up(job.node_id, request, context.on_progress)
    await _record_snapshots(context, request.run_id, result, started_at_ms)
    for target in sorted({record.target for record in job.repositories if not catalog.find_storage_node(record)}):
        if dependencies.save_state is not None:
            await context.start_phase(SAVING_STATE_PHASE, job.node_id)
            await dependencies.save_state(target, context.committer)


async def refresh_snapshots(context: JobContext, record: BackupRepository) -> bool:
    """Reconcile a record with the snapshots in the target. Return whether there are any snapshots."""
    async with context.dependencies.repositories.open(record) as repository:
        try:
            listed = await repository.list_snapshots()
        except RepositoryMissing:
            listed = []
    if not catalog.can_prune(context.view, record.target):
        await context.update(record, transitions.drop_externally_pruned, listed)
    await context.update(record, transitions.apply_listing, listed, context.now_ms())
    return bool(listed)


def _require_data(view: View, record: BackupRepository) -> None:
    volume = catalog.find_source_volume(view, record)
    if volume is None:
        raise BackupError(f"volume {record.volume} was deleted or replaced before the backup started")
    if not is_data_available(view, volume):
        raise BackupError(
            f"node {volume.node_id} is offline or no longer has the data of volume {volume.name}",
            hint="start the node, or restore the volume with `cloudless backup restore`",
        )


async def _prepare_repository(context: JobContext, record: BackupRepository) -> None:
    # The previous attempt may have failed because the key for agents is missing.
    if not await refresh_snapshots(context, record) or record.backup.failures:
        await context.dependencies.repositories.initialize(record)


def _build_request(context: JobContext) -> pb.BackUpVolumesRequest:
    view, records = context.view, context.job.repositories
    policies = [catalog.resolve_policy(view, record.namespace, record.volume) for record in records]
    dump_command = policies[0].dump_command if len(policies) == 1 else ()
    return pb.BackUpVolumesRequest(
        run_id=context.dependencies.ids.new(),
        freeze_timeout_s=max(policy.freeze_timeout_s for policy in policies),
        dump_command=dump_command,
        dump_workload=get_command_workload(view, policies[0]).name if dump_command else "",
    )


async def _record_snapshots(
    context: JobContext, run_id: str, result: pb.BackUpVolumesResponse.Result, started_at_ms: int
) -> None:
    records, now_ms = context.job.repositories, context.now_ms()
    volume_ids = [saved.volume_id for saved in result.snapshots if _SNAPSHOT_ID.fullmatch(saved.snapshot_id)]
    if volume_ids != [record.volume_id for record in records] or not _METHOD.fullmatch(result.method):
        raise BackupError(f"node {context.job.node_id} did not report a valid snapshot for every volume")
    for record, saved in zip(records, result.snapshots, strict=True):
        snapshot = VolumeSnapshot(
            id=saved.snapshot_id,
            # A node with a wrong clock must not affect retention.
            captured_at_ms=min(max(result.captured_at_ms, started_at_ms), now_ms),
            run_id=run_id,
            method=result.method,
            file_count=saved.file_count,
            size_bytes=saved.size_bytes,
            added_bytes=saved.added_bytes,
            freeze_s=result.freeze_s,
        )
        policy = catalog.resolve_policy(context.view, record.namespace, record.volume)
        await context.update(record, transitions.add_snapshot, snapshot, policy, now_ms)
