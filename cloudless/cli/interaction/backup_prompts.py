"""Confirm the restore or deletion of backups, and explain the result of a restore."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.cli.interaction.volume_prompts import confirm
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import describe_cluster
from cloudless.cli.output.formats import show_done, show_list
from cloudless.cli.output.object_views import VOLUMES
from cloudless.client.operations.volume_backups.backup_rows import list_backup_rows
from cloudless.client.operations.volumes.volume_lookup import get_volume
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.backup_labels import describe_backup
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import NotFound
from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsResponse
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.volume_restore_pb2 import RestoreVolumeBackupResponse


def confirm_restore(plan: RestoreVolumeBackupResponse) -> None:
    """Show the planned restore. Raises Abort unless the user confirms it, or the restore changes nothing."""
    for warning in plan.warnings:
        warn(warning)
    if plan.unchanged:
        return
    lines = [f"Cluster:   {describe_cluster()}", f"Namespace: {plan.volumes[0].namespace}"]
    lines += [f"  {volume.name}: {_describe_source(volume)}" for volume in plan.volumes]
    if task_ids := sorted({task_id for volume in plan.volumes for task_id in volume.task_ids}):
        lines.append(f"These tasks will be replaced: {', '.join(task_ids)}.")
    if any(volume.state in ("IN_USE", "FREE") for volume in plan.volumes):
        lines.append("The current data is kept as a copy until you delete it.")
    subject = "this volume" if len(plan.volumes) == 1 else f"these {len(plan.volumes)} volumes"
    confirm("\n".join([*lines, f"Restore {subject}?"]))


def show_restore(client: Client, options: Options, volumes: Sequence[PersistentVolume], *, is_repeated: bool) -> None:
    """Print the state of a restore, and where the previous data of each volume is."""
    if options.output in ("json", "yaml", "name"):
        return show_list(options, VOLUMES, volumes)
    for volume in volumes:
        name = qualified(volume.namespace, volume.name)
        completed = "was already restored" if is_repeated else "was restored"
        verb = "is being restored" if volume.state == "RESTORING" else completed
        show_done(options, "volume", name, f"{verb} from {_describe_source(volume)}")
        for copy in get_volume(client, volume.namespace, volume.name).copies if volume.restore.displaced_id else ():
            if copy.id == volume.restore.displaced_id:
                report(f"note: the previous data of {name} remains on node {copy.node_id}")
                report(f"  to use it again, stop the tasks and run `cloudless volume adopt {name} --id {copy.id}`")
                report(f"  to delete it, run `cloudless volume delete {name} --id {copy.id}`")
    if volumes[0].state == "RESTORING":
        report("repeat the command with --wait to follow the progress, or run `cloudless volume list`")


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
    return f"{backup} on node {node_id}" if node_id else backup
