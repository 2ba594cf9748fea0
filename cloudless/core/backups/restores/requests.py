"""Validate and record a request to restore volumes, or to cancel a restore. `steps` carries out the request."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.backups.restores.destination import list_related_volumes
from cloudless.core.backups.restores.steps import abort_restore, find_active_restores
from cloudless.core.model import NodeInfo, RestoreSource, VolumeRecord, VolumeRestore
from cloudless.core.model.storage.data_upgrade import DataUpgrade
from cloudless.core.orchestration.volumes.colocation import find_dependent_workloads
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.volumes.network_drive_volumes import find_drive_volume
from cloudless.core.volumes.operations import OperationKind, VolumeRequest, find_blocking_operation, require_allowed
from cloudless.core.volumes.restore_state import (
    describe_source,
    find_restore,
    has_unfinished_restore,
    is_data_available,
    is_undoing,
)
from cloudless.core.volumes.volume_lookup import (
    StoredVolume,
    find_volume,
    monotonic_timestamp_ms,
    write_records,
)
from cloudless.errors import Conflict, NotFound


def plan_restore(
    view: View,
    namespace: str,
    sources: Mapping[str, RestoreSource],
    order_id: str,
    now_ms: int,
    node: NodeInfo | None = None,
    upgrade: DataUpgrade | None = None,
) -> Change:
    """Return the change that requests a restore. `sources` maps the names of the volumes to their backups.

    The volumes are restored on one node and switch together, so `order_id` must be unique to this call. Without `node`,
    the leader chooses a node as soon as one is suitable. Raises Conflict.
    """
    require_restorable(view, namespace, list(sources))
    volumes = []
    for name, source in sources.items():
        stored = find_volume(view, namespace, name) or StoredVolume(VolumeRecord(namespace=namespace, name=name), 0)
        seed = f"{namespace}\0{name}\0{stored.mod_revision}\0{order_id}\0{now_ms}".encode()
        restore = VolumeRestore(
            order=order_id,
            id=hashlib.blake2b(seed, digest_size=10).hexdigest(),
            source=source,
            upgrade=upgrade,
            node_id=node.id if node is not None else "",
            agent_id=node.agent_id if node is not None else "",
            # The new directory must be newer than all other data of the volume, regardless of clock skew.
            ordered_at_ms=max(now_ms, monotonic_timestamp_ms(view, namespace, name, stored, 0) + 1),
        )
        volumes.append(replace(stored, record=replace(stored.record, restore=restore)))
    backups = ", ".join(f"volume {name} from {describe_source(source)}" for name, source in sources.items())
    change = write_records(volumes, f"restore {backups}")
    # Touching the repositories makes a concurrent decision to remove these backups fail.
    repositories = ((s.namespace or namespace, s.repository_id) for s in sources.values() if s.repository_id)
    guards = [record_unchanged(view, keys.backup_repository(*ref)) for ref in repositories]
    touches = tuple(guard.key for guard in guards if guard.mod_revision)
    return replace(change, touches=touches, preconditions=(*change.preconditions, *guards))


def cancel_restore(view: View, namespace: str, name: str) -> Change | None:
    """Return the change that cancels a restore or dismisses a failed one, or None if there is no such restore.

    A volume without available data keeps the failed request, so that its tasks do not start with an empty volume.
    Raises NotFound.
    """
    stored = find_volume(view, namespace, name)
    if stored is None:
        raise NotFound(f"volume {name} does not exist", hint="run `cloudless volume list` to see all volumes")
    if (restore := find_restore(stored.record)) is not None:
        volumes = find_active_restores(view)[namespace, restore.order]
        if is_undoing(stored.record):
            return abort_restore(view, volumes, "the undo was canceled")
        change = abort_restore(view, volumes, "the restore was canceled")
    elif has_unfinished_restore(stored.record):
        change = write_records([stored], f"dismiss the failed restore of volume {name}")
    else:
        return None
    puts, deletes = [], []
    for put in change.puts:
        record = put.record
        if isinstance(record, VolumeRecord) and is_data_available(view, record):
            puts.append(put._replace(record=replace(record, restore=None)))
        elif isinstance(record, VolumeRecord) and _is_unused_placeholder(view, record):
            deletes.append(put.key)
        else:
            puts.append(put)
    return replace(change, puts=tuple(puts), deletes=tuple(deletes))


def _is_unused_placeholder(view: View, record: VolumeRecord) -> bool:
    """Return whether a record was created only for its restore, and no workload needs the volume."""
    return not record.id and not find_dependent_workloads(view, record.namespace, [record.name])


def require_restorable(view: View, namespace: str, names: list[str]) -> None:
    for name in names:
        if (stored := find_volume(view, namespace, name)) is not None:
            require_allowed(stored.record, VolumeRequest.RESTORE)
        if keys.volume(namespace, name) in view.quarantined or find_drive_volume(view, namespace, name) is not None:
            raise Conflict(
                f"cannot restore volume {name}: the volume is on a network drive, or its record cannot be read",
                hint="restore the backup as a new volume (`--as NAME`)",
            )
    for record in list_related_volumes(view, namespace, names):
        operation = find_blocking_operation(record, VolumeRequest.RESTORE)
        # The volumes of a lost node are restored one after another.
        if operation is not None and operation.kind is not OperationKind.RESTORE:
            message = f"cannot restore volume {names[0]} while volume {record.name} {operation.activity}"
            raise Conflict(message, hint=operation.hint)
