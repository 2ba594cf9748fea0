"""The public API for the backups of volumes."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.session import SessionBound
from cloudless.client.api.timestamps import to_datetime
from cloudless.client.api.volumes import Volume, to_volume
from cloudless.client.operations.backups.volumes import backups, restores
from cloudless.client.operations.backups.volumes.backup_rows import BackupRow, list_backup_rows
from cloudless.client.operations.volumes.volume_paths import build_new_name
from cloudless.client.progress import warn
from cloudless.core.text.backup_labels import split_time, to_microseconds
from cloudless.errors import FieldViolation, InvalidSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """One backup of a volume.

    Attributes:
        id: The ID of the backup.
        namespace: The namespace of the volume.
        volume: The name of the volume.
        state: `VERIFIED`, `UNVERIFIED`, `UNCONFIRMED`, `CHECK_FAILED`, `DAMAGED`, `DELETING` or `LOST`.
        current: False if the volume was deleted, replaced or restored after the backup, or if the backup is lost.
        target: The name of the backup target, or `node:NAME` if a node stores the backup.
        target_warning: The reason why a recovery of the whole cluster from the target would be incomplete, or `None`.
        method: `snapshot`, `reflink`, `freeze`, `in-place`, `live`, `postgresql`, `mysql` or `dump`.
        size_bytes: The total size of the files.
        captured_at: The time at which the data was captured.
        verified_at: The time of the last successful verification, or `None`.
    """

    id: str
    namespace: str
    volume: str
    state: str
    current: bool
    target: str
    target_warning: str | None
    size_bytes: int
    captured_at: datetime
    verified_at: datetime | None
    method: str = ""


class Backups(SessionBound):
    """The backups of volumes. `name` is the name or path of a volume. Targets and schedules require the CLI."""

    def list(self, name: str | None = None, *, namespace: str | None = None) -> tuple[Backup, ...]:
        """Return the backups of one volume or of all volumes, including deleted volumes, sorted by volume and time."""
        with self._session.operation() as client:
            if name:
                response = backups.list_backups(client, *self._session.resolve_volume(client, name, namespace))
            else:
                response = backups.list_backups(client, self._session.select_namespace(namespace))
        return tuple(map(_to_backup, list_backup_rows(response)))

    def run(self, name: str, *, namespace: str | None = None, timeout: float = 3600.0) -> Backup:
        """Back up a volume now, and wait until the backup is stored. The method does not wait for its verification.

        Raises:
            NotFound: The volume does not exist.
            Conflict: There is no target and no other node, or the volume is being moved or restored.
            BackupError: The backup failed. Or it is stored, but the upload of the cluster state or of one of the
                project's images or folders has failed. Or a workload of the volume also writes to a host path, an
                external volume or a network drive that nobody has excluded with `cloudless backup disable --host-path`.
            WaitTimeout: The backup has not finished after `timeout`. It continues.
        """
        with self._session.operation() as client:
            namespace, name = self._session.resolve_volume(client, name, namespace)
            requested = backups.request_run(client, namespace, name)
            row = backups.wait_for_run(client, namespace, name, requested, timeout, verify=False)
            backups.require_recoverable([row])
            backups.require_no_omitted_paths(client, namespace, name)
        return _to_backup(row)

    def restore(
        self,
        name: str,
        *,
        namespace: str | None = None,
        backup_id: str | None = None,
        at: datetime | None = None,
        new_name: str | None = None,
        node_id: str | None = None,
        only: bool = False,
        again: bool = False,
        timeout: float = 3600.0,
    ) -> tuple[Volume, ...]:
        """Restore a volume from a backup, and return it, followed by the volumes that were restored together with it.

        The method waits until the volume's tasks have restarted with the restored data, unless `timeout` is 0. The
        previous data is kept as a copy. Repeating the call has no further effect.

        Args:
            backup_id: Restore this backup. Default: the newest good backup.
            at: Restore the newest good backup up to this time, which must have a time zone.
            new_name: Restore the backup as a new volume in the same namespace, and leave the original unchanged.
            node_id: Restore the volume on this node. Default: chosen automatically.
            only: Do not restore the volumes that were backed up together with this volume.
            again: Restore the backup even if the volume was last restored from the same backup.

        Raises:
            InvalidSpec: An argument is empty, `at` has no time zone, or both `at` and `backup_id` are set.
            NotFound: The volume has no matching backup.
            AlreadyExists: A volume named `new_name` already exists.
            Conflict: The backup is unusable or ambiguous, no node is suitable, or the restore was canceled.
            BackupError: The restore failed, and the volume is unchanged.
            RolloutFailed: The data was restored, but a workload has failed or keeps crashing.
            WaitTimeout: The restore has not finished after `timeout`, or a workload is not ready. Both continue.
        """
        from cloudless.client.operations.volumes.workload_readiness import wait_for_workloads

        selection = _parse_selection(backup_id, at, new_name) | {"node_id": node_id, "only": only, "again": again}
        with self._session.operation() as client:
            namespace, name = self._session.resolve_volume(client, name, namespace)
            new_name = new_name and build_new_name(new_name, name)
            response = restores.start_restore(client, namespace, name, selection | {"new_name": new_name})
            for warning in response.warnings:
                warn(warning)
            name, volumes = new_name or name, [*response.volumes]
            restores.require_not_aborted(name, volumes)
            if timeout:
                volumes = restores.wait_restored(client, namespace, name, response.order, timeout)
                wait_for_workloads(client, volumes, timeout)
        return tuple(map(to_volume, sorted(volumes, key=lambda volume: volume.name != name)))


def _parse_selection(backup_id: str | None, at: datetime | None, new_name: str | None) -> dict[str, object]:
    """Reject empty strings, which would replace the volume's data with the newest backup."""
    texts = {"backup_id": backup_id, "new_name": new_name}
    problems = [FieldViolation(argument, "must not be empty") for argument, text in texts.items() if text == ""]
    if at is not None and at.utcoffset() is None:
        problems.append(FieldViolation("at", "must have a time zone, such as datetime.UTC"))
    if at is not None and backup_id:
        problems.append(FieldViolation("at", "cannot be combined with backup_id"))
    if problems:
        raise InvalidSpec(problems)
    return {"id": backup_id, **({} if at is None else split_time(to_microseconds(at)))}


def _to_backup(row: BackupRow) -> Backup:
    return Backup(
        id=row.snapshot.id,
        namespace=row.repository.namespace,
        volume=row.repository.volume,
        state=row.state,
        current=row.data == "current",
        target=row.repository.target,
        target_warning=row.target_warning or None,
        method=row.snapshot.method,
        size_bytes=row.snapshot.size_bytes,
        captured_at=to_datetime(row.snapshot.captured_at_ms),
        verified_at=to_datetime(row.snapshot.verified_at_ms) if row.snapshot.verified_at_ms else None,
    )
