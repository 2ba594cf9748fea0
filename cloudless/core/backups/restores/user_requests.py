"""Resolve a user's restore request into backups, volumes and a node, and recognize a repeated request."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from cloudless.core.backups.restores.backup_selection import (
    Backup,
    explain_skipped,
    explain_unusable,
    find_companions,
    list_backups,
    select_by_id,
    select_newest,
)
from cloudless.core.backups.restores.destination import choose_destination, list_related_volumes
from cloudless.core.backups.restores.disk_space import UNMEASURED
from cloudless.core.backups.restores.major_versions import check_major, find_origin_id
from cloudless.core.backups.restores.point_in_time import (
    RestorePoint,
    extend_with_log,
    select_point,
)
from cloudless.core.backups.restores.requests import plan_restore
from cloudless.core.backups.volumes.catalog import find_source_volume, resolve_policy
from cloudless.core.backups.volumes.commands import get_command_workload
from cloudless.core.backups.volumes.live_copies import describe_doubt, is_unconfirmed
from cloudless.core.backups.volumes.presets import PRESETS, is_dump
from cloudless.core.model import RestorePhase, RestoreSource, VolumeRecord, VolumeRestore
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.mounting_workloads import list_mounting_workloads
from cloudless.core.volumes.operations import VolumeRequest, require_allowed
from cloudless.core.volumes.restore_state import find_restore, is_data_available, is_undoing
from cloudless.core.volumes.status import find_tasks_using
from cloudless.core.volumes.volume_lookup import find_copies, find_volume
from cloudless.errors import AlreadyExists, Conflict


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOptions:
    """The fields of RestoreVolumeBackupRequest. `new_name` equals `name` unless the user wants a new volume."""

    namespace: str
    name: str
    new_name: str
    at_ms: int = 0
    excluded_us: int = 0
    backup_id: str = ""
    node_id: str = ""
    only: bool = False
    again: bool = False
    must_be_new: bool = False
    """Set if the user has given `new_name`, which must never select a restore in place."""


@dataclass(frozen=True, slots=True)
class RestoreDecision:
    """`change` is None if the restore `order` has already started or completed."""

    change: Change | None
    order: str
    warnings: tuple[str, ...] = ()


def decide_restore(
    view: View, options: RestoreOptions, order_id: str, now_ms: int, free_bytes: Mapping[str, int] = UNMEASURED
) -> RestoreDecision:
    """Plan a user's restore request. Raises NotFound, AlreadyExists or Conflict."""
    namespace, name = options.namespace, options.name
    record = _find_record(view, namespace, options.new_name)
    if options.must_be_new and options.new_name == name and record is not None:
        raise AlreadyExists(
            f"cannot restore volume {name} as a new volume, because the new name is its own name",
            hint="choose another name (`--as NAME`), or give no new name to replace the volume's data",
        )
    active = find_restore(record) if record is not None else None
    if record is not None and is_undoing(record):
        require_allowed(record, VolumeRequest.RESTORE)
    if active is not None and _is_same_request(view, options, active, now_ms):
        return RestoreDecision(None, active.order)
    point = _select_point(view, options, now_ms)
    backup, warnings = point.backup, list(point.warnings)
    backups = {options.new_name: backup}
    if options.new_name == name and not options.only:
        backups |= _select_companions(view, backup)
    sources = {volume_name: selected.source for volume_name, selected in backups.items()}
    sources[options.new_name] = point.source
    is_restored = all(_is_restored(view, options, other, backups[other], sources[other]) for other in backups)
    if record and record.restore and is_restored:
        notice = (
            f"nothing was changed, because volume {record.name} was already restored by a request from "
            f"{format_backup_time(record.restore.ordered_at_ms)}"
        )
        advice = "; pass --again to replace its data again" if options.new_name == name else ""
        return RestoreDecision(None, record.restore.order, (notice + advice,))
    if options.new_name != name:
        _require_unused_name(view, options, record)
    for volume_name, selected in backups.items():
        warnings += _check_backup(view, volume_name, selected)
        if (replaced := _find_record(view, namespace, volume_name)) is not None:
            warnings += check_major(view, replaced, find_origin_id(view, replaced, sources[volume_name]))
    if options.new_name == name and not list_mounting_workloads(view, namespace, name):
        warnings.append(f"no service mounts volume {describe_volume_name(name)}, so the restored data is not used yet")
    node = choose_destination(view, namespace, sources, free_bytes, options.node_id)
    _require_restartable(view, namespace, backups, node.id)
    change = plan_restore(view, namespace, sources, order_id, now_ms, node)
    return RestoreDecision(change, order_id, (*warnings, *_warn_about_volumes(view, namespace, backups)))


def has_choice_of_nodes(view: View, options: RestoreOptions) -> bool:
    """Return whether the free disk space of the nodes can affect the result of `decide_restore`."""
    record = _find_record(view, options.namespace, options.new_name)
    return not options.node_id and (record is None or not is_data_available(view, record))


def _find_record(view: View, namespace: str, name: str) -> VolumeRecord | None:
    stored = find_volume(view, namespace, name)
    return stored.record if stored is not None else None


def _select_point(view: View, options: RestoreOptions, now_ms: int) -> RestorePoint:
    namespace, name = options.namespace, options.name
    if options.backup_id:
        backup = select_by_id(view, namespace, name, options.backup_id)
        return RestorePoint(backup, backup.source)
    if options.at_ms:
        point = select_point(view, namespace, name, options.at_ms, now_ms)
        return point._replace(source=_exclude_microseconds(point.source, options.at_ms, options.excluded_us))
    backup, warnings = select_newest(view, namespace, name)
    volume = find_source_volume(view, backup.repository)
    # The end of the log would only reproduce data that is still available, including the user's mistake.
    is_available = volume is not None and is_data_available(view, volume)
    return RestorePoint(backup, backup.source if is_available else extend_with_log(backup), warnings)


def _is_default(options: RestoreOptions) -> bool:
    return not options.backup_id and not options.at_ms


def _exclude_microseconds(source: RestoreSource, at_ms: int, excluded_us: int) -> RestoreSource:
    """End a replay within the millisecond `at_ms`."""
    if excluded_us and source.wal_stream_id and source.captured_at_ms == at_ms:
        return replace(source, excluded_us=excluded_us)
    return source


def _is_same_data(first: RestoreSource, second: RestoreSource) -> bool:
    if first.wal_stream_id or second.wal_stream_id:
        is_same_time = (first.captured_at_ms, first.excluded_us) == (second.captured_at_ms, second.excluded_us)
        return is_same_time and first.wal_stream_id == second.wal_stream_id
    return first.snapshot_id == second.snapshot_id


def _is_same_request(view: View, options: RestoreOptions, active: VolumeRestore, now_ms: int) -> bool:
    if active.upgrade or active.source.volume != options.name or options.node_id not in ("", active.node_id):
        return False
    return _is_default(options) or _is_same_data(_select_point(view, options, now_ms).source, active.source)


def _is_restored(view: View, options: RestoreOptions, name: str, backup: Backup, wanted: RestoreSource) -> bool:
    """Return whether a completed restore has already done what the request asks for one volume."""
    record = _find_record(view, options.namespace, name)
    if options.again or record is None or record.restore is None or record.restore.phase is not RestorePhase.COMPLETED:
        return False
    if not is_data_available(view, record) or options.node_id not in ("", record.node_id):
        return False
    source, repository = record.restore.source, backup.repository
    if _is_same_data(wanted, source) or (backup.snapshot.id == source.snapshot_id and _is_default(options)):
        return True
    if wanted.wal_stream_id:
        return False
    # Restored data is backed up immediately. That backup must not turn a repeated command into a second restore.
    completed = sum(not snapshot.adopted for snapshot in repository.snapshots)
    is_initial = repository.volume_id == record.id and completed <= 1 and not repository.backup.requested
    was_newest = all(
        explain_skipped(view, other)
        for other in list_backups(view, options.namespace, source.volume)
        if other.repository.id == source.repository_id and other.snapshot.captured_at_ms > source.captured_at_ms
    )
    return is_initial and was_newest and not options.backup_id


def _select_companions(view: View, backup: Backup) -> dict[str, Backup]:
    """Return the backups of the other volumes from the same capture, by volume name. Raises Conflict."""
    namespace, name = backup.repository.namespace, backup.repository.volume
    companions = find_companions(view, backup)
    hint = f"restore only volume {name} (`--only`)"
    for other_name, other in companions.items():
        if reason := explain_unusable(view, other):
            raise Conflict(
                f"volume {name} was backed up together with volume {other_name}, whose backup cannot be restored: "
                f"{reason}",
                hint=f"select an older backup (`--at TIME`), or {hint}",
            )
    records = filter(None, (_find_record(view, namespace, member) for member in (name, *companions)))
    if len({record.node_id for record in records if is_data_available(view, record)}) > 1:
        names = ", ".join([name, *companions])
        raise Conflict(f"volumes {names} were backed up together, but are now on different nodes", hint=hint)
    return companions


def _require_unused_name(view: View, options: RestoreOptions, record: VolumeRecord | None) -> None:
    if record.node_id if record is not None else find_copies(view, options.namespace, options.new_name):
        raise AlreadyExists(
            f"volume {qualified(options.namespace, options.new_name)} or a copy of it already exists",
            hint="choose another name (`--as NAME`), or delete that volume first",
        )


def _require_restartable(view: View, namespace: str, names: Iterable[str], node_id: str) -> None:
    for record in filter(None, (_find_record(view, namespace, name) for name in names)):
        if not view.nodes[node_id].schedulable and find_tasks_using(view, record.id, node_id):
            raise Conflict(
                f"cannot restore volume {record.name}: node {node_id} is cordoned or being drained, so the volume's "
                "containers would not start again",
                hint=f"run `cloudless node uncordon {node_id}`, or select another node (`--node NODE`)",
            )


def _check_backup(view: View, name: str, backup: Backup) -> list[str]:
    """Return warnings about a backup. Raises Conflict for a dump that cannot become the data of volume `name`."""
    namespace, original = backup.repository.namespace, backup.repository.volume
    warnings = [f"{backup.label} of volume {original} failed its verification"] * backup.snapshot.check_failed
    warnings += [f"{backup.label} of volume {original} {describe_doubt(backup.snapshot)}"] * is_unconfirmed(
        backup.snapshot
    )
    warnings += backup.list_missing_writes()
    if not is_dump(backup.snapshot.method):
        return warnings
    policy, is_preset = resolve_policy(view, namespace, original), backup.snapshot.method in PRESETS
    if is_preset or policy.restore_command:
        try:
            get_command_workload(view, policy)
        except Conflict:
            if name == original or not is_preset:
                raise
        else:
            return warnings
    if name != original:
        return [*warnings, f"the backup is a dump, so volume {name} will contain a single file named `dump`"]
    raise Conflict(
        f"{backup.label} of volume {name} is a dump, and the volume has no restore command that loads it",
        hint=f"run `cloudless backup enable {qualified(namespace, name)} --restore-command COMMAND`, or get the "
        "dump as a file with `cloudless backup download` or in a new volume (`--as NAME`)",
    )


def _warn_about_volumes(view: View, namespace: str, backups: Mapping[str, Backup]) -> Iterator[str]:
    if len(backups) > 1:
        yield (
            f"volumes {', '.join(backups)} were backed up together and are restored together, unless you restore "
            "only one volume (`--only`)"
        )
    for record in list_related_volumes(view, namespace, list(backups)):
        node = view.nodes.get(record.node_id)
        if record.name in backups:
            if node is not None and not node.reachable:
                yield (
                    f"node {node.id} is offline and may have newer data of volume {record.name}; if the node returns, "
                    "that data is listed as a copy"
                )
        elif record.node_id and find_restore(record) is None:
            is_available = is_data_available(view, record)
            effect = "keeps its current data" if is_available else "is unavailable too; restore or release it next"
            yield f"the related volume {record.name} is not part of this restore and {effect}"
