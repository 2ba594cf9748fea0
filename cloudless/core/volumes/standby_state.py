"""Look up the standby and the active switch of a protected volume."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from cloudless.core.model import (
    FailoverMode,
    SwitchKind,
    SwitchPhase,
    VolumeProtection,
    VolumeRecord,
    VolumeStandby,
    VolumeSwitch,
)
from cloudless.core.state.cluster_view import View, find_record
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.volume_lookup import find_volume

SWITCH_ACTIVITIES = {
    SwitchKind.CONVERT: "is being moved into its node's pool",
    SwitchKind.FAILOVER: "is failing over to its standby",
    SwitchKind.REVERT: "is being reverted to a snapshot",
}


def find_standby(view: View, record: VolumeRecord) -> VolumeStandby | None:
    """Return the standby of a volume's current directory. The standby of an earlier directory is never returned."""
    standby = find_record(view, VolumeStandby, record.namespace, record.name)
    return standby if standby is not None and standby.source_id == record.id else None


def find_switch(record: VolumeRecord) -> VolumeSwitch | None:
    """Return a volume's conversion, failover or revert, or None if none is in progress."""
    switch = record.switch
    return switch if switch is not None and switch.phase in (SwitchPhase.PREPARING, SwitchPhase.STOPPING) else None


def describe_switch_stop(record: VolumeRecord) -> str:
    """Return why a switch prevents the volume's tasks from running, or "" if no switch does."""
    switch = record.switch
    if switch is None or switch.phase is not SwitchPhase.STOPPING:
        return ""
    return f"volume {record.name} {SWITCH_ACTIVITIES[switch.kind]}"


def suggest_failover(view: View, namespace: str, name: str) -> str:
    """Return the advice for a volume on a lost node, or "" if the volume has no standby on a reachable node."""
    stored = find_volume(view, namespace, name)
    standby = find_standby(view, stored.record) if stored is not None else None
    node = view.nodes.get(standby.node_id) if standby is not None and standby.snapshot_id else None
    if node is None or not node.reachable:
        return ""
    return f"run `cloudless volume failover {qualified(namespace, name)}` to use the standby on node {node.id}"


def describe_pending_failover(view: View, namespace: str, name: str) -> str:
    """Return the advice for a volume that will fail over without a user, or "" for any other volume."""
    stored = find_volume(view, namespace, name)
    standby = find_standby(view, stored.record) if stored is not None else None
    if standby is None or not standby.failover_pending:
        return ""
    return (
        f"Volume {qualified(namespace, name)} will fail over to node {standby.node_id} automatically, unless its node "
        "returns first."
    )


def mark_switch_failed(record: VolumeRecord, message: str) -> VolumeRecord:
    assert record.switch is not None, "cannot mark the switch as failed: the volume has no switch"
    return replace(record, switch=replace(record.switch, phase=SwitchPhase.FAILED, message=message))


def combine_protections(protections: Iterable[VolumeProtection | None]) -> VolumeProtection | None:
    """Return the settings for volumes that are used together. Automatic failover and the shortest times prevail."""
    present = [protection for protection in protections if protection is not None]
    if not present:
        return None
    automatic = [protection for protection in present if protection.failover is FailoverMode.AUTO]
    strictest = min(automatic or present, key=lambda protection: protection.max_lag_s)
    return replace(strictest, interval_s=min(protection.interval_s for protection in present))
