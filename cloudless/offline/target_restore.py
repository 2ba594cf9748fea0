"""Download the cluster state from a backup target, and restore it as the first coordinator of a separate cluster."""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from cloudless import __version__
from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.state_backups.file_format import check_file
from cloudless.core import keys
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.recovery.outcomes import format_time
from cloudless.core.backups.recovery.state_rewrite import StateRewrite, rewrite_record
from cloudless.core.backups.recovery.state_selection import StoredState, rank_states
from cloudless.core.backups.state import Manifest
from cloudless.core.backups.volumes.snapshot_list import merge_listing
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.text.recovery_keys import explain_malformed_key
from cloudless.core.versions import has_reached, level_of
from cloudless.errors import BackupError, CorruptBackup, NotFound, RepositoryMissing, WrongKey
from cloudless.offline.record_rewrite import rewrite_records
from cloudless.offline.state_repositories import RecoverySource, find_generations
from cloudless.ports import Store


@dataclass(frozen=True, slots=True)
class DownloadedState:
    """A verified backup file. `target_name` is the name that the target has in this state."""

    path: Path
    manifest: Manifest
    target_name: str
    free_ports: bool
    volume_times_ms: dict[str, int] = field(default_factory=dict)
    snapshot_id: str = ""


async def download_state(repository: Repository, snapshot: ResticSnapshot, directory: Path) -> DownloadedState:
    """Download one backup of the cluster state into `directory`, and verify its checksums. Raises BackupError."""
    path = directory / layout.STATE_DIR / layout.STATE_FILE
    await asyncio.to_thread(shutil.rmtree, path.parent, ignore_errors=True)
    await repository.restore(snapshot.id, directory)
    if not path.exists():
        raise CorruptBackup(f"backup {snapshot.id[:8]} does not contain the cluster state")
    header = await asyncio.to_thread(check_file, path, None)
    target_name = layout.list_tag_values(snapshot, "target")[0]
    return DownloadedState(
        path,
        header.manifest,
        target_name,
        layout.FREE_PORTS_TAG in snapshot.tags,
        read_volume_times(path.parent),
        snapshot.id,
    )


def read_volume_times(state_dir: Path) -> dict[str, int]:
    """The times are only displayed, so a missing or unreadable file must not prevent a recovery."""
    try:
        document = json.loads((state_dir / layout.VOLUME_TIMES_FILE).read_bytes())
        return {name: int(time_ms) for name, time_ms in document.items()}
    except (OSError, ValueError, TypeError, AttributeError):
        return {}


async def download_newest_state(
    source: RecoverySource, directory: Path, now_ms: int, warn: Callable[[str], None]
) -> DownloadedState:
    """Download the newest selected state that is intact. Nothing is written to the target. Raises BackupError."""
    candidates, warnings = rank_states(await _list_states(source, warn), source.at_ms, now_ms)
    for warning in () if source.state_id else warnings:
        warn(warning)
    for generation, snapshot in candidates:
        try:
            state = await download_state(source.open_states(generation), snapshot, directory)
        except CorruptBackup as error:
            warn(f"skipping the damaged cluster state of {format_time(snapshot.time_ms)}: {error.message}")
        else:
            _require_supported_version(state.manifest)
            return state
    raise CorruptBackup(
        f"the backup target {source.target.url} contains no intact cluster state",
        hint="use another target, or restore the volumes with restic and the recovery key",
    )


async def find_volume_times(source: RecoverySource, state: DownloadedState) -> dict[str, int]:
    """Return the time of each volume's backup. The backups that an earlier state lists may have expired since."""
    times_ms = dict(state.volume_times_ms)
    if not source.at_ms:
        return times_ms
    for name, paths in _read_volume_paths(state.path.parent).items():
        with suppress(BackupError):  # The recovered cluster may have another key, and reports what it cannot read.
            times_ms[name] = await _find_backup_time_ms(source, paths)
    return times_ms


async def _find_backup_time_ms(source: RecoverySource, paths: list[str]) -> int:
    listed: list[ResticSnapshot] = []
    for path in paths:
        with suppress(RepositoryMissing):
            listed += await source.open_path(path).list_snapshots()
    times_ms = (backup.captured_at_ms for backup in merge_listing((), listed, source.at_ms))
    return max((time_ms for time_ms in times_ms if time_ms <= source.at_ms), default=0)


def _read_volume_paths(state_dir: Path) -> dict[str, list[str]]:
    try:
        document = json.loads((state_dir / layout.VOLUME_PATHS_FILE).read_bytes())
        return {name: list(map(str, paths)) for name, paths in document.items()}
    except (OSError, ValueError, TypeError, AttributeError):
        return {}


async def _list_states(source: RecoverySource, warn: Callable[[str], None]) -> list[StoredState]:
    states: list[StoredState] = []
    generations = await _list_readable_generations(source, warn)
    for generation in generations:
        try:
            listed = await _list_selected(source.open_states(generation), source.state_id)
        except BackupError as error:
            if generation == max(generations):
                raise
            warn(f"skipping the cluster states from before a leak of the key: {error.message}")
        else:
            states += (StoredState(generation, snapshot) for snapshot in layout.select_states(listed))
    return states


async def _list_selected(repository: Repository, state_id: str) -> list[ResticSnapshot]:
    if not state_id:
        return await repository.list_snapshots()
    with suppress(NotFound):  # The selected state is in another generation.
        return [await repository.get_snapshot(state_id)]
    return []


async def _list_readable_generations(source: RecoverySource, warn: Callable[[str], None]) -> list[int]:
    url, generations = source.target.url, await find_generations(source)
    if not generations:
        raise RepositoryMissing(
            f"there is no backup of a cluster in {url}",
            hint="use the same location and endpoint as in `cloudless backup target add`",
        )
    readable = [generation for generation, is_readable in generations.items() if is_readable]
    if max(generations) not in readable:
        with suppress(WrongKey):
            await _report_damage(source.open_states(max(generations)), warn, is_fatal=not readable)
    if not readable:
        cause = explain_malformed_key(source.recovery_key)
        cause = cause or "it has a typing error, was replaced, or belongs to another cluster"
        raise WrongKey(
            f"the key does not open the backups in {url}: {cause}", hint="use the cluster's newest recovery key"
        )
    if max(readable) < max(generations):
        warn("the newest backups are skipped; if this key was replaced after a leak, only the new key opens them")
    return readable


async def _report_damage(repository: Repository, warn: Callable[[str], None], *, is_fatal: bool) -> None:
    try:
        await repository.exists()
    except CorruptBackup as error:
        if is_fatal:
            raise
        warn(error.message)


def _require_supported_version(manifest: Manifest) -> None:
    if not has_reached(level_of(__version__), level_of(manifest.cloudless_version)):
        raise BackupError(
            f"the backup was created by cloudless {manifest.cloudless_version}, but this is version {__version__}",
            hint="upgrade cloudless on this machine, and run the command again",
        )


async def detach_state(rewrite: StateRewrite, store: Store) -> None:
    """Rewrite all records of a restored state for the new cluster. Unreadable records stay quarantined."""
    await rewrite_records(store, keys.PREFIX, partial(rewrite_record, rewrite))
