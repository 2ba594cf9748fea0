"""Name each measured item, and select the command that frees it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cloudless.core.backups.recovery.state_backups import list_retained_versions
from cloudless.core.backups.volumes import catalog, placement
from cloudless.core.model import BackupRepository
from cloudless.core.monitoring.disk_usage.measurements import Measurement, Usage, merge_measurements
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.volumes.volume_lookup import find_volume

_REMEDIES: dict[str, str] = {
    Usage.SNAPSHOTS: "cloudless volume unprotect VOLUME",
    Usage.POOL_SPACE: "(the pool reuses this space, but never shrinks)",
    Usage.PUSHED: "cloudless image prune -n PROJECT",
    Usage.STORED_BACKUPS: "cloudless backup delete VOLUME --id ID",
    Usage.WAL: "(deleted after its upload; see `cloudless backup status`)",
    Usage.LOGS: "(logs rotate; lower `logging.options.max-size` to keep less)",
    Usage.DOCKER_VOLUMES: "(see `docker system df -v` on the node)",
    Usage.DOCKER_IMAGES: "(unused images of cloudless expire; see `docker system df` for others)",
    Usage.OTHER: "(the system, a coordinator or other programs; see `du -xh -d2 /`)",
}


class UsageItem(NamedTuple):
    """`usage.proto` describes the fields."""

    location: str
    kind: str
    name: str
    size_bytes: int
    remedy: str


def list_node_items(view: View, node: Node, measurements: Iterable[Measurement]) -> list[UsageItem]:
    items = []
    for measured in merge_measurements(measurements):
        kind, name, remedy = measured.kind, measured.subject, _REMEDIES.get(measured.kind, "")
        if kind == Usage.VOLUME:
            kind, name, remedy = _describe_directory(view, node, measured.subject)
        elif kind == Usage.CONTAINER:
            remedy = f"cloudless workload restart {name}"
        if measured.size_bytes:
            items.append(UsageItem(node.id, kind, name, measured.size_bytes, remedy))
    return _sort_items(items)


def list_target_items(view: View, now_ms: int) -> list[UsageItem]:
    """The sizes are estimates from the cluster's records, before compression."""
    return _sort_items([*_list_repository_items(view, now_ms), *_list_artifact_items(view)])


def _describe_directory(view: View, node: Node, directory_id: str) -> tuple[str, str, str]:
    held = node.info.volumes if node.info else ()
    deleted = [entry.volume for entry in node.info.trash] if node.info else []
    volume = next((volume for volume in (*held, *deleted) if volume.id == directory_id), None)
    if volume is None:
        return "temporary", directory_id, "(a running transfer or backup frees it)"
    name, stored = f"{volume.namespace}/{volume.name}", find_volume(view, volume.namespace, volume.name)
    if stored is not None and (stored.record.id, stored.record.node_id) == (directory_id, node.id):
        return Usage.VOLUME, name, f"cloudless volume move {name} --to NODE"
    remedy = f"cloudless volume delete {name} --node {node.id} --id {directory_id} --purge"
    return "deleted-volume" if volume in deleted else "copy", name, remedy


def _list_repository_items(view: View, now_ms: int) -> Iterator[UsageItem]:
    active = placement.map_active_policies(placement.list_assignments(view, now_ms))
    for repository in catalog.list_repositories(view):
        if not repository.snapshots or catalog.is_lost(view, repository):
            continue
        name = f"{repository.namespace}/{repository.volume}"
        if catalog.repository_key(repository) in active:
            kind, remedy = "backups", f"cloudless backup enable {name} --keep-monthly N"
        else:
            kind, remedy = "old-backups", f"cloudless backup delete {name} --id {repository.id}"
        if not catalog.can_prune(view, repository.target):
            remedy = "(the target is append-only; prune it with restic)"
        yield UsageItem(f"target:{repository.target}", kind, name, _estimate_size_bytes(repository), remedy)


def _estimate_size_bytes(repository: BackupRepository) -> int:
    oldest, *later = repository.snapshots
    largest_bytes = max(snapshot.size_bytes for snapshot in repository.snapshots)
    return max(largest_bytes, oldest.size_bytes + sum(snapshot.added_bytes for snapshot in later))


def _list_artifact_items(view: View) -> Iterator[UsageItem]:
    for namespace, versions in list_retained_versions(view).items():
        size_bytes = sum(retained.version.size_bytes for retained in versions)
        remedy = f"cloudless image prune -n {namespace}"
        for target in catalog.list_targets(view):
            yield UsageItem(f"target:{target.name}", Usage.PUSHED, namespace, size_bytes, remedy)


def _sort_items(items: Iterable[UsageItem]) -> list[UsageItem]:
    return sorted(items, key=lambda item: (item.location, -item.size_bytes))
