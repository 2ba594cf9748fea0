"""Compute the status of standbys, which `volume list`, the problem list and the metrics all report."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.model import VolumeProtection, VolumeStandby
from cloudless.core.model.storage.standby import UNKNOWN_AGE_MS
from cloudless.core.standbys.failover import check_primary, find_failover_obstacle, is_automatic, is_fenced
from cloudless.core.standbys.groups import (
    VolumeGroup,
    find_complete_standby,
    find_directory,
    is_pooled,
    list_protected_groups,
)
from cloudless.core.standbys.standby_choice import check_disk, check_pool, is_rebooting
from cloudless.core.standbys.standby_records import is_failing_over
from cloudless.core.standbys.switch_records import get_switch
from cloudless.core.standbys.writer_stops import limit_lag_s
from cloudless.core.state.cluster_view import View
from cloudless.core.text.quantities import format_size
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.volume_fencing import fence_duration_s, is_fence_enforced, list_writers

REBOOT_LAG_S = 120.0
"""How much lag beyond the limit a planned reboot explains. This also applies while no leader can record an error."""


class StandbyState(Enum):
    """The state of a group's standby.

    PREPARING     the first copy or the fence is not in place yet, or the standby's node is in a planned reboot
    READY         the standby is complete and within the lag limit
    LAGGING       the standby is complete, but exceeds the lag limit
    BROKEN        the standby cannot be created, updated or used
    PRIMARY_DOWN  the current data is unavailable, and no failover has started
    FAILING_OVER  the standby is being promoted
    """

    PREPARING = "PREPARING"
    READY = "READY"
    LAGGING = "LAGGING"
    BROKEN = "BROKEN"
    PRIMARY_DOWN = "PRIMARY_DOWN"
    FAILING_OVER = "FAILING_OVER"


@dataclass(frozen=True, slots=True, kw_only=True)
class StandbyStatus:
    """The status of a group's standby. `lag_s` is None without a complete copy, and `message` explains the state."""

    group: VolumeGroup
    settings: VolumeProtection
    state: StandbyState
    node_id: str
    captured_at_ms: int
    lag_s: float | None
    message: str

    @property
    def subject(self) -> str:
        """The name that identifies the group in problems and events."""
        return f"{self.group.namespace}/{self.group.names[0]}"


def list_standby_statuses(view: View, now_ms: int) -> list[StandbyStatus]:
    return [_build_status(view, group, now_ms) for group in list_protected_groups(view)]


def _build_status(view: View, group: VolumeGroup, now_ms: int) -> StandbyStatus:
    settings, complete = group.protection, find_complete_standby(view, group)
    assert settings is not None, "cannot describe the standby: the group has none"
    standbys = [standby for record in group.records if (standby := find_standby(view, record))]
    lag_s = _compute_lag_s(view, group, complete, now_ms) if complete else None
    state, message = (
        _find_outage(view, group, standbys)
        or _find_error(view, standbys, (lag_s or 0.0) - settings.max_lag_s)
        or _find_progress(view, group, settings, lag_s)
    )
    return StandbyStatus(
        group=group,
        settings=settings,
        state=state,
        node_id=next((standby.node_id for standby in standbys if standby.node_id), ""),
        captured_at_ms=complete.captured_at_ms if complete else 0,
        lag_s=lag_s,
        message=message,
    )


def _compute_lag_s(view: View, group: VolumeGroup, standby: VolumeStandby, now_ms: int) -> float:
    """Return the time from the snapshot to the last possible write.

    The leader's measurement is a lower bound that does not depend on wall clocks.
    """
    measured_ms = standby.age_ms if standby.age_ms < UNKNOWN_AGE_MS else 0
    end_ms = _find_fence_end_ms(view, group)
    written_ms = end_ms if end_ms is not None and standby.captured_at_ms < end_ms < now_ms else now_ms
    return limit_lag_s(view, group, max(written_ms - standby.captured_at_ms, measured_ms) / 1000)


def _find_fence_end_ms(view: View, group: VolumeGroup) -> float | None:
    """Return the time by which the fence has stopped all writers on an unreachable primary."""
    node = view.nodes.get(group.node_id)
    if node is None or node.status is None or node.reachable or not is_fenced(view, group):
        return None
    fences = (task.desired.fence for task in list_writers(view, group.records))
    return node.status.since_ms + 1000 * max((fence_duration_s(fence) for fence in fences if fence), default=0.0)


def _find_outage(view: View, group: VolumeGroup, standbys: list[VolumeStandby]) -> tuple[StandbyState, str] | None:
    for record in filter(is_failing_over, group.records):
        return StandbyState.FAILING_OVER, get_switch(record).message
    if not (cause := check_primary(view, group)):
        return None
    directories = (find_directory(view, group.node_id, volume_id) for volume_id in group.ids)
    if not check_disk(view, group.node_id, group.agent_id) and all(d is not None and not d.pooled for d in directories):
        return StandbyState.BROKEN, cause  # The node has no working pool, but the data does not depend on it yet.
    wait = next((standby.failover_wait for standby in standbys if standby.failover_wait), "")
    detail = find_failover_obstacle(view, group) or (wait if is_automatic(group) else "failover is set to manual")
    return StandbyState.PRIMARY_DOWN, f"{cause}; {detail}" if detail else cause


def _find_error(view: View, standbys: list[VolumeStandby], excess_lag_s: float) -> tuple[StandbyState, str] | None:
    for standby in standbys:
        if not standby.error and is_rebooting(view, standby.node_id) and excess_lag_s < REBOOT_LAG_S:
            return StandbyState.PREPARING, f"waiting for the reboot of node {standby.node_id}"
        if error := standby.error or (standby.node_id and check_pool(view, standby.node_id, standby.agent_id)):
            return StandbyState.BROKEN, error
    return None


def _find_progress(
    view: View, group: VolumeGroup, settings: VolumeProtection, lag_s: float | None
) -> tuple[StandbyState, str]:
    if not all(is_pooled(view, record) for record in group.records):
        return StandbyState.PREPARING, f"moving the data into the pool of node {group.node_id}"
    if lag_s is None:
        standby = find_standby(view, group.records[0])
        progress = f" ({format_size(standby.copied_bytes)} so far)" if standby and standby.copied_bytes else ""
        return StandbyState.PREPARING, f"transferring the first copy{progress}"
    if lag_s > settings.max_lag_s:
        return StandbyState.LAGGING, f"the lag exceeds the limit of {settings.max_lag_s:g} s"
    if is_automatic(group) and not all(map(is_fence_enforced, list_writers(view, group.records))):
        return StandbyState.PREPARING, f"waiting for node {group.node_id} to acknowledge the fence"
    return StandbyState.READY, ""
