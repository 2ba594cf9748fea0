"""Pause the writes to a backup target, so that its files can be copied completely.

A pause lasts until its record is cleared, so no coordinator's clock decides whether a job may start. The leader clears
the record at the deadline, and sets `idle_since_ms` once the running jobs have ended. An unchanged `idle_since_ms`
therefore proves that no job has written to the target in the meantime.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.requests import require_not_paused, require_not_restoring
from cloudless.core.backups.volumes.snapshot_list import CLOCK_SKEW_MAX_MS
from cloudless.core.model import BackupTargetRecord
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.errors import FieldViolation, InvalidSpec

PAUSE_MAX_S = 6 * 3600


def plan_pause(view: View, name: str, duration_s: float, now_ms: int) -> Change | None:
    """Start a pause or set its deadline. A duration of 0 resumes the target."""
    if not 0 <= duration_s <= PAUSE_MAX_S:
        raise InvalidSpec([FieldViolation("duration_s", f"a pause can last at most {PAUSE_MAX_S // 3600} hours")])
    target = catalog.get_target(view, name)
    if not duration_s:
        return _plan_end(view, target, "it was resumed") if target.paused_until_ms else None
    require_movable(view, name)
    paused = replace(target, paused_until_ms=now_ms + int(1000 * duration_s))
    return _plan_update(view, paused, f"pause backup target {name} until {format_backup_time(paused.paused_until_ms)}")


def require_movable(view: View, name: str) -> None:
    require_not_paused(view, f"pause or move backup target {name}")
    for repository in catalog.list_target_repositories(view, name):
        require_not_restoring(view, repository)


def plan_pause_updates(view: View, is_idle: Callable[[str], bool], now_ms: int) -> Iterator[Change]:
    """End the pauses that must not continue, and confirm those whose target has no running job."""
    for target in catalog.list_targets(view):
        if not target.paused_until_ms:
            continue
        if reason := _explain_end(view, target, now_ms):
            yield _plan_end(view, target, reason)
        elif not target.idle_since_ms and is_idle(target.name):
            yield _plan_update(view, replace(target, idle_since_ms=now_ms), f"backup target {target.name} is idle")


def describe_pause(target: BackupTargetRecord) -> str:
    until = format_backup_time(target.paused_until_ms)
    return f"is paused until {until}, so a recovery would lose the changes during the pause"


def clear_pause(target: BackupTargetRecord) -> BackupTargetRecord:
    return replace(target, paused_until_ms=0, idle_since_ms=0)


def _explain_end(view: View, target: BackupTargetRecord, now_ms: int) -> str:
    if not 0 < target.paused_until_ms - now_ms <= 1000 * PAUSE_MAX_S + CLOCK_SKEW_MAX_MS:
        return "its time has expired"
    restore_sources = catalog.list_restore_sources(view)
    repositories = catalog.list_target_repositories(view, target.name)
    if any((repository.namespace, repository.id) in restore_sources for repository in repositories):
        return "a restore may need the newest log"
    return ""


def _plan_end(view: View, target: BackupTargetRecord, cause: str) -> Change:
    return _plan_update(view, clear_pause(target), f"end the pause of backup target {target.name}, because {cause}")


def _plan_update(view: View, target: BackupTargetRecord, reason: str) -> Change:
    key = keys.backup_target(target.name)
    return Change(puts=(PutRecord(key, target),), preconditions=(record_unchanged(view, key),), reason=reason)
