"""Name each measured item, and select the command that frees it.

A remedy is a command that works in the node's current state, or a note in parentheses. Its caution says which data
the command deletes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cloudless.core.artifacts.image_cleanup import list_prune_commands
from cloudless.core.backups.recovery.state_backups import list_retained_versions
from cloudless.core.backups.volumes import catalog, placement
from cloudless.core.model import BackupRepository, HeldVolume, WorkloadRecord
from cloudless.core.monitoring.disk_usage.measurements import Measurement, Usage, merge_measurements
from cloudless.core.orchestration.disk_reclaim import estimate_required_bytes
from cloudless.core.orchestration.pressure_rules import describe_full_disk, find_disk_diagnosis
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.volumes.database_server_identity import starts_database_server
from cloudless.core.volumes.mounting_workloads import list_mounting_workloads
from cloudless.core.volumes.names import is_claim
from cloudless.core.volumes.status import find_tasks_using
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict

COPY, DELETED_VOLUME, TEMPORARY = "copy", "deleted-volume", "temporary"
_ONLY_COPY = "this may be the only copy of its data"


class Remedy(NamedTuple):
    text: str = ""
    caution: str = ""


_REMEDIES: dict[str, Remedy] = {
    Usage.SNAPSHOTS: Remedy("cloudless volume unprotect VOLUME", "ends its failover and deletes its snapshots"),
    Usage.RESTORE_POINTS: Remedy("(old restore points are deleted automatically)"),
    Usage.POOL_SPACE: Remedy("(the pool reuses this space, but never shrinks)"),
    Usage.STORED_BACKUPS: Remedy("cloudless backup delete VOLUME --id ID", "deletes those backups"),
    Usage.WAL: Remedy("(deleted after its upload; see `cloudless backup status`)"),
    Usage.LOGS: Remedy("(logs rotate; lower `logging.options.max-size` to keep less)"),
    Usage.DOCKER_VOLUMES: Remedy("(see `docker system df -v` on the node)"),
    Usage.DOCKER_IMAGES: Remedy("(unused images of cloudless expire; see `docker system df` for others)"),
    Usage.OTHER: Remedy("(the system, a coordinator or other programs; see `du -xh -d2 /`)"),
}


class UsageItem(NamedTuple):
    """`usage.proto` describes the fields."""

    location: str
    kind: str
    name: str
    size_bytes: int
    remedy: str
    caution: str = ""


def list_node_items(view: View, node: Node, measurements: Iterable[Measurement], now_ms: int) -> list[UsageItem]:
    merged = merge_measurements(measurements)
    return _sort_items(describe_item(view, node, measured, now_ms) for measured in merged if measured.size_bytes)


def describe_item(view: View, node: Node, measured: Measurement, now_ms: int) -> UsageItem:
    kind, name, remedy = measured.kind, measured.subject, _REMEDIES.get(measured.kind, Remedy())
    if kind == Usage.VOLUME:
        kind, name, remedy = _describe_directory(view, node, measured.subject)
    elif kind == Usage.PUSHED:
        remedy = _advise_on_images(view, now_ms)
    elif kind == Usage.CONTAINER:
        remedy = _advise_on_container(node, measured)
    return UsageItem(node.id, kind, name, measured.size_bytes, *remedy)


def list_target_items(view: View, now_ms: int) -> list[UsageItem]:
    """The sizes are estimates from the cluster's records, before compression."""
    return _sort_items([*_list_repository_items(view, now_ms), *_list_artifact_items(view, now_ms)])


def _advise_on_images(view: View, now_ms: int, namespace: str = "") -> Remedy:
    try:
        command, deleted = next(list_prune_commands(view, namespace, now_ms))
    except Conflict as error:
        return Remedy(f"({error.message})")
    if not deleted:
        return Remedy("(no image can be pruned at the moment)")
    if "--keep-releases" in command:
        return Remedy(command, "deletes the images of older releases")
    return Remedy(command, "may delete the only copy of unused images")


def _advise_on_container(node: Node, measured: Measurement) -> Remedy:
    diagnosis = find_disk_diagnosis(node)
    if diagnosis is not None and 0 < measured.size_bytes < estimate_required_bytes(diagnosis, measured.subject):
        return Remedy("(too little to let a new container start; free other space first)")
    return Remedy(f"cloudless workload restart {measured.subject}", "deletes these files")


def _describe_directory(view: View, node: Node, directory_id: str) -> tuple[str, str, Remedy]:
    held = node.info.volumes if node.info else ()
    deleted = [entry.volume for entry in node.info.trash] if node.info else []
    volume = next((volume for volume in (*held, *deleted) if volume.id == directory_id), None)
    if volume is None:
        return TEMPORARY, directory_id, Remedy("(a running transfer or backup frees it)")
    name, stored = f"{volume.namespace}/{volume.name}", find_volume(view, volume.namespace, volume.name)
    if stored is not None and (stored.record.id, stored.record.node_id) == (directory_id, node.id):
        users = list_mounting_workloads(view, volume.namespace, volume.name)
        if not users and not find_tasks_using(view, directory_id, node.id):
            return Usage.VOLUME, name, Remedy(f"cloudless volume delete {name}", f"unused, but {_ONLY_COPY}")
        has_database = bool(volume.database or stored.record.database) or any(map(_runs_database, users))
        return Usage.VOLUME, name, _advise_on_volume(view, node, volume, has_database=has_database)
    command = f"cloudless volume delete {name} --node {node.id} --id {directory_id} --purge"
    remedy = Remedy(command, f"permanent; {_ONLY_COPY}")
    return DELETED_VOLUME if volume in deleted else COPY, name, remedy


def _runs_database(record: WorkloadRecord) -> bool:
    return starts_database_server(record.spec.image, (*record.spec.command, *record.spec.args))


def _advise_on_volume(view: View, node: Node, volume: HeldVolume, *, has_database: bool) -> Remedy:
    if any(other.schedulable and not other.conditions for other in view.nodes.values() if other.id != node.id):
        return Remedy(f"cloudless volume move {volume.namespace}/{volume.name} --to NODE")
    if has_database:
        return Remedy("(enlarge the disk; a database uses this volume, so do not delete its files)")
    advice = "enlarge the disk, or delete unneeded files with `cloudless exec` while the container runs"
    if not describe_full_disk(node):
        return Remedy(f"({advice})")
    # An exec can fail, because Docker writes a file to /tmp for each one.
    directory = f"volumes/{volume.id}/data" if is_claim(volume.name) else f"volumes/{volume.id}"
    return Remedy(f"({advice}; if that fails, use SSH and {directory} in the agent's data directory)")


def _list_repository_items(view: View, now_ms: int) -> Iterator[UsageItem]:
    active = placement.map_active_policies(placement.list_assignments(view, now_ms))
    for repository in catalog.list_repositories(view):
        if not repository.snapshots or catalog.is_lost(view, repository):
            continue
        name = f"{repository.namespace}/{repository.volume}"
        if catalog.repository_key(repository) in active:
            kind, remedy = (
                "backups",
                Remedy(f"cloudless backup enable {name} --keep-monthly N", "deletes older backups"),
            )
        else:
            kind, remedy = (
                "old-backups",
                Remedy(f"cloudless backup delete {name} --id {repository.id}", "may be the only copy"),
            )
        if not catalog.can_prune(view, repository.target):
            remedy = Remedy("(the target is append-only; prune it with restic)")
        yield UsageItem(f"target:{repository.target}", kind, name, _estimate_size_bytes(repository), *remedy)


def _estimate_size_bytes(repository: BackupRepository) -> int:
    oldest, *later = repository.snapshots
    largest_bytes = max(snapshot.size_bytes for snapshot in repository.snapshots)
    return max(largest_bytes, oldest.size_bytes + sum(snapshot.added_bytes for snapshot in later))


def _list_artifact_items(view: View, now_ms: int) -> Iterator[UsageItem]:
    for namespace, versions in list_retained_versions(view).items():
        size_bytes = sum(retained.version.size_bytes for retained in versions)
        remedy = _advise_on_images(view, now_ms, namespace)
        for target in catalog.list_targets(view):
            yield UsageItem(f"target:{target.name}", Usage.PUSHED, namespace, size_bytes, *remedy)


def _sort_items(items: Iterable[UsageItem]) -> list[UsageItem]:
    return sorted(items, key=lambda item: (item.location, -item.size_bytes))
