"""Order the replay of a write-ahead log within a failover, so that it includes every commit that was received.

An agent replays the log only while it creates a directory. The directory that is promoted is therefore created in the
phase STOPPING, once the old tasks can no longer commit. A clone from the phase PREPARING only shows that the standby is
usable before a working task is stopped. It is replaced, because the database may have committed since.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import SwitchPhase, VolumeRecord, VolumeSwitch
from cloudless.core.plan import Change
from cloudless.core.standbys.failover import PREPARATION_S
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.standbys.switch_records import build_directory_id, get_switch, write_group
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.deletions import schedule_deletion
from cloudless.core.volumes.volume_fencing import FenceWait, WaitState


def list_pending_replays(group: VolumeGroup) -> list[VolumeSwitch]:
    return [switch for switch in map(get_switch, group.records) if switch.wal_stream_id]


def is_replay_due(wait: FenceWait) -> bool:
    """The last seconds of a timed wait are a margin after the kill, so the replay may overlap with them."""
    if wait.state is WaitState.TIMED:
        return wait.remaining_s <= PREPARATION_S
    return wait.state in (WaitState.OVER, WaitState.NEEDS_CONFIRMATION)


def needs_replay(switch: VolumeSwitch) -> bool:
    """Return whether the clone of the current phase includes the log."""
    return bool(switch.wal_stream_id) and switch.phase is SwitchPhase.STOPPING


def stop_writers(view: View, group: VolumeGroup) -> Change:
    """Start the phase STOPPING of a failover, with a new directory for each volume that has a log to replay."""
    records = [_build_stopping_record(record) for record in group.records]
    change = write_group(group, records, f"the failover of {group.describe()} stops its containers")
    trial_clones = {switch.id: switch.node_id for switch in list_pending_replays(group)}
    return schedule_deletion(view, trial_clones, change)


def _build_stopping_record(record: VolumeRecord) -> VolumeRecord:
    switch = replace(get_switch(record), phase=SwitchPhase.STOPPING)
    if not switch.wal_stream_id:
        return replace(record, switch=switch)
    # A trial clone that is reported late must not be mistaken for a newer volume.
    created_at_ms = max(record.created_at_ms, switch.ordered_at_ms)
    renewed = replace(switch, id=build_directory_id(switch.id), ordered_at_ms=created_at_ms + 1)
    return replace(record, created_at_ms=created_at_ms, switch=renewed)
