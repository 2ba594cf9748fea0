"""Confirm the restore or deletion of backups, and explain the result of a restore."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.cli.interaction.volume_prompts import confirm
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import describe_cluster
from cloudless.cli.output.formats import show_done, show_list, show_result
from cloudless.cli.output.object_views import VOLUMES
from cloudless.cli.output.serialization import to_plain
from cloudless.client.operations.backups.volumes.backup_rows import list_backup_rows
from cloudless.client.operations.volumes.volume_lookup import get_volume
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.backup_labels import describe_backup, format_backup_time, format_replay_time
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import NotFound
from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsResponse
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.volume_restore_pb2 import RestoreVolumeBackupResponse

_WAIT_ADVICE = "repeat the command without --no-wait to follow the progress, or run `cloudless volume list`"


def confirm_restore(plan: RestoreVolumeBackupResponse) -> None:
    """Show the planned restore. Raises Abort unless the user confirms it, or the restore changes nothing."""
    for warning in plan.warnings:
        warn(warning)
    if plan.unchanged:
        return
    subject = "this volume" if len(plan.volumes) == 1 else f"these {len(plan.volumes)} volumes"
    confirm("\n".join([*_describe_restore(plan.volumes), f"Restore {subject}?"]))


def _describe_restore(volumes: Sequence[PersistentVolume]) -> list[str]:
    lines = [f"Cluster:   {describe_cluster()}", f"Project:   {volumes[0].namespace}"]
    lines += [f"  {describe_volume_name(volume.name)}: {_describe_source(volume)}" for volume in volumes]
    lines += _describe_tasks(volumes)
    if any(volume.state in ("IN_USE", "FREE") for volume in volumes):
        lines.append("The current data is kept as a copy until you delete it.")
    return lines


def show_dry_run(options: Options, plan: RestoreVolumeBackupResponse, *, undo: bool) -> None:
    for warning in plan.warnings:
        warn(warning)
    if options.output == "name":
        return show_list(options, VOLUMES, plan.volumes)
    action, describe = ("undo", _describe_undo) if undo else ("restore", _describe_restore)
    if plan.unchanged:
        state = "in progress" if plan.volumes[0].state == "RESTORING" else "complete"
        lines = [f"Nothing would change, because this {action} is already {state}."]
    else:
        lines = [*describe(plan.volumes), f"Nothing was changed. To start this {action}, omit --dry-run."]
    document = {"dryRun": True, "unchanged": plan.unchanged, "warnings": list(plan.warnings)}
    show_result(options, lines, {**document, "volumes": [to_plain(volume) for volume in plan.volumes]})


def show_restore(client: Client, options: Options, volumes: Sequence[PersistentVolume], *, is_repeated: bool) -> None:
    """Print the state of a restore, and where the previous data of each volume is."""
    if options.output in ("json", "yaml", "name"):
        return show_list(options, VOLUMES, volumes)
    for volume in volumes:
        name = qualified(volume.namespace, volume.name)
        completed = "was already restored" if is_repeated else "was restored"
        verb = "is being restored" if volume.state == "RESTORING" else completed
        show_done(options, "volume", name, f"{verb} from {_describe_source(volume)}")
    has_copies = [_report_copy(client, volume, "previous") for volume in volumes]
    if is_active := volumes[0].state == "RESTORING":
        report(_WAIT_ADVICE)
    if all(volume.id for volume in volumes) if is_active else all(has_copies):
        command = f"cloudless backup restore {qualified(volumes[0].namespace, volumes[0].name)} --undo"
        report(f"to undo the {'completed ' * is_active}restore, run `{command}`")


def confirm_undo(volumes: Sequence[PersistentVolume]) -> None:
    """Show the volumes whose restore would be undone. Raises Abort unless the user confirms."""
    confirm("\n".join([*_describe_undo(volumes), "Return to the data from before the restore?"]))


def _describe_undo(volumes: Sequence[PersistentVolume]) -> list[str]:
    lines = [f"Cluster:   {describe_cluster()}", f"Project:   {volumes[0].namespace}"]
    for volume in volumes:
        lines.append(
            f"  {describe_volume_name(volume.name)}: restored at {format_backup_time(volume.restore.ordered_at_ms)}"
        )
    lines += _describe_tasks(volumes)
    lines.append("The current data, with all writes since the restore, is kept as a copy until you delete it.")
    return lines


def show_undo(client: Client, options: Options, volumes: Sequence[PersistentVolume], *, is_repeated: bool) -> None:
    if options.output in ("json", "yaml", "name"):
        return show_list(options, VOLUMES, volumes)
    for volume in volumes:
        is_active = volume.state == "RESTORING"
        verb = "is returning to" if is_active else "already uses" if is_repeated else "now uses"
        show_done(
            options, "volume", qualified(volume.namespace, volume.name), f"{verb} its data from before the restore"
        )
        if not is_active:
            _report_copy(client, volume, "restored")
    if volumes[0].state == "RESTORING":
        report(_WAIT_ADVICE)


def _report_copy(client: Client, volume: PersistentVolume, adjective: str) -> bool:
    """Print where the displaced data of a volume is, and return whether it exists."""
    name = qualified(volume.namespace, volume.name)
    for copy in get_volume(client, volume.namespace, volume.name).copies if volume.restore.displaced_id else ():
        if copy.id == volume.restore.displaced_id:
            report(f"note: the {adjective} data of {name} remains on node {copy.node_id}")
            report(f"  to delete it, run `cloudless volume delete {name} --id {copy.id}`")
            return True
    return False


def _describe_tasks(volumes: Sequence[PersistentVolume]) -> list[str]:
    task_ids = sorted({task_id for volume in volumes for task_id in volume.task_ids})
    return [f"These containers will be replaced: {', '.join(task_ids)}."] if task_ids else []


def confirm_deletion(response: ListVolumeBackupsResponse, name: str, id_prefix: str, target: str) -> None:
    """Show the backups that the ID and the target select. Raises NotFound, or Abort unless the user confirms."""
    snapshots = [
        row.snapshot
        for row in list_backup_rows(response)
        if target in ("", row.repository.target)
        and (row.snapshot.id.startswith(id_prefix) or row.repository.id.startswith(id_prefix))
    ]
    if not snapshots and not any(info.repository.id.startswith(id_prefix) for info in response.repositories):
        raise NotFound(f"volume {name} has no matching backup", hint=f"run `cloudless backup list {name}`")
    lines = [f"Cluster: {describe_cluster()}", f"Volume:  {name}"]
    lines += [f"  {describe_backup(backup.id, backup.captured_at_ms, backup.size_bytes)}" for backup in snapshots]
    confirm("\n".join([*lines, f"Permanently delete {len(snapshots)} backup{'s' * (len(snapshots) != 1)}?"]))


def _describe_source(volume: PersistentVolume) -> str:
    source, node_id = volume.restore.source, volume.restore.node_id
    backup = describe_backup(source.snapshot_id, source.captured_at_ms, source.size_bytes)
    if source.wal_stream_id:
        at_ms = source.captured_at_ms
        end = format_replay_time(at_ms, source.excluded_us) if source.excluded_us else format_backup_time(at_ms)
        backup = f"backup {source.snapshot_id[:8]} and its log up to {end}"
    return f"{backup} on node {node_id}" if node_id else backup
