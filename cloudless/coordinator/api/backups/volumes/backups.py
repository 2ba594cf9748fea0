"""Request, list and delete the backups of volumes. The leader carries out the requests."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace
from typing import Any

from cloudless.coordinator.api.backups.volumes.policies import require_valid_names
from cloudless.coordinator.api.backups.volumes.recovery_key import (
    is_key_pending,
    require_backup_support,
    with_recovery_key,
)
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request, with_puts
from cloudless.coordinator.identity.caller import allowed_namespaces, is_viewer, may_see
from cloudless.core.backups.recovery import readiness, state_backups
from cloudless.core.backups.volumes import catalog, hourly, placement, requests
from cloudless.core.backups.volumes.default_backups import DEFAULT_POLICY
from cloudless.core.backups.volumes.planner import plan_repository_write
from cloudless.core.backups.volumes.policies import COMMAND_FIELDS
from cloudless.core.backups.volumes.schedule import compute_next_backup_ms
from cloudless.core.backups.wal.periods import find_withdrawal, is_growing, list_periods, list_restorable_periods
from cloudless.core.model import BackupPolicy, BackupRepository, StateBackupStatus
from cloudless.core.protection.host_paths import list_omitted_paths
from cloudless.core.state import View
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import volume_backup_pb2 as pb


class VolumeBackupHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._issuer = context.issuer

    async def RunVolumeBackup(self, request: pb.RunVolumeBackupRequest, context: Any) -> pb.RunVolumeBackupResponse:
        namespace, volume = request.namespace or "default", request.volume
        require_valid_names(namespace, volume)

        def decide(view: View) -> WriteDecision:
            require_backup_support(view)
            if request.verify:
                repository = requests.request_verification(view, namespace, volume)
                status, reason = repository.verification, f"verify the backup of volume {volume}"
            else:
                now_ms = self._access.clock.wall_ms()
                repository = requests.request_backup(view, namespace, volume, now_ms, scheduled=request.scheduled)
                status, reason = repository.backup, f"back up volume {volume}"
            change = with_recovery_key(view, self._issuer, plan_repository_write(view, repository, reason))
            result = {"repository_id": repository.id, "target": repository.target, "request_number": status.requested}
            event = self._access.event("VolumeBackupRequested", f"volume/{namespace}/{volume}", reason)
            return WriteDecision(with_puts(change, event), result)

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.RunVolumeBackupResponse(
            header=self._access.header(written.revision),
            recovery_key_pending=is_key_pending(self._access.view),
            **written.answer,
        )

    async def ListVolumeBackups(
        self, request: pb.ListVolumeBackupsRequest, context: Any
    ) -> pb.ListVolumeBackupsResponse:
        view = await self._access.read_view(request.read, context)
        namespace, volume, now_ms = request.namespace, request.volume, self._access.clock.wall_ms()
        selected = placement.list_assignments(view, now_ms, namespace, volume)
        assignments = [entry for entry in selected if may_see(entry.volume.namespace)]
        active = placement.map_active_policies(assignments)
        repositories = [
            entry for entry in catalog.list_repositories(view, namespace, volume) if may_see(entry.namespace)
        ]
        repositories.sort(key=lambda repository: (repository.namespace, repository.volume, repository.created_at_ms))
        recovery = readiness.assess_targets(view, namespace, volume, may_see) if request.include_recovery else []
        omitted = list_omitted_paths(view, namespace, volume) if namespace else []
        return pb.ListVolumeBackupsResponse(
            header=self._access.header(),
            pending_volumes=_list_pending_volumes(view, assignments),
            omitted_host_paths=[pb.OmittedHostPath(**entry._asdict()) for entry in omitted],
            recovery=[pb.TargetRecovery(**asdict(target)) for target in recovery],
            repositories=[
                _describe_repository(view, repository, active.get(catalog.repository_key(repository)), now_ms)
                for repository in repositories
            ],
            policies=[
                _describe_policy(policy)
                for policy in (*catalog.list_policies(view), *_list_default_policies(assignments))
                if _overlaps(policy.namespace, namespace) and _overlaps(policy.volume, volume)
                if not policy.namespace or may_see(policy.namespace)
            ],
        )

    async def DeleteVolumeBackups(
        self, request: pb.DeleteVolumeBackupsRequest, context: Any
    ) -> pb.DeleteVolumeBackupsResponse:
        namespace, volume = request.namespace or "default", request.volume
        require_valid_names(namespace, volume)
        if bool(request.id) + request.all + request.damaged != 1:
            raise InvalidSpec([FieldViolation("id", "exactly one of `id`, `all` and `damaged` must be set")])

        def decide(view: View) -> WriteDecision:
            if request.damaged:
                repositories, count = requests.request_damaged_deletion(view, namespace, volume, request.target)
            else:
                repositories, count = requests.request_deletion(view, namespace, volume, request.id, request.target)
            targets = ", ".join(sorted({repository.target for repository in repositories}))
            reason = f"delete {count} backup{'' if count == 1 else 's'} of volume {volume} from {targets}"
            event = self._access.event("VolumeBackupsDeleted", f"volume/{namespace}/{volume}", reason)
            change = with_puts(catalog.plan_repository_update(view, repositories, reason), event)
            return WriteDecision(change, {"backup_count": count})

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        return pb.DeleteVolumeBackupsResponse(header=self._access.header(written.revision), **written.answer)


def _list_default_policies(assignments: Sequence[placement.Assignment]) -> list[BackupPolicy]:
    namespaces = {entry.volume.namespace for entry in assignments if entry.policy.is_default}
    return [replace(DEFAULT_POLICY, namespace=namespace) for namespace in sorted(namespaces)]


def _list_pending_volumes(view: View, assignments: Sequence[placement.Assignment]) -> Iterator[pb.CoveredVolume]:
    for entry in assignments:
        new = entry.repository
        if entry.policy.is_default and new is not None and not catalog.find_repository(view, new.namespace, new.id):
            yield pb.CoveredVolume(namespace=new.namespace, name=new.volume, target=new.target)


def _overlaps(scope: str, selection: str) -> bool:
    return not scope or not selection or scope == selection


def _describe_policy(policy: BackupPolicy) -> objects_pb2.BackupPolicy:
    """Commands are hidden from viewers, because they can contain passwords."""
    hidden: dict[str, Any] = {name: ("(hidden)",) for name in COMMAND_FIELDS if getattr(policy, name) and is_viewer()}
    return codec.to_message(replace(policy, **hidden), objects_pb2.BackupPolicy)


def _describe_repository(
    view: View, repository: BackupRepository, policy: BackupPolicy | None, now_ms: int
) -> pb.BackupRepositoryInfo:
    info = pb.BackupRepositoryInfo(
        repository=codec.to_message(repository, objects_pb2.BackupRepository),
        state="ACTIVE" if policy is not None else _find_inactive_state(view, repository),
        path=catalog.format_repository_path(repository),
    )
    if (target := catalog.find_target(view, repository.target)) is not None:
        status = state_backups.get_status(view, target)
        info.target_warning = _format_target_warning(status, repository)
        is_pending = state_backups.has_pending_upload(status, repository.namespace)
        info.target_uploading = is_pending or state_backups.is_uploading_artifacts(status)
        info.target_failed = state_backups.has_failed_upload(status, repository.namespace)
    for period in list_restorable_periods(view, [repository]):
        info.restorable_periods.add(
            from_ms=period.from_ms, until_ms=period.until_ms, is_growing=is_growing(view, period)
        )
    for period in list_periods(view, [repository]):
        if (withdrawal := find_withdrawal(view, period)) is not None:
            until_ms = period.until_ms if withdrawal.remainder is None else withdrawal.remainder.from_ms
            info.withdrawn_periods.add(from_ms=period.from_ms, until_ms=until_ms)
    if policy is not None:
        info.schedule, info.time_zone = policy.schedule, policy.time_zone or "UTC"
    if policy is not None and policy.hourly and not hourly.is_hourly(policy):
        related = catalog.list_repositories(view, repository.namespace, repository.volume)
        info.schedule_reason = hourly.explain_cost(r for r in related if r.volume_id == repository.volume_id)
    if policy is not None and not catalog.is_paused(view):
        info.next_backup_at_ms = compute_next_backup_ms(view, repository, policy, now_ms) or 0
    return info


def _format_target_warning(status: StateBackupStatus, repository: BackupRepository) -> str:
    """The reason can name any namespace, so it is hidden from a caller that is restricted to namespaces."""
    if not (error := readiness.explain_incomplete(status, repository)):
        return ""
    if allowed_namespaces():
        error = "the cluster state, an image or a folder has not been stored (ask an admin to run `cloudless status`)"
    return f"a recovery of the whole cluster from target {status.target} would be incomplete: {error}"


def _find_inactive_state(view: View, repository: BackupRepository) -> str:
    if catalog.is_lost(view, repository):
        return "LOST"
    if catalog.find_source_volume(view, repository) is not None:
        return "DISABLED"
    return "REPLACED" if find_volume(view, repository.namespace, repository.volume) else "DELETED"
