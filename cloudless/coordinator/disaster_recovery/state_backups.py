"""Back up the cluster state to every target on a schedule and after volume backups, and record the results."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from loguru import logger

from cloudless.coordinator.disaster_recovery.staging import staging_directory
from cloudless.coordinator.disaster_recovery.state_maintenance import maintain_target
from cloudless.coordinator.disaster_recovery.state_uploader import StateUploader
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.disaster_recovery import state_backups as schedule
from cloudless.core.keys import Kind
from cloudless.core.model import BackupTargetRecord, StateBackupStatus
from cloudless.core.plan import Change, PutRecord
from cloudless.core.volume_backups import catalog
from cloudless.errors import BackupError, CloudlessError, CorruptBackup, NotFound
from cloudless.ports import Clock

POLL_PERIOD_S = 5.0
UNRECORDED_DELAY_S = 300.0
"""The pause after a result could not be stored, for example because etcd is full. The backup then still looks due."""
ERROR_LENGTH_MAX = 1_000


@dataclass(slots=True)
class _Uploads:
    """Numbers the uploads to one target, so that callers can share an upload that started after their call."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    started: int = 0
    finished: int = 0
    error: CloudlessError | None = None


class StateBackups:
    """The leader's controller for the backups of the cluster state. Each target has one operation at a time."""

    def __init__(self, replica: Replica, uploader: StateUploader, clock: Clock, data_dir: Path) -> None:
        self._replica = replica
        self._uploader = uploader
        self._clock = clock
        self._spool = data_dir / "backups"
        self._uploads: defaultdict[str, _Uploads] = defaultdict(_Uploads)

    async def run(self, term: int, committer: Committer) -> None:
        view = self._replica.machine
        running: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                running = {name: task for name, task in running.items() if not task.done()}
                for target in () if catalog.is_paused(view) else catalog.list_targets(view):
                    if target.name not in running:
                        running[target.name] = group.create_task(self._run_due(target, committer), name="state-backup")
                await self._delete_unused_statuses(committer)
                await self._clock.sleep(POLL_PERIOD_S)

    async def save(self, target_name: str, committer: Committer) -> None:
        """Return once the target has a cluster state that is newer than this call. Raises BackupError or NotFound."""
        if catalog.is_paused(self._replica.machine):
            raise BackupError("backups are paused", hint="run `cloudless cluster resume`")
        uploads = self._uploads[target_name]
        started_before = uploads.started
        async with uploads.lock:
            if uploads.finished <= started_before:
                uploads.started += 1
                uploads.error = await self._upload(catalog.get_target(self._replica.machine, target_name), committer)
                uploads.finished = uploads.started
            if uploads.error is not None:  # The details can name other namespaces, so only the problem shows them.
                raise BackupError(
                    f"the cluster state could not be stored in target {target_name}",
                    hint="an admin can see the reason with `cloudless status`",
                ) from uploads.error

    async def _run_due(self, target: BackupTargetRecord, committer: Committer) -> None:
        status, now_ms = schedule.get_status(self._replica.machine, target), self._clock.wall_ms()
        if self._uploads[target.name].lock.locked():
            return
        if schedule.is_maintenance_due(status, now_ms):
            async with self._uploads[target.name].lock:
                await self._maintain(target, committer)
        elif schedule.is_backup_due(status, now_ms):
            with suppress(BackupError, NotFound):  # the status has the error
                await self.save(target.name, committer)
        else:
            return
        if schedule.get_status(self._replica.machine, target) == status:
            await self._clock.sleep(UNRECORDED_DELAY_S)

    async def _upload(self, target: BackupTargetRecord, committer: Committer) -> CloudlessError | None:
        """Record any failure in the target's status, but return it only if the state was not stored."""
        failure, is_stored = None, False
        try:
            async with staging_directory(self._spool / f".target-{target.name}") as work_dir:
                failure = await self._uploader.upload(target, work_dir)
                is_stored = True
        except CloudlessError as error:
            failure = error
        if failure is not None:
            logger.warning("cannot back up the cluster state and images to target {}: {}", target.name, failure)
        status, now_ms = schedule.get_status(self._replica.machine, target), self._clock.wall_ms()
        if isinstance(failure, CorruptBackup) and not status.maintenance_error:
            status = replace(status, maintenance_due_ms=now_ms)
        await self._record(schedule.record_backup(status, now_ms, str(failure or "")[:ERROR_LENGTH_MAX]), committer)
        return None if is_stored else failure

    async def _maintain(self, target: BackupTargetRecord, committer: Committer) -> None:
        view, message = self._replica.machine, ""
        status = schedule.get_status(view, target)
        open_path = partial(self._uploader.repositories.open_path, target, pruning=True)
        try:
            async with staging_directory(self._spool / f".target-{target.name}") as work_dir:
                prune = catalog.can_prune(view, target.name)
                await maintain_target(open_path, work_dir, self._clock.wall_ms(), prune=prune)
        except CloudlessError as error:
            logger.warning("cannot check and prune the cluster state in target {}: {}", target.name, error)
            message = str(error)[:ERROR_LENGTH_MAX]
            status = replace(status, attempted_at_ms=0)  # replace any lost data now
        await self._record(schedule.record_maintenance(status, self._clock.wall_ms(), message), committer)

    async def _record(self, status: StateBackupStatus, committer: Committer) -> None:
        key = keys.state_backup(status.target)
        change = Change(
            puts=(PutRecord(key, status),),
            preconditions=(catalog.record_unchanged(self._replica.machine, key),),
            reason=f"record the backup of the cluster state to target {status.target}",
        )
        await commit_changes(committer, self._replica, (change,))

    async def _delete_unused_statuses(self, committer: Committer) -> None:
        view = self._replica.machine
        changes = [
            Change(deletes=(entry.key,), reason=f"backup target {name} was deleted")
            for (name,), entry in view.entries_of(Kind.STATE_BACKUP).items()
            if catalog.find_target(view, name) is None
        ]
        await commit_changes(committer, self._replica, changes)
