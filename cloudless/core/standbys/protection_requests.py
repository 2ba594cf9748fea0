"""Plan the requests that protect a group of volumes, remove the protection, or acknowledge failovers."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from cloudless.core import keys
from cloudless.core.model import (
    FailoverMode,
    SwitchKind,
    SwitchPhase,
    VolumeFence,
    VolumeProtection,
    VolumeRecord,
    WorkloadMode,
)
from cloudless.core.model.storage.protection_limits import RANGES_S, check_max_lag, fit_max_lag_s
from cloudless.core.plan import Change, PutRecord
from cloudless.core.standbys.declared_protection import require_consistent_with_manifests, require_pool
from cloudless.core.standbys.groups import VolumeGroup, find_volume_group, is_pooled, list_group_tasks
from cloudless.core.standbys.standby_choice import check_disk, choose_standby
from cloudless.core.standbys.switch_records import write_group
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.drive_fencing import DRIFT
from cloudless.core.volumes.inherited_protection import list_volume_users, map_protected_namespaces
from cloudless.core.volumes.network_drive_volumes import list_drive_volumes
from cloudless.core.volumes.operations import VolumeRequest, require_allowed
from cloudless.core.volumes.protection_declarations import apply_declarations
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.volume_fencing import fence_duration_s
from cloudless.core.volumes.volume_lookup import StoredVolume, find_volume
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound

DETECTION_S = 6.0
"""The time until a dead node is marked as unreachable with the default settings. An election overlaps with it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProtectionPlan:
    """A validated request to protect the volumes `names`. `change` is None if they already have the settings."""

    change: Change | None
    names: tuple[str, ...]
    settings: VolumeProtection
    standby_node_id: str
    restarted_task_ids: tuple[str, ...]


def plan_protection(view: View, namespace: str, name: str, overrides: Mapping[str, Any]) -> ProtectionPlan:
    """Plan to protect a volume's group. `overrides` contains the attributes of `VolumeProtection` that the user set."""
    group = _get_group(view, namespace, name)
    existing = apply_declarations(view, namespace, group.names, group.protection)
    if overrides.get("failover") is FailoverMode.MANUAL:  # The settings of a manifest with manual failover now apply.
        existing = apply_declarations(view, namespace, group.names, None) or existing
    settings = _build_settings(existing or VolumeProtection(), overrides)
    require_consistent_with_manifests(view, group, settings)
    if group.protection is None:
        _require_protectable(view, group, name)
        standby_node_id = choose_standby(view, group).id
    else:  # The settings can be changed during an outage, for example to prevent an automatic failover.
        standby_node_id = standby.node_id if (standby := find_standby(view, group.records[0])) else ""
    records = tuple(replace(_clear_failed_conversion(record), protection=settings) for record in group.records)
    reason = f"protect {group.describe()} with {settings.failover.value} failover"
    unpooled = VolumeGroup(tuple(volume for volume in group.volumes if not is_pooled(view, volume.record)))
    change = write_group(group, records, reason)
    if "failover" in overrides:
        change = _with_exclusion(view, group, change, is_excluded=settings.failover is FailoverMode.MANUAL)
    return ProtectionPlan(
        change=change if records != group.records else None,
        names=group.names,
        settings=settings,
        standby_node_id=standby_node_id,
        restarted_task_ids=tuple(task.id for task in list_group_tasks(view, unpooled)),
    )


def plan_protection_removal(view: View, namespace: str, name: str) -> Change | None:
    """Plan to unprotect a volume's group. Return None if no volume of the group is protected."""
    group = _get_group(view, namespace, name)
    require_consistent_with_manifests(view, group, None)
    if group.protection is None:
        return None
    for record in group.records:
        require_allowed(record, VolumeRequest.UNPROTECT)
    records = (replace(_clear_failed_conversion(record), protection=None) for record in group.records)
    change = write_group(group, records, f"remove the standby of {group.describe()}")
    return _with_exclusion(view, group, change, is_excluded=True)


def plan_acknowledgment(view: View, namespace: str, name: str) -> Change | None:
    """Plan to acknowledge a volume's failovers, also for the volumes that failed over together with it."""
    acknowledged = {replace(failover, displaced_id="") for failover in _get(view, namespace, name).record.failovers}
    volumes, records = [], []
    for volume in list_stored_volumes(view, namespace):
        existing = volume.record.failovers
        remaining = tuple(failover for failover in existing if replace(failover, displaced_id="") not in acknowledged)
        if remaining != existing:
            volumes.append(volume)
            records.append(replace(volume.record, failovers=remaining))
    group = VolumeGroup(tuple(volumes))
    return write_group(group, records, f"acknowledge the failover of {group.describe()}") if volumes else None


def estimate_downtime_s(settings: VolumeProtection) -> int:
    """Return the expected time from a power cut until an automatic failover starts the new tasks."""
    return math.ceil(DETECTION_S + _compute_fence_s(settings))


def compute_max_loss_s(settings: VolumeProtection) -> int:
    """Return the longest period of writes that an automatic failover can lose.

    The standby may be at its lag limit at the last contact, and an isolated task then writes until the fence kills it.
    """
    return math.ceil(settings.max_lag_s * (1 + DRIFT) + _compute_fence_s(settings))


def _with_exclusion(view: View, group: VolumeGroup, change: Change, *, is_excluded: bool) -> Change:
    """Record a user's choice in a protected project, so that the project's settings do not override it."""
    if (existing := map_protected_namespaces(view).get(group.namespace)) is None:
        return change
    others = set(existing.excluded_volumes).difference(group.names)
    record = replace(existing, excluded_volumes=tuple(sorted(others.union(group.names) if is_excluded else others)))
    key = keys.namespace(group.namespace)
    guards = (*change.preconditions, record_unchanged(view, key))
    return replace(change, puts=(*change.puts, PutRecord(key, record)), preconditions=guards)


def _compute_fence_s(settings: VolumeProtection) -> float:
    return fence_duration_s(VolumeFence(stop_after_s=settings.stop_after_s, stop_grace_s=settings.stop_grace_s))


def _build_settings(existing: VolumeProtection, overrides: Mapping[str, Any]) -> VolumeProtection:
    problems = [
        FieldViolation(name, f"must be between {min_s:g} and {max_s:g} seconds")
        for name, (min_s, max_s) in RANGES_S.items()
        if name in overrides and not min_s <= overrides[name] <= max_s
    ]
    if problems:
        raise InvalidSpec(problems)
    settings = replace(existing, **overrides)
    if "max_lag_s" in overrides and (problem := check_max_lag(settings)):
        raise InvalidSpec([FieldViolation("max_lag_s", problem)])
    return replace(settings, max_lag_s=fit_max_lag_s(settings.max_lag_s, settings.interval_s))


def _require_protectable(view: View, group: VolumeGroup, name: str) -> None:
    rejection = f"volume {name} cannot get a standby"
    for record in group.records:
        require_allowed(record, VolumeRequest.PROTECT)
    if any(user.spec.mode is WorkloadMode.PER_NODE for user in list_volume_users(view, group.namespace, group.names)):
        raise Conflict(f"{rejection}, because its global service has a separate volume on each node")
    if not group.node_id:
        raise Conflict(f"{rejection}, because it has no data", hint="start a container that mounts the volume first")
    if reason := check_disk(view, group.node_id, group.agent_id):
        raise Conflict(f"{rejection}, because {reason}")
    require_pool(view, group.records[group.names.index(name)])


def _clear_failed_conversion(record: VolumeRecord) -> VolumeRecord:
    """Forget a failed conversion, so that the leader does not delay the next attempt."""
    switch = record.switch
    has_failed = switch is not None and (switch.kind, switch.phase) == (SwitchKind.CONVERT, SwitchPhase.FAILED)
    return replace(record, switch=None) if has_failed else record


def _get_group(view: View, namespace: str, name: str) -> VolumeGroup:
    return find_volume_group(view, namespace, name) or VolumeGroup((_get(view, namespace, name),))


def _get(view: View, namespace: str, name: str) -> StoredVolume:
    if (stored := find_volume(view, namespace, name)) is not None:
        return stored
    if any((drive.namespace, drive.name) == (namespace, name) for drive in list_drive_volumes(view)):
        raise Conflict(f"volume {name} is on a network drive; only volumes on a node's disk can have a standby")
    raise NotFound(
        f"volume {qualified(namespace, name)} does not exist", hint="run `cloudless volume list` to see all volumes"
    )
