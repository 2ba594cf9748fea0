"""Plan the next step of a conversion, failover or revert. Any leader can continue a switch from the stored state.

::

    conversion  copy into the pool ─► tasks stop ─► final copy ─► the node reports the directory as pooled
    revert      clone the snapshot ─► tasks stop ─► one change switches the volumes
    failover    clone the snapshot ─► the fence expires, or a user has confirmed ─► one change switches the volumes

If only the pool has failed, the agent stops the tasks instead of the fence. A failover is aborted if the primary
returns before the last change, because the primary has the newer data. `failover_replays` adds the replay of a
write-ahead log.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.backups.volumes.pool_requirements import needs_pool
from cloudless.core.backups.volumes.replay_result import ReplayResult
from cloudless.core.model import SwitchKind, SwitchPhase
from cloudless.core.plan import Change, merge_changes
from cloudless.core.standbys.conversion import find_restart_obstacle
from cloudless.core.standbys.failover import check_primary, find_automatic_obstacle, find_failover_obstacle
from cloudless.core.standbys.failover_replays import is_replay_due, list_pending_replays, stop_writers
from cloudless.core.standbys.groups import VolumeGroup, is_pooled, list_group_tasks
from cloudless.core.standbys.pool_failures import find_pool_wait
from cloudless.core.standbys.standby_choice import check_disk, check_pool
from cloudless.core.standbys.switch_records import (
    abort_switch,
    complete_switch,
    get_switch,
    is_cloned,
    record_replays,
    update_switch,
)
from cloudless.core.standbys.undo_snapshots import check_snapshot_disk
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.downloads import find_volume_download_wait, has_download_failed
from cloudless.core.volumes.volume_fencing import FenceWait, NodeOutage, WaitState, find_fence_wait


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchFacts:
    """What the leader has measured. `prepared` means that the agent has finished its work for the current phase."""

    now_ms: int
    outage: NodeOutage
    lag_s: float = 0.0
    prepared: bool = False
    replays: Mapping[str, ReplayResult] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class SwitchStep:
    """The change to commit, if any, and whether the agent must convert or clone the directories."""

    change: Change | None = None
    needs_agent: bool = False


def plan_switch_step(view: View, group: VolumeGroup, facts: SwitchFacts) -> SwitchStep:
    switch = get_switch(group.records[0])
    if switch.kind is SwitchKind.REVERT:
        return _plan_revert(view, group, facts)
    if error := check_pool(view, switch.node_id, switch.agent_id) or _check_request(view, group, facts):
        return SwitchStep(abort_switch(view, group, error))
    if switch.kind is SwitchKind.CONVERT:
        return _plan_conversion(view, group, facts)
    return _plan_failover(view, group, facts)


def _plan_revert(view: View, group: VolumeGroup, facts: SwitchFacts) -> SwitchStep:
    """A rollback with data performs all steps after the clone, and decides how long to wait for a node."""
    switch = get_switch(group.records[0])
    outage = check_snapshot_disk(view, group, switch.snapshot_id)
    if switch.with_release and (is_cloned(view, group) or check_disk(view, group.node_id, group.agent_id)):
        return SwitchStep()
    if outage:
        return SwitchStep(abort_switch(view, group, outage))
    if not is_cloned(view, group):
        return SwitchStep(needs_agent=True)
    if switch.phase is SwitchPhase.PREPARING:
        return SwitchStep(_stop_tasks(view, group))
    return SwitchStep(None if list_group_tasks(view, group) else complete_switch(view, group, facts.now_ms))


def _check_request(view: View, group: VolumeGroup, facts: SwitchFacts) -> str:
    switch = get_switch(group.records[0])
    if group.protection is None and switch.phase is SwitchPhase.PREPARING:
        is_for_backups = switch.kind is SwitchKind.CONVERT and any(needs_pool(view, record) for record in group.records)
        return "" if is_for_backups else "the volume no longer has a standby"
    if switch.kind is not SwitchKind.FAILOVER:
        return ""
    if not check_primary(view, group):
        return f"node {group.node_id} has returned with the current data"
    return (
        find_automatic_obstacle(view, group, facts.lag_s) if switch.automatic else find_failover_obstacle(view, group)
    )


def _plan_conversion(view: View, group: VolumeGroup, facts: SwitchFacts) -> SwitchStep:
    if all(is_pooled(view, record) for record in group.records):
        return SwitchStep(update_switch(group, phase=SwitchPhase.COMPLETED, message=""))
    tasks = list_group_tasks(view, group)
    if get_switch(group.records[0]).phase is SwitchPhase.STOPPING:
        return SwitchStep(needs_agent=not tasks)
    if not facts.prepared:
        return SwitchStep(needs_agent=True)
    if runs := [task.id for task in tasks if task.desired.run]:  # An interrupted run is not repeated.
        return SwitchStep(_set_message(group, f"waiting for container {runs[0]} to finish"))
    wait = find_volume_download_wait(view, group.records, group.node_id)
    if has_download_failed(wait):
        return SwitchStep(abort_switch(view, group, str(wait)))
    return SwitchStep(_set_message(group, str(wait)) if wait else _stop_tasks(view, group))


def _plan_failover(view: View, group: VolumeGroup, facts: SwitchFacts) -> SwitchStep:
    switch = get_switch(group.records[0])
    is_online = not check_disk(view, group.node_id, group.agent_id)
    needs_fence = switch.automatic and not is_online
    wait = find_fence_wait(view, group.records, facts.outage, automatic=needs_fence)
    if wait.state is WaitState.DECLINED or (wait.needs_confirmation and (needs_fence or not switch.confirmed)):
        return SwitchStep(abort_switch(view, group, wait.message))
    if is_online and switch.phase is SwitchPhase.PREPARING:
        return _plan_writer_exit(view, group, facts)
    if is_online and wait.writers:
        return SwitchStep(_set_message(group, wait.message))
    if list_pending_replays(group):
        return _plan_replay(view, group, facts, wait)
    if not is_cloned(view, group):
        return SwitchStep(needs_agent=True)
    if wait.state not in (WaitState.OVER, WaitState.NEEDS_CONFIRMATION):
        return SwitchStep(_set_message(group, wait.message))
    completion = complete_switch(view, group, facts.now_ms)
    return SwitchStep(merge_changes(completion, Change(preconditions=wait.preconditions)))


def _plan_writer_exit(view: View, group: VolumeGroup, facts: SwitchFacts) -> SwitchStep:
    """Stop the tasks on an online node, once a clone has shown that the standby is usable."""
    if not is_cloned(view, group):
        return SwitchStep(needs_agent=True)
    if get_switch(group.records[0]).automatic:
        pool_wait = find_pool_wait(view, group, facts.outage, facts.now_ms)
        if pool_wait.state is not WaitState.OVER:
            return SwitchStep(abort_switch(view, group, pool_wait.message))
    return SwitchStep(stop_writers(view, group))


def _plan_replay(view: View, group: VolumeGroup, facts: SwitchFacts, wait: FenceWait) -> SwitchStep:
    if not is_replay_due(wait):
        return SwitchStep(_set_message(group, wait.message))
    if get_switch(group.records[0]).phase is SwitchPhase.PREPARING:
        return SwitchStep(stop_writers(view, group))
    if all(switch.id in facts.replays for switch in list_pending_replays(group)):
        return SwitchStep(record_replays(group, facts.replays))
    return SwitchStep(needs_agent=True)


def _stop_tasks(view: View, group: VolumeGroup) -> Change:
    if obstacle := find_restart_obstacle(view, group):
        return abort_switch(view, group, obstacle)
    return update_switch(group, phase=SwitchPhase.STOPPING, message="")


def _set_message(group: VolumeGroup, message: str) -> Change | None:
    return update_switch(group, message=message) if get_switch(group.records[0]).message != message else None
