"""Decide whether a failover replays a volume's log onto its standby."""

from __future__ import annotations

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.placement import find_capture_group
from cloudless.core.backups.wal.streams import find_open_stream, get_archive
from cloudless.core.model import VolumeRecord
from cloudless.core.model.storage.wal_archive import WalStream
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.image_volume_paths import is_mounted
from cloudless.core.volumes.names import IMAGE_VOLUME, parse_name
from cloudless.core.volumes.standby_state import find_standby


def find_failover_stream(view: View, volume: VolumeRecord, node_id: str) -> WalStream | None:
    """Return the stream that a failover to `node_id` replays."""
    for repository in catalog.list_repositories(view, volume.namespace, volume.name):
        stream = find_open_stream(repository)
        if stream is not None and (stream.volume_id, stream.node_id) == (volume.id, node_id):
            return None if _list_companions(view, volume) else stream
    return None


def expects_replay(view: View, volume: VolumeRecord) -> bool:
    """Return whether the standby's node is receiving a log that a failover would replay."""
    standby = find_standby(view, volume)
    stream = find_failover_stream(view, volume, standby.node_id) if standby is not None else None
    archives = map(get_archive, catalog.list_repositories(view, volume.namespace, volume.name))
    return any(stream in archive.streams and not archive.receive_error for archive in archives)


def describe_replay(view: View, volume: VolumeRecord) -> str:
    if names := _list_companions(view, volume):
        return f"a failover does not replay the log of {volume.name}, because it must match volume {', '.join(names)}"
    return (
        f"a failover replays the log of {volume.name}, so the database can be newer than other volumes, such as uploads"
    )


def _list_companions(view: View, volume: VolumeRecord) -> list[str]:
    """Return the other volumes of the database's task, except for image volumes that are empty or not mounted."""
    node = view.nodes.get(volume.node_id)
    held = node.info.volumes if node is not None and node.info is not None else ()
    with_data = {
        other.name for other in held if other.namespace == volume.namespace and (other.has_data or other.database)
    }
    others = sorted(find_capture_group(view, volume) - {volume.name})
    return [
        name
        for name in others
        if (parsed := parse_name(name)) is None
        or parsed.volume != IMAGE_VOLUME
        or (name in with_data and _may_mount_image_volume(view, volume.namespace, parsed.workload))
    ]


def _may_mount_image_volume(view: View, namespace: str, workload: str) -> bool:
    """The volume may be left over from an earlier release, in which a `VOLUME` path had no mount."""
    tasks = (view.tasks[id] for id in view.tasks_of(namespace, workload))
    for task in sorted(tasks, key=lambda task: task.desired_create_revision, reverse=True):
        if task.observed is not None and (paths := task.observed.declared_paths):
            return not all(is_mounted(task.desired.spec, path) for path in paths)
    return True
