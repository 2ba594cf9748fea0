"""Decide whether a standby may be promoted, and record the request. `switch_steps` carries out the request."""

from __future__ import annotations

from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import FailoverMode, SwitchKind, VolumeRecord, VolumeStandby, VolumeSwitch
from cloudless.core.model.storage.standby import UNKNOWN_AGE_MS
from cloudless.core.plan import Change, merge_changes
from cloudless.core.standbys.groups import (
    VolumeGroup,
    find_complete_standby,
    find_directory,
    find_newest_standby,
    find_volume_group,
    list_volume_records,
)
from cloudless.core.standbys.lag_bound import bound_lag_s
from cloudless.core.standbys.pool_failures import is_serving
from cloudless.core.standbys.standby_choice import check_pool, check_workloads
from cloudless.core.standbys.standby_records import is_failing_over
from cloudless.core.standbys.switch_records import get_switch, start_switch, update_switch
from cloudless.core.standbys.writer_stops import limit_lag_s
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.operations import VolumeRequest, find_blocking_operation
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.status import find_tasks_using
from cloudless.core.volumes.task_binding import describe_newer_copy
from cloudless.core.volumes.volume_fencing import NodeOutage, find_fence_wait
from cloudless.core.volumes.volume_lookup import find_volume, list_stale_nodes
from cloudless.errors import Conflict, NotFound

STANDBY_DELAY_MAX_S = 20.0
PREPARATION_S = 3.0
"""How long before the end of the fence the standby is cloned. A snapshot that arrives after that is not promoted."""


@dataclass(frozen=True, slots=True)
class FailoverPlan:
    """A validated request for a failover. `change` is None if the same failover is already in progress.

    `needs_confirmation` means that no fence stops the old tasks. The change may then be committed only if the user has
    confirmed that the primary's host is off.
    """

    change: Change | None
    group: VolumeGroup
    standby: VolumeStandby
    needs_confirmation: bool


def plan_failover(
    view: View, namespace: str, name: str, order_id: str, now_ms: int, *, confirmed: bool = False
) -> FailoverPlan:
    """Plan a user's request to promote the standby of a volume's group. Raises NotFound or Conflict."""
    group = _get_failed_group(view, namespace, name)
    standby = find_complete_standby(view, group)
    if (obstacle := find_failover_obstacle(view, group)) or standby is None:
        raise Conflict(f"volume {name} cannot fail over: {obstacle}")
    needs_confirmation = not is_fenced(view, group)
    confirmed = confirmed and needs_confirmation  # A fence is more reliable than a confirmation.
    change = None
    if not all(map(is_failing_over, group.records)):
        change = start_failover(view, group, VolumeSwitch(order=order_id, ordered_at_ms=now_ms, confirmed=confirmed))
    elif (active := get_switch(group.records[0])).automatic or (confirmed and not active.confirmed):
        change = update_switch(group, automatic=False, confirmed=confirmed)
    return FailoverPlan(change, group, standby, needs_confirmation)


def start_failover(view: View, group: VolumeGroup, request: VolumeSwitch) -> Change:
    """Store a request to promote the recorded snapshot, unless a newer snapshot is recorded in the meantime."""
    standby = find_complete_standby(view, group)
    assert standby is not None, "cannot start the failover: the standby is incomplete"
    switch = replace(
        request,
        kind=SwitchKind.FAILOVER,
        node_id=standby.node_id,
        agent_id=standby.agent_id,
        snapshot_id=standby.snapshot_id,
        captured_at_ms=standby.captured_at_ms,
    )
    guards = tuple(record_unchanged(view, keys.volume_standby(group.namespace, name)) for name in group.names)
    return merge_changes(start_switch(view, group, switch), Change(preconditions=guards))


def is_fenced(view: View, group: VolumeGroup) -> bool:
    """Return whether the leader can determine without a user that the group's tasks have stopped."""
    return not find_fence_wait(view, group.records, NodeOutage(), automatic=False).needs_confirmation


def should_delay_standby(view: View, group: VolumeGroup, now_ms: int) -> bool:
    """Return whether a new standby must wait, because its copy and downloads would slow the start after a failover."""
    if not _has_just_failed_over(group.records[0], now_ms) or find_newest_standby(view, group) is not None:
        return False
    records = (record for record in list_volume_records(view) if _has_just_failed_over(record, now_ms))
    return not all(any(map(is_serving, find_tasks_using(view, record.id, record.node_id))) for record in records)


def _has_just_failed_over(record: VolumeRecord, now_ms: int) -> bool:
    return any(abs(now_ms - failover.completed_at_ms) < STANDBY_DELAY_MAX_S * 1000 for failover in record.failovers)


def is_automatic(group: VolumeGroup) -> bool:
    protection = group.protection
    return protection is not None and protection.failover is FailoverMode.AUTO


def check_primary(view: View, group: VolumeGroup) -> str:
    """Return why the group's current data is unavailable, or "" if it is available."""
    if reason := check_pool(view, group.node_id, group.agent_id):
        return reason
    for record in group.records:
        standby = find_standby(view, record)
        if standby is not None and standby.snapshot_id and find_directory(view, record.node_id, record.id) is None:
            return f"node {record.node_id} no longer has the directory of volume {record.name}"
    return ""


def find_failover_obstacle(view: View, group: VolumeGroup) -> str:
    """Return why not even a user could promote the standby if the primary were lost, or "" if a user could."""
    standby = find_complete_standby(view, group)
    if standby is None:
        return _describe_incomplete_standby(view, group)
    if reason := check_pool(view, standby.node_id, standby.agent_id):
        return f"the standby is unavailable, because {reason}"
    if unreported := [node_id for node_id in list_stale_nodes(view) if node_id != group.node_id]:
        return (
            f"node {unreported[0]} has not reported its volumes since the cluster restore or recovery, and may have "
            "newer data. If the node is permanently lost, run `cloudless node remove`"
        )
    for record in group.records:
        if operation := find_blocking_operation(record, VolumeRequest.FAIL_OVER):
            return f"volume {record.name} {operation.activity}"
        if newer := describe_newer_copy(view, record):
            return newer
    return ""


def find_suspension(view: View, group: VolumeGroup, lag_s: float) -> str:
    """Return why a group with automatic failover would not fail over if its primary failed now, or ""."""
    protection, standby = group.protection, find_complete_standby(view, group)
    if protection is None or not is_automatic(group):
        return ""
    bound_s = bound_lag_s(standby, protection) if standby is not None else 0.0
    wait = find_fence_wait(view, group.records, NodeOutage(), automatic=True)
    return find_automatic_obstacle(view, group, max(lag_s, bound_s)) or (
        wait.message if wait.needs_confirmation else ""
    )


def find_automatic_obstacle(view: View, group: VolumeGroup, lag_s: float) -> str:
    """Return why the leader would not promote the standby, or "". `lag_s` is the lag at the primary's last contact."""
    protection, standby = group.protection, find_complete_standby(view, group)
    if protection is None or protection.failover is not FailoverMode.AUTO:
        return "automatic failover is not enabled"
    if (obstacle := find_failover_obstacle(view, group)) or standby is None:
        return obstacle
    lag_s = limit_lag_s(view, group, lag_s)
    if lag_s * 1000 >= UNKNOWN_AGE_MS:
        return "the standby's lag at the primary's last contact is unknown"
    if lag_s > protection.max_lag_s:
        return f"the standby was more than {protection.max_lag_s:g} s behind at the primary's last contact"
    # Free resources are not required, because tasks may finish or be preempted.
    return check_workloads(view, group, standby.node_id, needs_room=False)


def _get_failed_group(view: View, namespace: str, name: str) -> VolumeGroup:
    if find_volume(view, namespace, name) is None:
        raise NotFound(f"volume {name} does not exist", hint="run `cloudless volume list` to see all volumes")
    group, full_name = find_volume_group(view, namespace, name), qualified(namespace, name)
    if group is None or group.protection is None:
        raise Conflict(
            f"volume {name} cannot fail over, because it {'has no data' if group is None else 'has no standby'}",
            hint=f"to create a standby, run `cloudless volume protect {full_name}`"
            if group is not None and not check_primary(view, group)
            else f"if its disk is permanently lost and it has backups, run `cloudless backup restore {full_name}`",
        )
    if not check_primary(view, group):
        standby = find_complete_standby(view, group)
        raise Conflict(
            f"volume {name} does not need a failover, because its node {group.node_id} is online",
            hint=f"run `cloudless volume move {full_name} --to {standby.node_id if standby else 'NODE'}`, which loses "
            "no data. If the node has only just failed, try again in a few seconds",
        )
    return group


def _describe_incomplete_standby(view: View, group: VolumeGroup) -> str:
    snapshot_ids = {
        record.name: standby.snapshot_id if (standby := find_standby(view, record)) else "" for record in group.records
    }
    if not any(snapshot_ids.values()):
        return "the volume has no complete standby"
    name = min(snapshot_ids, key=lambda name: snapshot_ids[name])
    return (
        f"volume {name} must fail over at the same time, but is not part of the latest snapshot. To continue without "
        f"its data, run `cloudless volume release {qualified(group.namespace, name)}`"
    )
