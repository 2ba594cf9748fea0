"""Back up a group of volumes. The repositories are opened first, so an unusable target never causes a freeze."""

from __future__ import annotations

import re
from contextlib import AsyncExitStack
from dataclasses import asdict, fields
from functools import partial

from loguru import logger

from cloudless.coordinator.volume_backups.job_context import JobContext
from cloudless.coordinator.volume_backups.job_steps import run_on_coordinator, run_on_node
from cloudless.core.model import BackupRepository, VolumeSnapshot
from cloudless.core.state import View
from cloudless.core.volume_backups import catalog, transitions
from cloudless.core.volume_backups.attempts import INTERRUPTIONS_MAX
from cloudless.core.volume_backups.commands import get_command_workload
from cloudless.core.volume_backups.planner import SAVING_STATE_PHASE
from cloudless.core.volume_backups.snapshot_tags import Snapshot
from cloudless.core.volumes.restore_state import is_data_available
from cloudless.errors import BackupError, RepositoryMissing
from cloudless.rpc.v1 import agent_backup_pb2 as pb
from cloudless.rpc.v1.repository_step_pb2 import ListedSnapshot, RepositoryStepResult

_SNAPSHOT_ID = re.compile(r"[0-9a-f]{64}")
_METHOD = re.compile(r"[a-z-]{1,32}")
_UPLOAD_STEP = "upload"
_STATE_STEP = "save-state"


async def back_up(context: JobContext) -> None:
    job = context.job
    if context.attempt.step not in (_UPLOAD_STEP, _STATE_STEP):
        await context.start_phase("preparing", job.node_id)
        for record in job.repositories:
            _require_data(context.view, record)
            await _prepare_repository(context, record)
    if not context.has_completed(_UPLOAD_STEP):
        result = await run_on_node(context, _UPLOAD_STEP, job.node_id, partial(_upload, context))
        await _record_snapshots(context, context.attempt.id, result, context.attempt.started_at_ms)
        await context.complete_steps(_UPLOAD_STEP)
    await _save_state(context)


async def _upload(context: JobContext, attachment: pb.OperationAttachment | None) -> pb.BackUpVolumesResponse.Result:
    job, dependencies, request = context.job, context.dependencies, _build_request(context)
    if attachment is not None:
        request.attachment.CopyFrom(attachment)
    async with AsyncExitStack() as stack:
        for record in job.repositories:
            grant = dependencies.repositories.grant(record, job.node_id, writable=True, session_id=context.attempt.id)
            access = await stack.enter_async_context(grant)
            request.volumes.add(volume_id=record.volume_id, volume_name=record.volume, repository=access)
        return await dependencies.agents.back_up(job.node_id, request, context.on_progress)


async def _save_state(context: JobContext) -> None:
    """If no term is long enough, finish the backup anyway. The state has its own schedule and its own problem."""
    targets = sorted({record.target for record in context.job.repositories if not catalog.find_storage_node(record)})
    if not targets or (save_state := context.dependencies.save_state) is None:
        return
    await context.start_phase(SAVING_STATE_PHASE, context.job.node_id)
    if context.attempt.step != _STATE_STEP:
        await context.start_step(_STATE_STEP)
    elif (interruptions := context.attempt.failed_calls + 1) < INTERRUPTIONS_MAX:
        await context.update_attempt(failed_calls=interruptions)
    else:
        logger.warning("finishing a backup before the cluster state is stored, because the leader changes too often")
        return
    for target in targets:
        await save_state(target, context.committer)


async def refresh_snapshots(context: JobContext, record: BackupRepository) -> bool:
    """Reconcile a record with the snapshots in the target. Return whether there are any snapshots."""
    result = await run_on_coordinator(context, f"list/{record.id}", partial(_list_snapshots, context, record))
    listed = list(map(_decode_snapshot, result.snapshots))
    if not catalog.can_prune(context.view, record.target):
        await context.update(record, transitions.drop_externally_pruned, listed)
    await context.update(record, transitions.apply_listing, listed, context.now_ms())
    return bool(listed)


async def _list_snapshots(context: JobContext, record: BackupRepository) -> RepositoryStepResult:
    async with context.dependencies.repositories.open(record) as repository:
        try:
            listed = await repository.list_snapshots()
        except RepositoryMissing:
            listed = []
    return RepositoryStepResult(snapshots=[ListedSnapshot(**asdict(snapshot)) for snapshot in listed])


def _decode_snapshot(message: ListedSnapshot) -> Snapshot:
    values = {field.name: getattr(message, field.name) for field in fields(Snapshot) if field.name != "tags"}
    return Snapshot(tags=tuple(message.tags), **values)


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
    repositories, step = context.dependencies.repositories, f"initialize/{record.id}"

    async def initialize() -> RepositoryStepResult:
        await repositories.initialize(record)
        return RepositoryStepResult()

    if context.has_completed(step):
        return
    # The previous attempt may have failed because the key for agents is missing.
    if context.attempt.step == step or not await refresh_snapshots(context, record) or record.backup.failures:
        await run_on_coordinator(context, step, initialize)
    await repositories.start_session(record, context.attempt.id)
    await context.complete_steps(step)


def _build_request(context: JobContext) -> pb.BackUpVolumesRequest:
    view, records = context.view, context.job.repositories
    policies = [catalog.resolve_policy(view, record.namespace, record.volume) for record in records]
    dump_command = policies[0].dump_command if len(policies) == 1 else ()
    return pb.BackUpVolumesRequest(
        run_id=context.attempt.id,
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
