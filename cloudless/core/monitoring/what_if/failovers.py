"""Apply the leader's failover decisions to a dry run.

The leader estimates a standby's lag more conservatively, so a predicted failover may not happen if the lag is close to
its limit. The leader's wait after a loss of the quorum is not predicted.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from cloudless.core.model import VolumeSwitch
from cloudless.core.monitoring.what_if.dry_run import DryRun
from cloudless.core.standbys.failover import find_automatic_obstacle, find_failover_obstacle, start_failover
from cloudless.core.standbys.groups import VolumeGroup, find_complete_standby, find_volume_group, list_protected_groups
from cloudless.core.standbys.lag_bound import bound_lag_s
from cloudless.core.standbys.switch_records import complete_switch
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.volume_fencing import NodeOutage, find_fence_wait


def apply_automatic_failovers(run: DryRun, lost_node_ids: Collection[str]) -> None:
    view = run.view
    for group in list_protected_groups(view):
        if group.node_id not in lost_node_ids or explain_no_failover(view, group):
            continue
        request = VolumeSwitch(order="what-if", ordered_at_ms=run.now_ms, automatic=True)
        view.apply([start_failover(view, group, request)])
        if (started := find_volume_group(view, group.namespace, group.names[0])) is not None:
            view.apply([complete_switch(view, started, run.now_ms)])


def explain_no_failover(view: View, group: VolumeGroup) -> str:
    """Return why the leader does not promote the standby of a group on an unreachable node, or "" if it does."""
    standby = find_complete_standby(view, group)
    if (obstacle := find_failover_obstacle(view, group)) or standby is None:
        return obstacle
    recorded_lag_s = bound_lag_s(standby, group.protection) if group.protection else 0.0
    lag_s = max(recorded_lag_s, measure_loss_s(view, group.node_id, standby.captured_at_ms))
    wait = find_fence_wait(view, group.records, NodeOutage(unreachable_s=math.inf), automatic=True)
    return find_automatic_obstacle(view, group, lag_s) or wait.message


def measure_loss_s(view: View, node_id: str, captured_at_ms: int) -> float:
    """Return the time from a snapshot or backup to the moment at which a node became unreachable."""
    status = view.nodes[node_id].status
    return max(0.0, (status.since_ms - captured_at_ms) / 1000) if status is not None else 0.0
