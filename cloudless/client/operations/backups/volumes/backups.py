"""Run, verify, list and delete the backups of volumes, and wait for these operations."""

from __future__ import annotations

import shlex
from collections.abc import Iterable

from cloudless.client.operations.backups.volumes.backup_rows import BackupRow, build_row
from cloudless.client.operations.backups.volumes.targets import list_targets
from cloudless.client.operations.backups.volumes.transfer_progress import report_transfer
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.progress import report_step, warn
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.errors import BackupError, BackupVerificationFailed, Conflict
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.objects_pb2 import BackupRepository

KEY_PENDING_WARNING = "the recovery key has not been saved yet; an admin must run `cloudless backup key`"


def list_backups(
    client: Client, namespace: str, volume: str = "", *, read: ReadOptions | None = None, include_recovery: bool = False
) -> pb.ListVolumeBackupsResponse:
    request = pb.ListVolumeBackupsRequest(
        read=read, namespace=namespace, volume=volume, include_recovery=include_recovery
    )
    return client.call(rpc.LIST_VOLUME_BACKUPS, request)


def list_eligible_volumes(client: Client, namespace: str) -> list[str]:
    """Return the volumes of a namespace that can be backed up, and warn about the others."""
    policies = list_backups(client, namespace).policies
    disabled = {policy.volume for policy in policies if not (policy.enabled or policy.inherits)}
    names = []
    for volume in (other for other in list_volumes(client, namespace) if other.state != "COPY"):
        if volume.drive or not volume.node_id:
            warn(f"volume {volume.name} is skipped, because it is not stored on a node")
        elif volume.name in disabled:
            warn(f"volume {volume.name} is skipped, because its backups are disabled")
        else:
            names.append(volume.name)
    return names


def require_no_omitted_paths(client: Client, namespace: str, volume: str = "") -> None:
    """Raise BackupError if the namespace, or a workload of the volume, has data that is omitted but not excluded."""
    if not (omitted := list_backups(client, namespace, volume).omitted_host_paths):
        return
    subjects = ", ".join(
        f"{entry.path.removeprefix(f'{entry.workload}:')} of service {entry.workload}" for entry in omitted
    )
    options = " ".join(dict.fromkeys(f"--host-path {shlex.quote(entry.path)}" for entry in omitted))
    raise BackupError(
        f"the backup of project {namespace} is incomplete, because host paths, external volumes and network drives "
        f"are not backed up: {subjects}",
        hint="move the data into a volume of the project, or mount it with :ro if the service only reads it; if it "
        f"needs no backup, run `cloudless backup disable -n {namespace} {options}`",
    )


def require_recoverable(rows: Iterable[BackupRow]) -> None:
    """Raise BackupError if a target lacks the cluster state or an artifact of the project because an upload failed.

    `rows` are the results of `wait_for_run`. The last one of each target has the target's current status.
    """
    for row in {row.repository.target: row for row in rows}.values():
        if row.target_failed:
            raise BackupError(
                f"the backup of volume {row.repository.volume} is stored, but {row.target_warning}",
                hint="fix the cause that `cloudless status` shows, and run the backup again",
            )


def request_run(
    client: Client, namespace: str, volume: str, *, verify: bool = False, scheduled: bool = False, request_id: str = ""
) -> pb.RunVolumeBackupResponse:
    """Request a backup, or a verification of the newest backup."""
    options = WriteOptions(request_id=request_id)
    request = pb.RunVolumeBackupRequest(
        options=options, namespace=namespace, volume=volume, verify=verify, scheduled=scheduled
    )
    response = client.call(rpc.RUN_VOLUME_BACKUP, request)
    if response.recovery_key_pending and not response.target.startswith("node:"):
        warn(KEY_PENDING_WARNING)
    return response


def wait_for_run(
    client: Client,
    namespace: str,
    volume: str,
    run: pb.RunVolumeBackupResponse,
    timeout_s: float,
    *,
    verify: bool,
    scheduled: bool = False,
) -> BackupRow:
    """Report `poll_run` as a step."""
    with report_step(f"{'verification' if verify else 'backup'} of volume {volume}"):
        return poll_run(client, namespace, volume, run, timeout_s, verify=verify, scheduled=scheduled)


def poll_run(
    client: Client,
    namespace: str,
    volume: str,
    run: pb.RunVolumeBackupResponse,
    timeout_s: float,
    *,
    verify: bool,
    scheduled: bool = False,
) -> BackupRow:
    """Wait for `request_run`, and return the new or verified backup. Raises BackupError, Conflict or WaitTimeout."""
    noun = "verification" if verify else "backup"
    reported_errors: set[str] = set()

    def poll() -> tuple[bool, pb.BackupRepositoryInfo, str]:
        listed, requested = list_backups(client, namespace, volume).repositories, (run.repository_id, run.target)
        matches = [info for info in listed if (info.repository.id, info.repository.target) == requested]
        if not matches:
            raise Conflict(f"the {noun} of volume {volume} did not finish, because its repository was deleted")
        operation = matches[0].repository.verification if verify else matches[0].repository.backup
        is_due = scheduled and _is_still_due(matches[0].repository)
        if is_due or operation.completed < run.request_number:
            if operation.error and operation.error not in reported_errors:
                reported_errors.add(operation.error)
                warn(f"an earlier {noun} of volume {volume} failed: {operation.error}")
            location = f" on node {operation.node_id}" if operation.node_id else ""
            action = operation.phase + location if operation.phase else _explain_queued(matches[0], noun)
            return False, matches[0], report_transfer(action, operation.done_bytes, operation.total_bytes)
        if operation.error:
            error_type = BackupVerificationFailed if verify else BackupError
            raise error_type(f"the {noun} of volume {volume} failed: {operation.error}")
        if matches[0].target_uploading and not verify:
            return False, matches[0], report_transfer("storing pushed images and folders", 0, 0)
        return True, matches[0], ""

    info = wait_for(poll, timeout_s, f"finished: the {noun} of volume {volume}")
    if info.target_warning:
        warn(info.target_warning)
    if not (snapshots := info.repository.snapshots):
        raise Conflict(f"the {noun} of volume {volume} has finished, but the backup has since been deleted")
    row = build_row(info, max(snapshots, key=lambda other: other.verified_at_ms if verify else other.captured_at_ms))
    if row.snapshot.warning:
        warn(f"the backup of volume {volume} may lack recent writes: {row.snapshot.warning}")
    return row


def _is_still_due(message: BackupRepository) -> bool:
    """The first backup that does not fit on a node is repeated as soon as older backups have made room."""
    from cloudless.core import model  # Loading the model would slow down `backup list`.
    from cloudless.core.backups.volumes.default_backups import lacks_space
    from cloudless.rpc import codec

    repository = codec.from_message(message, model.BackupRepository)
    backup = repository.backup
    is_repeated = lacks_space(repository) and backup.failures == 1 and bool(repository.storage_agent_id)
    return is_repeated or not backup.finished_at_ms


def _explain_queued(info: pb.BackupRepositoryInfo, noun: str) -> str:
    for other in ("backup", "verification", "pruning"):
        if getattr(info.repository, other).phase:
            return f"the {noun} is queued behind the {other} of this volume"
    return f"the {noun} has not started yet"


def delete_backups(
    client: Client, namespace: str, volume: str, *, backup_id: str, delete_all: bool, target: str, request_id: str = ""
) -> int:
    """Request the permanent deletion of backups, and return their number."""
    request = pb.DeleteVolumeBackupsRequest(
        options=WriteOptions(request_id=request_id),
        namespace=namespace,
        volume=volume,
        id=backup_id,
        all=delete_all,
        target=target,
    )
    return client.call(rpc.DELETE_VOLUME_BACKUPS, request).backup_count


def wait_backups_deleted(client: Client, namespace: str, volume: str, timeout_s: float) -> None:
    """Wait until no backup of the volume is marked for deletion. Raises BackupError or WaitTimeout."""

    def poll() -> tuple[bool, None, str]:
        for info in list_backups(client, namespace, volume).repositories:
            repository, pruning = info.repository, info.repository.pruning
            if repository.deleting or any(snapshot.deleting for snapshot in repository.snapshots):
                if pruning.error and pruning.completed >= pruning.requested:
                    message = f"cannot delete the backups of volume {volume}: {pruning.error}"
                    raise BackupError(message, hint="the deletion is retried in the background")
                return False, None, f"removing the data from target {repository.target}"
        return True, None, ""

    wait_for(poll, timeout_s, f"deleted: the backups of volume {volume}")


def delete_damaged_backups(client: Client, namespace: str, volume: str, target: str, request_id: str = "") -> int:
    """Request the permanent deletion of a volume's damaged backups, and return their number."""
    request = pb.DeleteVolumeBackupsRequest(
        options=WriteOptions(request_id=request_id), namespace=namespace, volume=volume, damaged=True, target=target
    )
    return client.call(rpc.DELETE_VOLUME_BACKUPS, request).backup_count


def delete_damaged_states(client: Client, target: str, request_id: str = "") -> int:
    """Request the permanent deletion of a target's damaged cluster states and artifacts, and return their number."""
    request = pb.DeleteDamagedStatesRequest(options=WriteOptions(request_id=request_id), target=target)
    return client.call(rpc.DELETE_DAMAGED_STATES, request).snapshot_count


def wait_states_deleted(client: Client, target: str, timeout_s: float) -> None:
    def poll() -> tuple[bool, None, str]:
        is_pending = any(info.deleting_count for info in list_targets(client) if info.name == target)
        return not is_pending, None, "checking and removing the backups; `cloudless status` shows any failure"

    wait_for(poll, timeout_s, f"deleted: the damaged backups in target {target}")
