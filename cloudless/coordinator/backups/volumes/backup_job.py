"""Back up a group of volumes. The repositories are opened first, so an unusable target never causes a freeze."""

from __future__ import annotations

import asyncio
import re
from contextlib import AsyncExitStack
from functools import partial

from cloudless.coordinator.backups.volumes.job_context import JobContext
from cloudless.coordinator.backups.volumes.job_steps import run_on_coordinator, run_on_node
from cloudless.coordinator.backups.volumes.limit_tracking import UNCHANGED_STEP, track_limits
from cloudless.coordinator.backups.volumes.snapshot_listing import refresh_snapshots
from cloudless.core.backups.recovery.project_changes import list_deferred_namespaces
from cloudless.core.backups.volumes import catalog, transitions
from cloudless.core.backups.volumes.commands import get_command_workload, map_writer_images
from cloudless.core.backups.volumes.default_backups import INITIAL_POLICY
from cloudless.core.backups.volumes.freeze_timeouts import clear_timeouts
from cloudless.core.backups.volumes.planner import SAVING_STATE_PHASE, is_default_job
from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.backups.volumes.snapshot_tags import IN_PLACE_METHOD
from cloudless.core.backups.volumes.suspicious_backups import sign_run_id
from cloudless.core.backups.volumes.unchanged_volumes import map_reusable_snapshots
from cloudless.core.backups.wal.streams import find_open_stream
from cloudless.core.model import BackupRepository, VolumeSnapshot
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import View
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.volumes.default_backup_selection import supports_default_backups
from cloudless.core.volumes.restore_state import is_data_available
from cloudless.errors import BackupError
from cloudless.rpc.v1 import agent_backup_pb2 as pb
from cloudless.rpc.v1.repository_step_pb2 import RepositoryStepResult

_SNAPSHOT_ID = re.compile(r"[0-9a-f]{64}")
_METHOD = re.compile(r"[a-z-]{1,32}")
_WARNING_LENGTH_MAX = 300
_UPLOAD_STEP = "upload"
_STATE_STEP = "save-state"


async def back_up(context: JobContext) -> None:
    job = context.job
    if context.attempt.step not in (_UPLOAD_STEP, _STATE_STEP):
        await context.start_phase("preparing", job.node_id)
        for record in job.repositories:
            await context.wait_for_nodes(job.node_id)
            _require_data(context.view, record)
            await _prepare_repository(context, record)
            if target := catalog.find_target(context.view, record.target):
                await context.dependencies.repositories.require_newest(target, catalog.get_generation(context.view))
        await asyncio.sleep(0)  # A new leader adopts all jobs together. A running upload must get the lock first.
    if not context.has_completed(_UPLOAD_STEP):
        async with context.dependencies.upload_locks[job.node_id], track_limits(context):
            # A release can replace the image during the upload.
            images = {record.id: _find_images(context, record) for record in job.repositories}
            result = await run_on_node(context, _UPLOAD_STEP, job.node_id, partial(_upload, context))
            await _record_snapshots(context, result, images)
            await context.complete_steps(_UPLOAD_STEP)
    if not context.has_completed(UNCHANGED_STEP) and not is_default_job(context.view, job):
        await _save_state(context)


async def _upload(context: JobContext, attachment: pb.OperationAttachment) -> pb.BackUpVolumesResponse.Result:
    job, dependencies, request = context.job, context.dependencies, _build_request(context)
    request.attachment.CopyFrom(attachment)
    previous_ids = map_reusable_snapshots(context.view, job)
    async with AsyncExitStack() as stack:
        for record in job.repositories:
            grant = dependencies.repositories.grant(record, job.node_id, writable=True, session_id=context.attempt.id)
            access = await stack.enter_async_context(grant)
            request.volumes.add(
                volume_id=record.volume_id,
                volume_name=record.volume,
                repository=access,
                hostnames=_get_hostnames(context.view, record),
                previous_snapshot_id=previous_ids.get(record.id, ""),
            )
        if any(record.generation != catalog.get_generation(context.view) for record in job.repositories):
            raise BackupError("the recovery key was replaced after the backup was requested", hint="run it again")
        return await dependencies.agents.back_up(job.node_id, request, context.on_progress)


def _get_hostnames(view: View, record: BackupRepository) -> dict[str, str]:
    volume = catalog.find_source_volume(view, record)
    return dict(volume.hostnames) if volume is not None else {}


def _find_images(context: JobContext, record: BackupRepository) -> dict[str, str]:
    """The data of a stopped service is still that of its last backup's images."""
    previous = next((snapshot.images for snapshot in reversed(record.snapshots) if snapshot.images), {})
    return map_writer_images(context.view, record.namespace, record.volume) or dict(previous)


async def _save_state(context: JobContext) -> None:
    targets = sorted({record.target for record in context.job.repositories if not catalog.find_storage_node(record)})
    if not targets or (save_state := context.dependencies.save_state) is None:
        return
    if context.job.repositories[0].namespace in list_deferred_namespaces(context.view, context.now_ms()):
        return

    async def save() -> RepositoryStepResult:
        for target in targets:
            await save_state(target)
        return RepositoryStepResult()

    await context.start_phase(SAVING_STATE_PHASE, context.job.node_id)
    await run_on_coordinator(context, _STATE_STEP, save, repeat_if_lost=True)


def _require_data(view: View, record: BackupRepository) -> None:
    volume = catalog.find_source_volume(view, record)
    if volume is None:
        error = BackupError(f"volume {record.volume} was deleted or replaced before the backup started")
        raise error.with_reason(ReasonCode.VOLUME_REPLACED)
    if volume.node_id in view.nodes and not view.nodes[volume.node_id].reachable:
        raise BackupError(
            f"node {volume.node_id}, which stores volume {volume.name}, is offline", hint="start the node and its agent"
        )
    if not is_data_available(view, volume):
        raise BackupError(
            f"node {volume.node_id} no longer has the disk that stored volume {volume.name}",
            hint="if the disk is permanently lost, restore the volume with `cloudless backup restore`",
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
    await repositories.start_session(record, context.attempt.id, is_default_job(context.view, context.job))
    await context.complete_steps(step)


def _build_run_id(context: JobContext) -> str:
    attempt = context.attempt
    first = context.job.repositories[0]
    signing_key = context.dependencies.repositories.decrypt_keys().get_first(first.generation)
    return sign_run_id(signing_key, first.namespace, attempt.id, attempt.started_at_ms)


def _build_request(context: JobContext) -> pb.BackUpVolumesRequest:
    view, records = context.view, context.job.repositories
    policies = [catalog.resolve_policy(view, record.namespace, record.volume) for record in records]
    dump_command = policies[0].dump_command if len(policies) == 1 else ()
    method = policies[0].method if len(policies) == 1 else ""
    if any(policy.method == IN_PLACE_METHOD for policy in policies):
        method = IN_PLACE_METHOD
    is_default = is_default_job(view, context.job)
    timeouts_s = (
        (INITIAL_POLICY if other.is_default and not is_default else other).freeze_timeout_s for other in policies
    )
    return pb.BackUpVolumesRequest(
        run_id=_build_run_id(context),
        freeze_timeout_s=max(timeouts_s),
        is_default=is_default,
        method=method,
        stream_dump=True,  # A 0.14 agent streams only on request.
        dump_command=dump_command,
        dump_workload=get_command_workload(view, policies[0]).name if dump_command or method in PRESETS else "",
    )


async def _record_snapshots(
    context: JobContext, result: pb.BackUpVolumesResponse.Result, images: dict[str, dict[str, str]]
) -> None:
    records, now_ms = context.job.repositories, context.now_ms()
    volume_ids = [saved.volume_id for saved in result.snapshots if _SNAPSHOT_ID.fullmatch(saved.snapshot_id)]
    if volume_ids != [record.volume_id for record in records] or not _METHOD.fullmatch(result.method):
        raise BackupError(f"node {context.job.node_id} did not report a valid backup for every volume")
    # A node with a wrong clock must not affect retention.
    captured_at_ms = min(max(result.captured_at_ms, context.attempt.started_at_ms), now_ms)
    if any(saved.is_unchanged for saved in result.snapshots):
        await _record_unchanged(context, result, captured_at_ms)
        return
    for record, saved in zip(records, result.snapshots, strict=True):
        stream = find_open_stream(record)
        snapshot = VolumeSnapshot(
            id=saved.snapshot_id,
            captured_at_ms=captured_at_ms,
            run_id=_build_run_id(context),
            method=result.method,
            file_count=saved.file_count,
            size_bytes=saved.size_bytes,
            added_bytes=saved.added_bytes,
            freeze_s=result.freeze_s,
            copy_s=result.staging_s + result.upload_s if supports_default_backups(context.view) else 0.0,
            is_default=is_default_job(context.view, context.job),
            images=images[record.id],
            wal_stream_id=stream.id if stream is not None and stream.volume_id == record.volume_id else "",
            hostnames=_get_hostnames(context.view, record),
            warning=_read_warning(context.view, saved),
        )
        policy = catalog.resolve_policy(context.view, record.namespace, record.volume)
        await context.update(record, transitions.add_snapshot, snapshot, policy, now_ms)
        await context.update(record, clear_timeouts)


def _read_warning(view: View, saved: pb.BackUpVolumesResponse.Saved) -> str:
    return escape_controls(saved.warning)[:_WARNING_LENGTH_MAX] if supports_default_backups(view) else ""


async def _record_unchanged(context: JobContext, result: pb.BackUpVolumesResponse.Result, at_ms: int) -> None:
    records, previous_ids = context.job.repositories, map_reusable_snapshots(context.view, context.job)
    if [saved.snapshot_id for saved in result.snapshots] != [previous_ids.get(record.id) for record in records]:
        raise BackupError(f"node {context.job.node_id} reported unchanged volumes, but not their newest backups")
    for record, saved in zip(records, result.snapshots, strict=True):
        if warning := _read_warning(context.view, saved):  # The files are unchanged, but the database is not.
            await context.update(record, transitions.update_snapshots, {saved.snapshot_id}, warning=warning)
        await context.update(record, transitions.update_snapshots, {previous_ids[record.id]}, unchanged_until_ms=at_ms)
        await context.update(record, clear_timeouts)
    await context.complete_steps(UNCHANGED_STEP)
