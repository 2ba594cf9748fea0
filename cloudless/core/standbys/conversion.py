"""Bring all volumes of a protected group under protection, and into the pool of their node."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import FailoverMode, SwitchKind, SwitchPhase, VolumeProtection, VolumeRecord, VolumeSwitch
from cloudless.core.orchestration.pressure_rules import describe_full_disk
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup, find_directory, list_group_tasks
from cloudless.core.standbys.switch_records import build_directory_id, start_switch, write_group
from cloudless.core.state.cluster_view import View, find_runtime_failure
from cloudless.core.volumes.names import IMAGE_VOLUME, parse_name
from cloudless.core.volumes.operations import VolumeRequest, find_blocking_operation
from cloudless.core.volumes.status import find_tasks_using

INITIALIZATION_MS = 60_000
"""How long the first task of a new image volume runs before a conversion may restart it."""


def plan_inherited_protection(group: VolumeGroup) -> Change | None:
    """Extend the group's protection, including its fence, to volumes that have joined the group."""
    protection = group.protection
    if protection is None:
        return None
    records = tuple(_inherit(record, protection) for record in group.records)
    return write_group(group, records, f"protect {group.describe()} together") if records != group.records else None


def find_unconverted(view: View, group: VolumeGroup, now_ms: int) -> VolumeGroup | None:
    """Return the volumes of a group that are due to be moved into the pool, or None if there are none."""
    if any(find_blocking_operation(record, VolumeRequest.CONVERT) for record in group.records):
        return None
    volumes = tuple(volume for volume in group.volumes if _needs_conversion(view, volume.record, now_ms))
    return VolumeGroup(volumes) if volumes else None


def start_conversion(view: View, group: VolumeGroup, now_ms: int) -> Change:
    order = build_directory_id(*group.ids, view.revision)
    request = VolumeSwitch(
        order=order, kind=SwitchKind.CONVERT, node_id=group.node_id, agent_id=group.agent_id, ordered_at_ms=now_ms
    )
    return start_switch(view, group, request)


def find_failed_switch(group: VolumeGroup, kind: SwitchKind) -> VolumeSwitch | None:
    switches = filter(None, (record.switch for record in group.records))
    return next((switch for switch in switches if switch.kind is kind and switch.phase is SwitchPhase.FAILED), None)


def find_restart_obstacle(view: View, group: VolumeGroup) -> str:
    """Return why the group's tasks would not start again if they were stopped on their available node, or ""."""
    node, tasks = view.nodes[group.node_id], [task for task in list_group_tasks(view, group) if task.wanted]
    if not tasks:
        return ""
    if not node.schedulable:
        reason = f"node {node.id} is cordoned"
    elif any(find_runtime_failure(view, task) for task in tasks):
        reason = f"the container runtime of node {node.id} has failed"
    else:
        reason = describe_full_disk(node)
    return reason and f"{reason}, so the volume's containers would not start again"


def _inherit(record: VolumeRecord, protection: VolumeProtection) -> VolumeRecord:
    if record.protection is None:
        return replace(record, protection=protection)
    if protection.failover is FailoverMode.AUTO and record.protection.failover is not FailoverMode.AUTO:
        return replace(record, protection=protection)
    return record


def _needs_conversion(view: View, record: VolumeRecord, now_ms: int) -> bool:
    directory = find_directory(view, record.node_id, record.id)
    if directory is None or directory.pooled:
        return False
    tasks, name = find_tasks_using(view, record.id, record.node_id), parse_name(record.name)
    if tasks and name and name.volume == IMAGE_VOLUME and 0 <= now_ms - record.created_at_ms < INITIALIZATION_MS:
        return False
    # An agent converts an unused directory by itself before it starts a task.
    return not tasks or not all(
        record.id in task.desired.protected_volume_ids and not (task.observed and task.observed.started_at_ms)
        for task in tasks
    )
