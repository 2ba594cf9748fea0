"""Select dump presets when backups are first enabled, and validate the method that a user selects."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core import feature_gates
from cloudless.core.backups.methods import copy_limits, method_advice
from cloudless.core.backups.methods.method_advice import Profiles
from cloudless.core.backups.methods.preset_checks import PresetCheck, list_candidate_checks
from cloudless.core.backups.volumes import catalog, methods, placement
from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.backups.volumes.transitions import Operation, add_request
from cloudless.core.model import BackupPolicy, VolumeProfile, VolumeRecord
from cloudless.core.plan import Change
from cloudless.core.standbys.standby_choice import check_disk, check_pool
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict


def list_volumes_in_scope(view: View, namespace: str, name: str) -> list[VolumeRecord]:
    volumes = catalog.list_volumes_with_data(view)
    return [volume for volume in volumes if namespace in ("", volume.namespace) and name in ("", volume.name)]


def list_volumes_to_measure(view: View, namespace: str, name: str) -> list[VolumeRecord]:
    volumes = list_volumes_in_scope(view, namespace, name)
    return methods.list_captured_together(view, volumes[0]) if name and volumes else volumes


def plan_switch(view: View, policy: BackupPolicy) -> Iterator[tuple[str, Change]]:
    """If a new policy changes the method of a volume, yield the volume's ID and a change that requests a backup."""
    if policy.method == catalog.resolve_policy(view, policy.namespace, policy.volume).method or catalog.is_paused(view):
        return
    for volume in list_volumes_in_scope(view, policy.namespace, policy.volume):
        existing = catalog.index_repositories(view).get((volume.namespace, volume.id), [])
        active = placement.select_repository(view, volume, policy, existing, policy.updated_at_ms)
        # The first backup in a new repository needs no request.
        requested = [add_request(repository, Operation.BACKUP) for repository in existing if repository is active]
        yield volume.id, catalog.plan_repository_update(view, requested, f"back up volume {volume.name}")


def list_preset_checks(view: View, policy: BackupPolicy, profiles: Profiles, *, is_explicit: bool) -> list[PresetCheck]:
    """Return the tests for the presets that a request selects. `is_explicit` means that it names its method."""
    if is_explicit and policy.method in PRESETS:
        volumes = list_volumes_in_scope(view, policy.namespace, policy.volume)
        return [PresetCheck(volume, policy.method, policy.workload) for volume in volumes]
    selected = select_presets(view, policy, profiles)
    volumes = [volume for other in selected for volume in list_volumes_in_scope(view, other.namespace, other.volume)]
    return list(list_candidate_checks(view, volumes, profiles))


def select_presets(view: View, policy: BackupPolicy, profiles: Profiles) -> Iterator[BackupPolicy]:
    """Yield a policy for each database that is too large to copy, and whose backups `policy` is about to enable."""
    if policy.method or policy.dump_command or policy.restore_command:
        return
    for volume in list_volumes_in_scope(view, policy.namespace, policy.volume):
        profile = profiles.get(volume.id, VolumeProfile())
        shortage = copy_limits.find_shortage(
            [profile], copy_limits.estimate_freeze_s([profile]), policy.freeze_timeout_s
        )
        if shortage is None or not _is_first_enabled(view, volume, policy):
            continue
        preset = method_advice.find_lossless_preset(view, volume, profile)
        if preset and (workload := method_advice.find_database_workload(view, volume)):
            selected = replace(policy, method=preset, workload=workload.name, inherits=not policy.volume)
            yield replace(selected, namespace=volume.namespace, volume=volume.name)


def _is_first_enabled(view: View, volume: VolumeRecord, policy: BackupPolicy) -> bool:
    previous = catalog.resolve_policy(view, volume.namespace, volume.name)
    if previous.enabled or previous.volume or (previous.namespace and not policy.namespace):
        return False
    has_backups = any(other.snapshots for other in catalog.list_repositories(view, volume.namespace, volume.name))
    return not (previous.updated_at_ms and has_backups)


def require_suitable_method(view: View, policy: BackupPolicy, profiles: Profiles) -> None:
    """Raise Conflict if the explicit method of a policy is known not to work for its volume."""
    for volume in list_volumes_in_scope(view, policy.namespace, policy.volume):
        _require_suitable(view, volume, policy.method, profiles)


def _require_suitable(view: View, volume: VolumeRecord, method: str, profiles: Profiles) -> None:
    name = qualified(volume.namespace, volume.name)
    rejection = f"volume {name} cannot be backed up with the method {method}"
    if not methods.can_select_method(view, volume):
        reason = f"the agent on node {volume.node_id} is older than version {feature_gates.BACKUP_METHODS}"
        raise Conflict(f"{rejection}: {reason}", hint="upgrade the node")
    if reason := _check_method(view, volume, method, profiles):
        raise Conflict(f"{rejection}: {reason}", hint=advise_other_method(view, volume, profiles))


def advise_other_method(view: View, volume: VolumeRecord, profiles: Profiles) -> str:
    group = methods.list_captured_together(view, volume)
    if shortage := predict_shortage(view, group, profiles):
        return method_advice.advise(view, group, profiles, shortage.limit)
    name = qualified(volume.namespace, volume.name)
    return f"run `cloudless backup enable {name} --method auto` to back up a consistent copy of the files"


def predict_shortage(view: View, volumes: list[VolumeRecord], profiles: Profiles) -> copy_limits.Shortage | None:
    staged = [] if methods.are_uploaded_in_place(view, volumes) else method_advice.select_profiles(volumes, profiles)
    timeout_s = method_advice.get_freeze_timeout_s(view, volumes)
    return copy_limits.find_shortage(staged, method_advice.predict_freeze_s(view, volumes, profiles), timeout_s)


def _check_method(view: View, volume: VolumeRecord, method: str, profiles: Profiles) -> str:
    database = profiles.get(volume.id, VolumeProfile()).database or volume.database
    if method == methods.LIVE and database:
        return f"a live copy of its {database} database would be corrupted"
    if method in PRESETS and database and methods.PRESET_BY_DATABASE.get(database) != method:
        return f"its database is {database}"
    if method in PRESETS and not database and profiles.get(volume.id, VolumeProfile()).disk_bytes:
        return f"it contains files, but no {PRESETS[method].title} database"
    if method in PRESETS:
        return profiles.get(volume.id, VolumeProfile()).preset_obstacle
    if method == methods.SNAPSHOT and not check_disk(view, volume.node_id, volume.agent_id):
        measured = method_advice.select_profiles(methods.list_captured_together(view, volume), profiles)
        return check_pool(view, volume.node_id, volume.agent_id) or copy_limits.check_pool_space(measured)
    return ""
