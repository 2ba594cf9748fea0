"""Decide which databases are streamed, from which task, and to which node."""

from __future__ import annotations

from cloudless.core.backups.volumes import catalog, placement
from cloudless.core.backups.volumes.base_backups import list_streams
from cloudless.core.backups.volumes.methods import is_captured_alone
from cloudless.core.identity.privileges import get_namespace_settings
from cloudless.core.model import BackupRepository, ExecutorKind, TaskState, VolumeRecord
from cloudless.core.model.storage.wal_archive import WalStream
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.database_server_identity import starts_database_server
from cloudless.core.volumes.mounts import list_mounts
from cloudless.core.volumes.restore_state import is_data_available
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.status import find_tasks_using

NEEDS_BASE = "a log can be replayed only onto a consistent backup of the files"
WINDOW_RANGE_S = (3_600, 35 * 86_400)
RECEIVER_OUTAGE_MAX_MS = 120_000
"""After this time, the database's own node replaces a standby's node that is offline."""


def get_window_s(view: View, namespace: str, name: str) -> float:
    """Return how long a volume's log is kept, or 0 if it is not streamed."""
    settings = get_namespace_settings(view, namespace)
    return settings.wal_window_s if name in settings.wal_volumes else 0.0


def is_streamed(view: View, repository: BackupRepository, now_ms: int) -> bool:
    """Return whether a repository should have an open stream."""
    volume = catalog.find_source_volume(view, repository)
    if volume is None or not get_window_s(view, volume.namespace, volume.name):
        return False
    active = placement.map_active_policies(placement.list_assignments(view, now_ms, volume.namespace, volume.name))
    return catalog.repository_key(repository) in active and not find_obstacle(view, volume, repository.target)


def needs_cleanup(view: View, repository: BackupRepository) -> bool:
    """Return whether a database still has the role and the settings, although streaming was turned off."""
    if repository.wal is None or not repository.wal.is_configured or not catalog.find_source_volume(view, repository):
        return False
    return not get_window_s(view, repository.namespace, repository.volume)


def needs_leader(view: View, repository: BackupRepository) -> bool:
    """Return whether a repository's log may need any work. A paused cluster must not write to the target."""
    if catalog.is_paused(view):
        return False
    if list_streams(repository) or needs_cleanup(view, repository) or (repository.wal and repository.wal.upload_count):
        return True
    is_selected = get_window_s(view, repository.namespace, repository.volume)
    return bool(is_selected and catalog.find_source_volume(view, repository))


def find_obstacle(view: View, volume: VolumeRecord, target_name: str) -> str:
    """Return why the cluster's settings prevent streaming, or "". The agent checks the server's settings."""
    if is_captured_alone(catalog.resolve_policy(view, volume.namespace, volume.name)):
        command = f"cloudless backup enable {qualified(volume.namespace, volume.name)} --method snapshot"
        return f"{NEEDS_BASE}; run `{command}`"
    if not catalog.can_prune(view, target_name):
        return f"target {target_name} has no pruning credentials, which are needed to merge the uploads"
    task = find_server_task(view, volume)
    if task is not None and task.desired.spec.executor is not ExecutorKind.DOCKER:
        return "the server does not run in a container"
    return ""


def find_server_task(view: View, volume: VolumeRecord) -> Task | None:
    """Return the running task that is most likely to be the volume's database server."""
    selected = catalog.resolve_policy(view, volume.namespace, volume.name).workload

    def rank(task: Task) -> tuple[bool, bool, bool]:
        spec = task.desired.spec
        is_server = starts_database_server(spec.image, (*spec.command, *spec.args))
        return task.desired.workload == selected, is_server, not spec.command

    tasks = find_tasks_using(view, volume.id, volume.node_id) if is_data_available(view, volume) else ()
    return max((task for task in tasks if _is_running_writer(task, volume)), key=rank, default=None)


def _is_running_writer(task: Task, volume: VolumeRecord) -> bool:
    mounts = list_mounts(task.desired.spec, volume.name)
    is_reader = bool(mounts) and all(mount.read_only for mount in mounts)
    return task.state is TaskState.RUNNING and not task.desired.run and not is_reader


def select_receiver(view: View, volume: VolumeRecord, now_ms: int) -> str:
    """Return the node that should receive the log, or "" while the standby's node is being chosen."""
    if volume.protection is None:
        return volume.node_id
    standby = find_standby(view, volume)
    if standby is None or not (standby.node_id or standby.error):
        return ""
    node = view.nodes.get(standby.node_id)
    if node is None or node.status is None:
        return volume.node_id
    return node.id if node.reachable or now_ms - node.status.since_ms < RECEIVER_OUTAGE_MAX_MS else volume.node_id


def explain_end(view: View, repository: BackupRepository, stream: WalStream, now_ms: int) -> str:
    """Return why an open stream must end, or "". It outlasts the loss of its source, because a failover needs it."""
    volume = catalog.find_source_volume(view, repository)
    if volume is None or volume.id != stream.volume_id:
        return "the volume was moved, replaced or deleted"
    if not is_streamed(view, repository, now_ms):
        return "the backup settings have changed"
    if find_server_task(view, volume) and select_receiver(view, volume, now_ms) not in ("", stream.node_id):
        return "the receiver has moved to another node"
    return ""
