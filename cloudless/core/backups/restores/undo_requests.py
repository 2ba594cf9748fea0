"""Validate and record a request to undo a completed restore. `steps` carries out the request."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.backups.restores.destination import choose_destination, list_related_volumes
from cloudless.core.backups.restores.disk_space import UNMEASURED
from cloudless.core.backups.restores.major_versions import check_major
from cloudless.core.backups.restores.previous_data import get_previous_data
from cloudless.core.backups.restores.requests import require_restorable
from cloudless.core.backups.restores.steps import get_restore, update_restores
from cloudless.core.backups.restores.user_requests import RestoreDecision
from cloudless.core.model import RestorePhase
from cloudless.core.orchestration.pressure_rules import describe_full_disk
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.operations import VolumeRequest, require_allowed
from cloudless.core.volumes.status import find_tasks_using
from cloudless.core.volumes.volume_lookup import StoredVolume, find_volume
from cloudless.errors import Conflict, NotFound


def decide_undo(view: View, namespace: str, name: str, *, only: bool = False) -> RestoreDecision:
    """Plan the undo of a volume's last restore. A repeated request changes nothing. Raises NotFound or Conflict."""
    if (stored := find_volume(view, namespace, name)) is None:
        raise NotFound(f"volume {name} does not exist", hint="run `cloudless volume list` to see all volumes")
    restore = stored.record.restore
    if restore is not None and restore.phase in (RestorePhase.UNDOING, RestorePhase.UNDONE):
        return RestoreDecision(None, restore.order)
    require_allowed(stored.record, VolumeRequest.UNDO)
    hint = (
        f"run `cloudless volume get {qualified(namespace, name)}` to see the copies that you can switch to "
        "(`cloudless volume adopt`)"
    )
    if restore is None or restore.phase is not RestorePhase.COMPLETED:
        raise Conflict(f"volume {name} has no completed restore to undo", hint=hint)
    volumes = [stored] if only else _list_restored_together(view, namespace, restore.order)
    names = [volume.record.name for volume in volumes]
    require_restorable(view, namespace, names)
    try:
        _require_usable_copies(view, namespace, volumes)
    except Conflict as error:
        hint += ", or undo the restore of only this volume (`--only`)" * (len(volumes) > 1)
        raise Conflict(f"cannot undo the restore of volume {name}: {error.message}", hint=hint) from error
    warnings = list(_warn_about_related(view, namespace, names))
    for volume in volumes:
        warnings += check_major(view, volume.record, get_restore(volume).displaced_id)
    reason = f"undo the restore of volume {', '.join(names)}"
    change = update_restores(volumes, reason, phase=RestorePhase.UNDOING, message="")
    return RestoreDecision(change, restore.order, tuple(warnings))


def _list_restored_together(view: View, namespace: str, order: str) -> list[StoredVolume]:
    return [
        volume
        for volume in list_stored_volumes(view, namespace)
        if (restore := volume.record.restore) and (restore.order, restore.phase) == (order, RestorePhase.COMPLETED)
    ]


def _require_usable_copies(view: View, namespace: str, volumes: Sequence[StoredVolume]) -> None:
    records = [volume.record for volume in volumes]
    node = view.nodes[get_previous_data(view, records)[0].node_id]
    if any(record.node_id != node.id for record in records):
        sources = {volume.record.name: get_restore(volume).source for volume in volumes}
        choose_destination(view, namespace, sources, UNMEASURED, node.id)
    obstacle = describe_full_disk(node) if node.schedulable else f"node {node.id} is cordoned or being drained"
    if obstacle and any(find_tasks_using(view, record.id, record.node_id) for record in records):
        raise Conflict(f"{obstacle}, so the volume's containers would not start again")


def _warn_about_related(view: View, namespace: str, names: Sequence[str]) -> Iterator[str]:
    for record in list_related_volumes(view, namespace, names):
        if record.name not in names:
            yield f"the related volume {record.name} keeps its current data"
