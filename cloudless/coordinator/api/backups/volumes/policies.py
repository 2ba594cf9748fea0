"""Enable and disable the scheduled backups of a volume, a namespace or the whole cluster."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.backups.volumes.covered_volumes import describe_covered
from cloudless.coordinator.api.backups.volumes.preset_checks import check_presets
from cloudless.coordinator.api.backups.volumes.recovery_key import (
    is_key_pending,
    require_backup_support,
    with_recovery_key,
)
from cloudless.coordinator.api.backups.volumes.volume_profiles import fetch_profiles
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision, deadline_s, serialize_request, with_puts
from cloudless.coordinator.identity.caller import allowed_namespaces
from cloudless.core import keys
from cloudless.core.backups.methods import method_notes, method_selection
from cloudless.core.backups.methods.method_advice import Profiles
from cloudless.core.backups.methods.preset_checks import PresetResult, add_obstacles, list_untested_warnings
from cloudless.core.backups.volumes import catalog, methods, placement
from cloudless.core.backups.volumes.commands import get_command_workload
from cloudless.core.backups.volumes.default_backups import INITIAL_POLICY
from cloudless.core.backups.volumes.policies import COMMAND_FIELDS, KEEP_FIELDS, list_uncovered, validate_policy
from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.backups.volumes.requests import explain_missing_volume
from cloudless.core.model import BackupPolicy
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change, PutRecord, merge_changes
from cloudless.core.protection.host_paths import is_excludable, plan_exclusion
from cloudless.core.state import View
from cloudless.core.state.cluster_view import record_unchanged
from cloudless.core.volumes.names import is_valid_name
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import CloudlessError, Conflict, FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import common_pb2, objects_pb2
from cloudless.rpc.v1 import volume_backup_pb2 as pb

PROFILE_TIMEOUT_S = 5.0
PRESET_TIMEOUT_S = 10.0
_SETTINGS = ("target", "schedule", "time_zone", *KEEP_FIELDS, "verify_interval_s", "freeze_timeout_s", "workload")


class PolicyHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._issuer = context.issuer
        self._dialer = context.dialer

    async def EnableVolumeBackups(
        self, request: pb.EnableVolumeBackupsRequest, context: Any
    ) -> pb.EnableVolumeBackupsResponse:
        namespace, volume = _parse_scope(request)
        view = await self._access.read_view(common_pb2.ReadOptions(), context)
        profiles, results = await self._inspect_volumes(view, request, context)
        written = await self._access.write(
            request.options,
            serialize_request(request),
            lambda view: self._plan_enable(view, request, profiles),
            context,
        )
        view = await self._access.read_view(common_pb2.ReadOptions(min_revision=written.revision), context)
        policy, now_ms = catalog.resolve_policy(view, namespace, volume), self._access.clock.wall_ms()
        volumes, warnings = [], [*_list_warnings(view, policy), *list_untested_warnings(results)]
        for entry in self._list_covered(namespace, volume):
            covered = describe_covered(view, entry, profiles, written.answer.get("switched", ()), now_ms)
            if covered.needs_test_restore and request.method != covered.method:
                covered.notes.insert(0, method_notes.PRESET_SELECTED)
            volumes.append(covered)
            warnings += method_notes.list_method_warnings(view, entry, covered.method, profiles)
        return pb.EnableVolumeBackupsResponse(
            header=self._access.header(written.revision),
            policy=codec.to_message(policy, objects_pb2.BackupPolicy),
            volumes=volumes,
            uncovered=[pb.UncoveredData(**data._asdict()) for data in list_uncovered(view, namespace, volume, now_ms)],
            recovery_key_pending=is_key_pending(view),
            warnings=list(dict.fromkeys(warnings)),
        )

    async def ValidateBackupSettings(
        self, request: pb.EnableVolumeBackupsRequest, context: Any
    ) -> pb.ValidateBackupSettingsResponse:
        _parse_scope(request)
        view = await self._access.read_view(common_pb2.ReadOptions(), context)
        profiles: Profiles = {}
        if request.method:  # No other setting depends on the volumes' contents.
            profiles, _ = await self._inspect_volumes(view, request, context)
        self._build_usable_policy(view, request, profiles)
        return pb.ValidateBackupSettingsResponse(header=self._access.header())

    async def DisableVolumeBackups(
        self, request: pb.DisableVolumeBackupsRequest, context: Any
    ) -> pb.DisableVolumeBackupsResponse:
        if is_excludable(request.volume):
            return await self._exclude_host_path(request, context)
        if request.undo:
            raise InvalidSpec([FieldViolation("undo", "can be set only if `volume` is a host path")])
        namespace, volume = _parse_scope(request)

        def decide(view: View) -> WriteDecision:
            require_backup_support(view)
            change = self._plan_write(view, replace(self._copy_policy(view, namespace, volume), enabled=False))
            if volume and not _is_known_volume(view, namespace, volume):
                if not catalog.resolve_policy(view, namespace, volume).volume:
                    raise explain_missing_volume(namespace, volume)
                policy_put, event = change.puts
                change = replace(change, puts=(event,), deletes=(policy_put.key,))
            return WriteDecision(change, {})

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        still_enabled = [
            pb.CoveredVolume(namespace=entry.volume.namespace, name=entry.volume.name, target=entry.repository.target)
            for entry in self._list_covered(namespace, volume)
            if entry.repository is not None
        ]
        return pb.DisableVolumeBackupsResponse(
            header=self._access.header(written.revision), still_enabled=still_enabled
        )

    async def _exclude_host_path(
        self, request: pb.DisableVolumeBackupsRequest, context: Any
    ) -> pb.DisableVolumeBackupsResponse:
        namespace = request.namespace
        require_valid_names(namespace, None)

        def decide(view: View) -> WriteDecision:
            change = plan_exclusion(view, namespace, request.volume, is_excluded=not request.undo)
            event = self._access.event("NamespaceSet", f"namespace/{namespace}", change.reason)
            return WriteDecision(with_puts(change, event), {})

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.DisableVolumeBackupsResponse(header=self._access.header(written.revision))

    async def _inspect_volumes(
        self, view: View, request: pb.EnableVolumeBackupsRequest, context: Any
    ) -> tuple[Profiles, list[PresetResult]]:
        measured = method_selection.list_volumes_to_measure(view, request.namespace, request.volume)
        profiles = await fetch_profiles(view, self._dialer, measured, min(PROFILE_TIMEOUT_S, deadline_s(context) / 2))
        results = await self._check_presets(view, request, profiles, min(PRESET_TIMEOUT_S, deadline_s(context) / 2))
        return add_obstacles(profiles, results), results

    async def _check_presets(
        self, view: View, request: pb.EnableVolumeBackupsRequest, profiles: Profiles, timeout_s: float
    ) -> list[PresetResult]:
        try:
            policy = self._build_policy(view, request)
        except CloudlessError:  # The write reports the error, unless it repeats a request that has succeeded.
            return []
        selected = method_selection.select_methods(view, policy, profiles, request.wal_volumes)
        checks = method_selection.list_preset_checks(view, [policy] if request.method and policy.method else selected)
        return await check_presets(view, self._dialer, list(checks), timeout_s)

    def _build_policy(self, view: View, request: pb.EnableVolumeBackupsRequest) -> BackupPolicy:
        require_backup_support(view)
        if request.volume and not _is_known_volume(view, request.namespace, request.volume):
            raise explain_missing_volume(request.namespace, request.volume)
        return _apply_settings(view, self._copy_policy(view, request.namespace, request.volume), request)

    def _build_usable_policy(
        self, view: View, request: pb.EnableVolumeBackupsRequest, profiles: Profiles
    ) -> BackupPolicy:
        policy = self._build_policy(view, request)
        if policy.target:
            catalog.get_target(view, policy.target)
        elif not catalog.list_targets(view) and len(view.nodes) <= 1 and not placement.has_single_server(view):
            raise Conflict(f"cannot enable backups: {placement.NO_DESTINATION}", hint=placement.NO_DESTINATION_HINT)
        if request.method and policy.method:
            method_selection.require_suitable_method(view, policy, profiles)
        return policy

    def _plan_enable(self, view: View, request: pb.EnableVolumeBackupsRequest, profiles: Profiles) -> WriteDecision:
        policy = self._build_usable_policy(view, request, profiles)
        selected = list(method_selection.select_methods(view, policy, profiles, request.wal_volumes))
        policies = (selected or [policy]) if policy.volume else [policy, *selected]
        switches = dict(switch for other in policies for switch in method_selection.plan_switch(view, other))
        change = merge_changes(*(self._plan_write(view, other) for other in policies), *switches.values())
        return WriteDecision(with_recovery_key(view, self._issuer, change), {"switched": list(switches)})

    def _copy_policy(self, view: View, namespace: str, volume: str) -> BackupPolicy:
        inherited = catalog.resolve_policy(view, namespace, volume)
        if not catalog.has_chosen_policy(view, namespace, volume):
            inherited = INITIAL_POLICY
        now_ms = self._access.clock.wall_ms()
        return replace(inherited, namespace=namespace, volume=volume, inherits=False, updated_at_ms=now_ms)

    def _plan_write(self, view: View, policy: BackupPolicy) -> Change:
        if policy.volume:
            subject, scope = f"volume/{policy.namespace}/{policy.volume}", f"volume {policy.volume}"
        else:
            subject, scope = f"namespace/{policy.namespace}" if policy.namespace else "cluster", "all volumes"
        key = keys.backup_policy(policy.namespace, policy.volume)
        reason = f"backups of {scope} are {'enabled' if policy.enabled else 'disabled'}"
        kind = "VolumeBackupsEnabled" if policy.enabled else "VolumeBackupsDisabled"
        puts = (PutRecord(key, policy), self._access.event(kind, subject, reason))
        return Change(puts=puts, preconditions=(record_unchanged(view, key),), reason=reason)

    def _list_covered(self, namespace: str, volume: str) -> list[placement.Assignment]:
        entries = placement.list_assignments(self._access.view, self._access.clock.wall_ms(), namespace, volume)
        return [entry for entry in entries if entry.policy.enabled and entry.repository is not None]


def require_valid_names(namespace: str, volume: str | None) -> None:
    problems = []
    if not NAME_PATTERN.fullmatch(namespace):
        problems.append(FieldViolation("namespace", "must be the name of a project"))
    if volume is not None and not is_valid_name(volume):
        problems.append(FieldViolation("volume", "must be a name from `cloudless volume list`, such as shop/db-data"))
    if problems:
        raise InvalidSpec(problems)


def _parse_scope(request: pb.EnableVolumeBackupsRequest | pb.DisableVolumeBackupsRequest) -> tuple[str, str]:
    if request.namespace or request.volume:
        require_valid_names(request.namespace, request.volume or None)
    return request.namespace, request.volume


def _is_known_volume(view: View, namespace: str, volume: str) -> bool:
    return find_volume(view, namespace, volume) is not None or bool(catalog.list_repositories(view, namespace, volume))


def _apply_settings(view: View, existing: BackupPolicy, request: Any) -> BackupPolicy:
    updates = {name: getattr(request, name) for name in _SETTINGS if request.HasField(name)}
    updates |= {name: tuple(getattr(request, name).args) for name in COMMAND_FIELDS if request.HasField(name)}
    if request.HasField("method") or updates.get("dump_command"):
        updates["method"] = "" if request.method == methods.AUTO else request.method
    if request.hourly or "schedule" in updates:
        updates["hourly"] = request.hourly
    if "verify_interval_s" in updates:
        updates["uses_target_verify_interval"] = False
    policy = replace(existing, enabled=True, **updates)
    if problems := list(validate_policy(policy)):
        raise InvalidSpec(problems)
    if updates.keys() & {*COMMAND_FIELDS, "workload"}:
        keeps_commands = any(getattr(existing, name) for name in COMMAND_FIELDS if name not in updates)
        policy = replace(policy, privileged=not allowed_namespaces() and (existing.privileged or not keeps_commands))
        if policy.workload or any(getattr(policy, name) for name in COMMAND_FIELDS):
            # The choice is stored, so that the commands keep working if another workload mounts the volume later.
            policy = replace(policy, workload=get_command_workload(view, policy).name)
    if policy.method in PRESETS and not policy.workload:  # a preset runs no commands of the user
        policy = replace(policy, workload=get_command_workload(view, replace(policy, privileged=True)).name)
    return policy


def _list_warnings(view: View, policy: BackupPolicy) -> Iterator[str]:
    if catalog.is_paused(view):
        yield "no backups are created until an admin runs `cloudless cluster resume`"
    if not catalog.list_targets(view):
        location, loss = (
            ("other nodes", "the whole cluster") if len(view.nodes) > 1 else ("the same server", "its disk")
        )
        yield (
            f"the backups are stored on {location}, so they do not survive the loss of {loss}; add a target with "
            "`cloudless backup target add`"
        )
    if policy.dump_command and not policy.restore_command:
        yield "without a restore command, a dump can be restored only as a file in a new volume"
