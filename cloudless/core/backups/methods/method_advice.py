"""Select the one command that keeps the backups of a volume working when its copy reaches a limit.

The order is a dump that loses no data, snapshots, a live copy of plain files, and an upload in place, which has the
longest pause. A dump is never suggested for a database whose log is archived, because the log needs a base.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress

from cloudless.core.backups.methods import copy_limits
from cloudless.core.backups.methods.copy_limits import Limit
from cloudless.core.backups.methods.pool_conversion import find_conversion_error
from cloudless.core.backups.volumes import catalog, methods
from cloudless.core.backups.volumes.commands import get_command_workload
from cloudless.core.backups.volumes.policies import FREEZE_TIMEOUT_MAX_S
from cloudless.core.backups.volumes.presets import MYSQL
from cloudless.core.backups.wal.sources import get_window_s
from cloudless.core.model import BackupPolicy, VolumeProfile, VolumeRecord, WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.database_detection import SQLITE
from cloudless.errors import Conflict

Profiles = Mapping[str, VolumeProfile]
"""Profiles by volume ID. A volume is missing if its node has not responded."""

_HIDDEN_ROOT_PASSWORD = {"MYSQL_RANDOM_ROOT_PASSWORD", "MARIADB_RANDOM_ROOT_PASSWORD", "MARIADB_ROOT_PASSWORD_HASH"}
_EFFECTS = {
    methods.SNAPSHOT: "back up from snapshots, which restarts the volume's containers once",
    methods.LIVE: "back up the files while they are in use",
}


def select_profiles(volumes: Sequence[VolumeRecord], profiles: Profiles) -> list[VolumeProfile]:
    return [profiles.get(volume.id, VolumeProfile()) for volume in volumes]


def get_freeze_timeout_s(view: View, volumes: Sequence[VolumeRecord]) -> float:
    return max(catalog.resolve_policy(view, volume.namespace, volume.name).freeze_timeout_s for volume in volumes)


def predict_freeze_s(view: View, volumes: Sequence[VolumeRecord], profiles: Profiles) -> float:
    measured = select_profiles(volumes, profiles)
    if methods.are_uploaded_in_place(view, volumes):
        return copy_limits.estimate_in_place_freeze_s(measured)
    return copy_limits.estimate_freeze_s(measured)


def is_log_archived(view: View, volume: VolumeRecord) -> bool:
    return bool(get_window_s(view, volume.namespace, volume.name))


def find_database_workload(view: View, volume: VolumeRecord) -> WorkloadRecord | None:
    """Return the workload in which a preset would run, or None if there is none or the user must select it."""
    workload = catalog.resolve_policy(view, volume.namespace, volume.name).workload
    policy = BackupPolicy(namespace=volume.namespace, volume=volume.name, workload=workload, privileged=True)
    with suppress(Conflict):
        return get_command_workload(view, policy)
    return None


def lacks_root_login(view: View, volume: VolumeRecord, preset: str) -> bool:
    """Return whether a preset can dump only the databases of the application's user."""
    workload = find_database_workload(view, volume) if preset == MYSQL.name else None
    names = {*workload.spec.env, *(secret.env for secret in workload.spec.secrets)} if workload else set()
    return bool(names & _HIDDEN_ROOT_PASSWORD)


def find_lossless_preset(view: View, volume: VolumeRecord, profile: VolumeProfile) -> str:
    """Return the preset that covers all data in a volume, or ""."""
    preset = methods.PRESET_BY_DATABASE.get(profile.database, "")
    if not preset or profile.has_other_data or profile.preset_obstacle or lacks_root_login(view, volume, preset):
        return ""
    return preset if find_database_workload(view, volume) else ""


def advise(view: View, volumes: Sequence[VolumeRecord], profiles: Profiles, limit: Limit) -> str:
    """Return an instruction with exactly one command for volumes that are copied together."""
    largest = max(volumes, key=lambda volume: _measure_demand(select_profiles([volume], profiles), limit))
    name, timeout_s = qualified(largest.namespace, largest.name), get_freeze_timeout_s(view, volumes)
    if method := _select_method(view, largest, volumes, profiles):
        effect = _EFFECTS.get(method, "back up a dump of the database")
        return f"run `cloudless backup enable {name} --method {method}` to {effect}"
    if limit is Limit.SPACE and (advice := _advise_in_place(view, largest, volumes, profiles)):
        return advice
    policy = catalog.resolve_policy(view, largest.namespace, largest.name)
    enable = f"cloudless backup enable {name}{' --method auto' if policy.method == methods.LIVE else ''}"
    if limit is Limit.FREEZE and timeout_s < FREEZE_TIMEOUT_MAX_S:
        expected_s = max(timeout_s, predict_freeze_s(view, volumes, profiles))
        raised_s = min(FREEZE_TIMEOUT_MAX_S, max(10, math.ceil(3 * expected_s)))
        return f"run `{enable} --freeze-timeout {raised_s}s` to allow a longer pause"
    remedy = "free up or add disk space" if limit is Limit.SPACE else "reduce the load"
    retry = f"cloudless backup run {name}" if policy.enabled and policy.method != methods.LIVE else enable
    database, caveat = profiles.get(largest.id, VolumeProfile()).database, ""
    if is_log_archived(view, largest):
        caveat = "; a dump would need no copy, but would end the point-in-time recovery"
    elif preset := methods.PRESET_BY_DATABASE.get(database):
        caveat = f"; the method {preset} may not cover all data in this volume"
    elif database:
        caveat = f"; {database} has no preset, but your own `--dump-command` would need no copy"
    return f"{remedy} on node {largest.node_id}, and run `{retry}`{caveat}"


def _advise_in_place(view: View, largest: VolumeRecord, volumes: Sequence[VolumeRecord], profiles: Profiles) -> str:
    freeze_s = copy_limits.estimate_in_place_freeze_s(select_profiles(volumes, profiles))
    if methods.are_uploaded_in_place(view, volumes) or freeze_s > FREEZE_TIMEOUT_MAX_S:
        return ""
    timeout_s = min(FREEZE_TIMEOUT_MAX_S, 30 * math.ceil(freeze_s / 10))
    return (
        f"run `cloudless backup enable {qualified(largest.namespace, largest.name)} --method {methods.IN_PLACE} "
        f"--freeze-timeout {timeout_s:g}s` to back up without a copy, which pauses the volume's containers for about "
        f"{freeze_s:.0f} s each time"
    )


def _measure_demand(profiles: Sequence[VolumeProfile], limit: Limit) -> tuple[float, int]:
    freeze_s = copy_limits.estimate_freeze_s(profiles) if limit is Limit.FREEZE else 0.0
    return freeze_s, sum(profile.disk_bytes for profile in profiles)


def _select_method(view: View, largest: VolumeRecord, volumes: Sequence[VolumeRecord], profiles: Profiles) -> str:
    measured = select_profiles(volumes, profiles)
    if not all(profile.method for profile in measured):
        return ""
    if all(profile.method == methods.SNAPSHOT for profile in measured):
        return ""
    if copy_limits.find_space_shortage(select_profiles([other for other in volumes if other is not largest], profiles)):
        return ""  # a method for the largest volume alone would leave the others without backups
    preset = find_lossless_preset(view, largest, profiles[largest.id])
    if preset and not is_log_archived(view, largest):
        return preset
    if not copy_limits.check_pool_space(measured) and not find_conversion_error(view, largest):
        return methods.SNAPSHOT
    # A volume next to a database server may contain its write-ahead log or a tablespace.
    has_server = any(profile.database not in ("", SQLITE) for profile in measured)
    return "" if has_server or profiles[largest.id].database else methods.LIVE
