"""Plan the conversion of a PostgreSQL volume to a new major version. The request is stored as a restore.

::

    DOWNLOADING: rehearsal ─► the client confirms ─► SWITCHING: tasks stop ─► conversion ─► the client's apply switches

Both runs read a copy, so the old directory never changes. Only the transaction that deploys the new image switches the
volume (`core.compose.releases.data_switches`). If the client stops renewing the request, the old version restarts.
"""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from cloudless.core.backups.restores import steps
from cloudless.core.backups.restores.requests import plan_restore
from cloudless.core.backups.volumes.node_outages import is_briefly_offline
from cloudless.core.backups.volumes.requests import explain_missing_volume
from cloudless.core.model import RestorePhase, RestoreSource, VolumeRecord
from cloudless.core.model.storage.data_upgrade import DataUpgrade
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.restore_state import find_restore, is_data_available
from cloudless.core.volumes.status import find_tasks_using
from cloudless.core.volumes.volume_lookup import StoredVolume, find_volume
from cloudless.errors import Conflict

LEASE_MS = 30_000
CONFIRMATION_LEASE_MS = 600_000
"""The client renews nothing during its prompt. The database keeps running meanwhile."""


class UpgradeStep(NamedTuple):
    change: Change | None = None
    needs_agent: bool = False


def get_upgrade(volume: StoredVolume) -> DataUpgrade:
    upgrade = steps.get_restore(volume).upgrade
    assert upgrade is not None, "expected an upgrade in the volume's record"
    return upgrade


def list_upgrading(view: View) -> list[StoredVolume]:
    return [first for first, *_ in steps.find_active_restores(view).values() if steps.get_restore(first).upgrade]


def start_upgrade(
    view: View, namespace: str, name: str, upgrade: DataUpgrade, order: str, now_ms: int
) -> tuple[Change | None, str]:
    """Return the change and the request's order. The same upgrade continues if it is active. Raises Conflict."""
    if (stored := find_volume(view, namespace, name)) is None:
        raise explain_missing_volume(namespace, name)
    active = find_restore(stored.record)
    if active is not None and active.upgrade is not None and active.upgrade.new == upgrade.new:
        return None, active.order
    if obstacle := _check_node(view, stored.record):
        raise Conflict(f"cannot upgrade volume {name}: {obstacle}")
    source = RestoreSource(repository_id="", snapshot_id="", volume=name)
    upgrade = replace(upgrade, expires_at_ms=now_ms + LEASE_MS)
    change = plan_restore(
        view, namespace, {name: source}, order, now_ms, view.nodes[stored.record.node_id].info, upgrade
    )
    return replace(change, reason=f"upgrade volume {name} to PostgreSQL {upgrade.new.label}"), order


def explain_unchecked(warning: str) -> Conflict:
    """Return the error for a check that could not determine whether a database needs a conversion."""
    return Conflict(
        f"nothing was upgraded or deployed: {warning}",
        hint="check the nodes and the image, and try again; if the versions match, omit --upgrade-data",
    )


def get_upgrading(view: View, namespace: str, name: str, order: str) -> StoredVolume:
    """Return the volume of an active upgrade. Raises Conflict."""
    stored = find_volume(view, namespace, name)
    restore = stored.record.restore if stored is not None else None
    if stored is None or restore is None or restore.order != order or restore.upgrade is None:
        raise Conflict(f"the upgrade of volume {name} has ended", hint="run `cloudless ps` to see which version runs")
    if restore.phase is RestorePhase.FAILED:
        raise Conflict(
            f"volume {name} was not upgraded and is unchanged: {restore.message}",
            hint="resolve the cause, and run `cloudless up --upgrade-data` again",
        )
    return stored


def renew_upgrade(volume: StoredVolume, now_ms: int, *, convert: bool) -> Change | None:
    """Extend the request. With `convert`, stop the tasks if the rehearsal has succeeded."""
    upgrade, phase = get_upgrade(volume), steps.get_restore(volume).phase
    renewed = replace(upgrade, expires_at_ms=now_ms + LEASE_MS)
    if phase is RestorePhase.DOWNLOADING and upgrade.rehearsal_s:
        if convert:
            reason = f"stop the containers of volume {volume.record.name} for its upgrade"
            return steps.update_restores([volume], reason, upgrade=renewed, phase=RestorePhase.SWITCHING)
        renewed = replace(upgrade, expires_at_ms=now_ms + CONFIRMATION_LEASE_MS)
    if renewed.expires_at_ms - upgrade.expires_at_ms < LEASE_MS // 6:
        return None
    return steps.update_restores([volume], f"renew the upgrade of volume {volume.record.name}", upgrade=renewed)


def record_rehearsal(volume: StoredVolume, duration_s: float) -> Change:
    rehearsed = replace(get_upgrade(volume), rehearsal_s=max(duration_s, 1.0))
    return steps.update_restores([volume], f"volume {volume.record.name} can be upgraded", upgrade=rehearsed)


def plan_upgrade_step(view: View, volume: StoredVolume, now_ms: int) -> UpgradeStep:
    upgrade, record = get_upgrade(volume), volume.record
    if now_ms <= upgrade.expires_at_ms and is_briefly_offline(view, record.node_id, now_ms):
        return UpgradeStep()
    if error := "the command was interrupted" if now_ms > upgrade.expires_at_ms else _check_node(view, record):
        return UpgradeStep(steps.abort_restore(view, [volume], error))
    if steps.get_restore(volume).phase is RestorePhase.DOWNLOADING:
        return UpgradeStep(needs_agent=not upgrade.rehearsal_s)
    if upgrade.is_converted or find_tasks_using(view, record.id, record.node_id):
        return UpgradeStep()
    if not steps.is_downloaded(view, volume):
        return UpgradeStep(needs_agent=True)
    converted = replace(upgrade, is_converted=True)
    return UpgradeStep(steps.update_restores([volume], f"volume {record.name} was converted", upgrade=converted))


def _check_node(view: View, record: VolumeRecord) -> str:
    if not is_data_available(view, record):
        return f"node {record.node_id} is offline"
    return "" if view.nodes[record.node_id].schedulable else f"node {record.node_id} is cordoned or being drained"
