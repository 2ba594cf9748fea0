"""Select the backup to restore.

A name can refer to several volumes over time. The newest backup may then belong to an empty replacement of the data
that the user wants back. In that case there is no default, and the user must select a backup by its time or ID.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from cloudless.core.backups.volumes.catalog import (
    find_repository,
    find_source_volume,
    list_repositories,
    list_restorable,
    resolve_policy,
)
from cloudless.core.backups.volumes.live_copies import describe_doubt, is_unconfirmed
from cloudless.core.backups.volumes.methods import is_captured_alone
from cloudless.core.backups.volumes.presets import is_dump
from cloudless.core.backups.volumes.requests import require_known_volume
from cloudless.core.model import BackupRepository, RestorePhase, RestoreSource, VolumeSnapshot
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import describe_backup, format_backup_time
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.data_history import DataPeriod, Lineage, trace_lineage
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict, NotFound

CHOICES_MAX = 5


class Backup(NamedTuple):
    """A snapshot and the repository that contains it."""

    repository: BackupRepository
    snapshot: VolumeSnapshot

    @property
    def source(self) -> RestoreSource:
        return RestoreSource(
            repository_id=self.repository.id,
            snapshot_id=self.snapshot.id,
            volume=self.repository.volume,
            captured_at_ms=self.snapshot.captured_at_ms,
            size_bytes=self.snapshot.size_bytes,
            hostnames=self.snapshot.hostnames,
        )

    @property
    def label(self) -> str:
        return describe_backup(self.snapshot.id, self.snapshot.captured_at_ms, self.snapshot.size_bytes)

    def find_period(self, lineage: Lineage) -> DataPeriod | None:
        return lineage.find_period(self.repository, self.snapshot.captured_at_ms)

    def list_missing_writes(self) -> list[str]:
        """Return a warning if a database could not save before the backup."""
        return [f"{self.label} may lack recent writes: {self.snapshot.warning}"] if self.snapshot.warning else []


def list_backups(view: View, namespace: str, name: str = "") -> list[Backup]:
    """Return the backups of one volume name or of a whole namespace, oldest first. Unusable backups are included."""
    repositories = list_repositories(view, namespace, name)
    backups = (Backup(repository, snapshot) for repository in repositories for snapshot in repository.snapshots)
    return sorted(backups, key=lambda backup: backup.snapshot.captured_at_ms)


def explain_unusable(view: View, backup: Backup) -> str:
    """Return why a backup cannot be restored, or "" if it can."""
    if backup.snapshot in list_restorable(view, backup.repository):
        return ""
    if backup.snapshot.damage:
        return f"it is damaged ({backup.snapshot.damage})"
    if backup.snapshot.deleting or backup.repository.deleting:
        return "it is being deleted"
    return f"its target {backup.repository.target} is no longer part of the cluster"


def explain_skipped(view: View, backup: Backup) -> str:
    """Return why a backup is never selected by default or by its time, or "" if it can be selected."""
    if reason := explain_unusable(view, backup):
        return reason
    if backup.snapshot.check_failed:
        return "it failed its verification"
    if is_unconfirmed(backup.snapshot):
        return f"it {describe_doubt(backup.snapshot)}"
    missing = _list_missing_companions(view, backup)
    return f"it was interrupted before volume {', '.join(missing)} was stored" if missing else ""


def find_companions(view: View, backup: Backup) -> dict[str, Backup]:
    """Return the backups of the other volumes from the same capture, by volume name."""
    run_id = backup.snapshot.run_id
    return {
        other.repository.volume: other
        for other in list_backups(view, backup.repository.namespace)
        if run_id and other.snapshot.run_id == run_id and other.repository.volume != backup.repository.volume
    }


def _list_missing_companions(view: View, backup: Backup) -> list[str]:
    """Return the volumes that the previous completed backup included, but that an interrupted backup lacks.

    The volumes of a capture are uploaded one after another, so a failure can leave a database without its log.
    """
    repository, snapshot = backup
    earlier = (other for other in reversed(repository.snapshots) if other.captured_at_ms < snapshot.captured_at_ms)
    completed = next((other for other in earlier if not other.adopted), None)
    if not snapshot.adopted or completed is None or is_dump(snapshot.method):
        return []
    missing = find_companions(view, Backup(repository, completed)).keys() - find_companions(view, backup).keys()
    return [name for name in sorted(missing) if not _had_left_capture(view, name, backup)]


def _had_left_capture(view: View, name: str, backup: Backup) -> bool:
    policy = resolve_policy(view, backup.repository.namespace, name)
    return is_captured_alone(policy) and policy.updated_at_ms < backup.snapshot.captured_at_ms


def select_by_id(view: View, namespace: str, name: str, id_prefix: str) -> Backup:
    """Return the backup of a volume whose ID starts with `id_prefix`. Raises NotFound or Conflict."""
    backup = _get_by_id(view, namespace, name, id_prefix)
    if reason := explain_unusable(view, backup):
        hint = _format_list_hint(namespace, name)
        if backup.snapshot.damage:
            hint += ", or get the intact files with `cloudless backup download`"
        raise Conflict(f"cannot restore {backup.label} of volume {name}: {reason}", hint=hint)
    return backup


def select_readable(view: View, namespace: str, name: str, id_prefix: str, at_ms: int) -> tuple[Backup, list[str]]:
    """Select a backup to read files from, and return warnings. Unlike in a restore, an ID can select a damaged one."""
    if not id_prefix:
        return select_newest(view, namespace, name, at_ms)
    backup = _get_by_id(view, namespace, name, id_prefix)
    if backup.snapshot.damage:
        return backup, [f"{backup.label} is damaged, so some of its files cannot be read"]
    if reason := explain_unusable(view, backup):
        hint = _format_list_hint(namespace, name)
        raise Conflict(f"cannot read {backup.label} of volume {name}: {reason}", hint=hint)
    if is_unconfirmed(backup.snapshot):
        return backup, [f"{backup.label} {describe_doubt(backup.snapshot)}"]
    return backup, [f"{backup.label} failed its verification"] * backup.snapshot.check_failed


def _get_by_id(view: View, namespace: str, name: str, id_prefix: str) -> Backup:
    require_known_volume(view, namespace, name)
    matches = [backup for backup in list_backups(view, namespace, name) if backup.snapshot.id.startswith(id_prefix)]
    hint = _format_list_hint(namespace, name)
    if not matches:
        raise NotFound(f"volume {name} has no backup with the ID {id_prefix[:64]!r}", hint=hint)
    if len(matches) > 1:
        raise Conflict(f"the ID {id_prefix} matches {len(matches)} backups of volume {name}", hint=hint)
    return matches[0]


def select_newest(view: View, namespace: str, name: str, at_ms: int = 0) -> tuple[Backup, list[str]]:
    """Return the newest good backup, and warnings. Raises NotFound or Conflict.

    With `at_ms`, it is a backup of the data that the volume had at that time.
    """
    require_known_volume(view, namespace, name)
    backups, hint = list_backups(view, namespace, name), _format_list_hint(namespace, name)
    if not backups:
        raise NotFound(
            f"volume {name} has no backup in project {namespace}",
            hint="run `cloudless backup list` to see all backups",
        )
    if at_ms and at_ms < (oldest_ms := backups[0].snapshot.captured_at_ms):
        oldest = format_backup_time(oldest_ms)
        raise NotFound(f"volume {name} has no backup from that time; its oldest backup is from {oldest}", hint=hint)
    if not at_ms:
        return _select_usable(view, name, _select_history(view, namespace, name, backups), hint)
    lineage = find_lineage(view, namespace, name, at_ms)
    backups = [backup for backup in backups if backup.find_period(lineage)]
    if not backups:
        raise Conflict(
            f"the data that volume {name} had at that time has no backup, because it replaced other data at "
            f"{format_backup_time(lineage.replaced_at_ms)}",
            hint=f"select another time, or a backup of the replaced data with its time or ID; {hint}",
        )
    backup, warnings = _select_usable(view, name, backups, hint)
    if backup.find_period(lineage) is not lineage.periods[0]:
        warnings.append(describe_origin(name, lineage, backup.label))
    return backup, warnings


def find_lineage(view: View, namespace: str, name: str, at_ms: int) -> Lineage:
    stored = find_volume(view, namespace, name)
    return trace_lineage(stored.record if stored is not None else None, at_ms)


def describe_origin(name: str, lineage: Lineage, source: str) -> str:
    return (
        f"volume {name} got other data at {format_backup_time(lineage.replaced_at_ms)} and had no new backup by the "
        f"selected time, so an earlier state of that data is used: {source}"
    )


def _select_usable(view: View, name: str, backups: Sequence[Backup], hint: str) -> tuple[Backup, list[str]]:
    skipped: list[str] = []
    for backup in reversed(backups):
        reason = explain_skipped(view, backup)
        if not reason:
            return backup, skipped[:CHOICES_MAX]
        skipped.append(f"{backup.label} was skipped because {reason}")
    raise Conflict(f"volume {name} has no usable backup: {skipped[0]}", hint=f"{hint}, and select a backup (`--id ID`)")


def _select_history(view: View, namespace: str, name: str, backups: Sequence[Backup]) -> list[Backup]:
    """Return the backups of the data that a volume name refers to. Raises Conflict if that is ambiguous."""
    stored = find_volume(view, namespace, name)
    restore = stored.record.restore if stored is not None else None
    if stored is not None and restore is not None and restore.phase in (RestorePhase.COMPLETED, RestorePhase.UNDONE):
        # The user has already chosen this data, so it is not an empty replacement. After an undo, that is certain
        # only if the restored backup was taken from the current data.
        origin = find_repository(view, namespace, restore.source.repository_id)
        volume_ids = (stored.record.id, origin.volume_id if origin is not None else "")
        history = [backup for backup in backups if backup.repository.volume_id in volume_ids]
        if history and (restore.phase is RestorePhase.COMPLETED or volume_ids[0] == volume_ids[1]):
            return history
    if stored is not None and (stored.record.chosen_at_ms or stored.record.other_version is not None):
        backups = [backup for backup in backups if backup.repository.volume_id == stored.record.id] or backups
    newest = list({backup.repository.volume_id: backup for backup in backups}.values())
    if len(newest) == 1:
        return list(backups)
    choices = ", ".join(
        f"{backup.label} of {'the current' if find_source_volume(view, backup.repository) else 'replaced'} data"
        for backup in newest[-CHOICES_MAX:]
    )
    raise Conflict(
        f"volume {name} was deleted or replaced in the past, so its newest backup may not contain the data that you "
        f"want. The candidates are {choices}",
        hint=f"select a backup (`--id ID` or `--at TIME`); {_format_list_hint(namespace, name)}",
    )


def _format_list_hint(namespace: str, name: str) -> str:
    return f"run `cloudless backup list {qualified(namespace, name)}` to see the backups"
