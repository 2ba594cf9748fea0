"""Turn a retired standby into an ordinary copy of its volume, which a user can adopt or delete.

This happens if a volume is released, restored, deleted or unprotected while its primary is unavailable, or if the
primary fails before its new standby is complete (`fallbacks`).
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import EventRecord, HeldVolume, RetiredStandby, Severity, VolumeStandby
from cloudless.core.plan import Change, PutRecord
from cloudless.core.standbys.standby_records import list_standbys, write_standbys
from cloudless.core.standbys.switch_records import build_directory_id
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.volume_lookup import find_volume


def build_kept_directory(view: View, standby: VolumeStandby, former: RetiredStandby, captured_at_ms: int) -> HeldVolume:
    """Return the directory of the copy. It is never newer than the volume, because that would block the tasks."""
    stored = find_volume(view, standby.namespace, standby.name)
    return HeldVolume(
        id=build_directory_id(former.source_id, former.agent_id, former.snapshot_id),
        namespace=standby.namespace,
        name=standby.name,
        created_at_ms=min(captured_at_ms, stored.record.created_at_ms) if stored is not None else captured_at_ms,
        database=stored.record.database if stored is not None else "",
        pooled=True,
    )


def plan_kept_copy(view: View, former: RetiredStandby, copy: HeldVolume, now_ms: int) -> list[Change]:
    """Record that a retired standby has become a copy, so that its snapshots can be deleted."""
    full_name = qualified(copy.namespace, copy.name)
    event = EventRecord(
        id=f"{now_ms:013d}-{copy.id}",
        at_ms=now_ms,
        kind="VolumeStandbyKept",
        subject=f"volume/{copy.namespace}/{copy.name}",
        message=(
            f"the former standby on node {former.node_id} is kept as a copy, because the original data is unavailable; "
            f"to use the copy, run `cloudless volume adopt {full_name} --id {copy.id}`"
        ),
        severity=Severity.WARNING,
    )
    changes = plan_retired_update(view, former, replace(former, keep=False, snapshot_id=""))
    return [replace(change, puts=(*change.puts, PutRecord(keys.event(event.id), event))) for change in changes]


def plan_retired_update(view: View, former: RetiredStandby, updated: RetiredStandby | None) -> list[Change]:
    """Replace the entry of a retired standby, or remove the entry if `updated` is None."""
    changes = []
    for standby in list_standbys(view):
        if former in standby.retired:
            retired = tuple(filter(None, (updated if entry == former else entry for entry in standby.retired)))
            reason = f"clean up the former standby of volume {standby.name} on node {former.node_id}"
            changes.append(write_standbys(view, [replace(standby, retired=retired)], reason))
    return changes
