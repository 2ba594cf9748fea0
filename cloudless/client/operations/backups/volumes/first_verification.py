"""Wait until the first backup of a volume, or its first dump, has been verified."""

from __future__ import annotations

from cloudless.client.operations.backups.volumes.backups import list_backups
from cloudless.client.operations.backups.volumes.transfer_progress import report_transfer
from cloudless.client.operations.polling import wait_for
from cloudless.client.progress import report_step
from cloudless.client.transport.sync_client import Client
from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import BackupError, BackupVerificationFailed
from cloudless.rpc.v1.objects_pb2 import BackupRepository, VolumeSnapshot
from cloudless.rpc.v1.volume_backup_pb2 import CoveredVolume


def wait_for_first_verification(client: Client, volume: CoveredVolume, timeout_s: float) -> VolumeSnapshot:
    """Return the verified backup. Raises BackupError or WaitTimeout."""
    name = qualified(volume.namespace, volume.name)
    method = volume.method if volume.method in PRESETS else ""
    subject = f"the first {'dump' if method else 'backup'} of volume {name}"

    def poll() -> tuple[bool, VolumeSnapshot, str]:
        listed = (info.repository for info in list_backups(client, volume.namespace, volume.name).repositories)
        repository = next((other for other in listed if other.id == volume.repository_id), BackupRepository())
        if (verified := _find_verified(repository, method, subject)) is not None:
            return True, verified, ""
        operation = repository.backup if repository.backup.phase else repository.verification
        action = operation.phase or "the next step is queued"
        return False, VolumeSnapshot(), report_transfer(action, operation.done_bytes, operation.total_bytes)

    with report_step(f"first backup and verification of {name}"):
        return wait_for(poll, timeout_s, f"verified: {subject}")


def _find_verified(repository: BackupRepository, method: str, subject: str) -> VolumeSnapshot | None:
    backup, verification = repository.backup, repository.verification
    if backup.completed < backup.requested:  # the stored results are from before the change
        return None
    if backup.error:
        raise BackupError(f"{subject} failed: {backup.error}")
    if not repository.snapshots or method not in ("", (newest := repository.snapshots[-1]).method):
        return None
    if verification.error and verification.finished_at_ms >= newest.captured_at_ms:
        raise BackupVerificationFailed(f"{subject} could not be restored: {verification.error}")
    return newest if newest.verified_at_ms else None
