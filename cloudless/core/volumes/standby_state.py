"""Look up the standby and the active switch of a protected volume."""

from __future__ import annotations

from cloudless.core.keys import Kind
from cloudless.core.model import SwitchPhase, VolumeRecord, VolumeStandby, VolumeSwitch
from cloudless.core.state.cluster_view import View


def find_standby(view: View, record: VolumeRecord) -> VolumeStandby | None:
    """Return the standby of a volume's current directory. The standby of an earlier directory is never returned."""
    stored = view.entries_of(Kind.VOLUME_STANDBY).get((record.namespace, record.name))
    if stored is None or not isinstance(stored.record, VolumeStandby) or stored.record.source_id != record.id:
        return None
    return stored.record


def find_switch(record: VolumeRecord) -> VolumeSwitch | None:
    """Return a volume's conversion, failover or revert, or None if none is in progress."""
    switch = record.switch
    return switch if switch is not None and switch.phase in (SwitchPhase.PREPARING, SwitchPhase.STOPPING) else None
