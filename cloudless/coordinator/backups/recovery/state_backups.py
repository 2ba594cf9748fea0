"""Back up the cluster state to every target on a schedule and after volume backups, and record the results.

A recovery cannot start without the state, so the state never waits for the much larger artifacts. The leader starts
the uploads, but they only add data, so they continue and record their results after its term. Maintenance deletes
data, and ends with the term.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Coroutine
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from loguru import logger

from cloudless.coordinator.backups.recovery.staging import staging_directory
from cloudless.coordinator.backups.recovery.state_uploader import StateUploader
from cloudless.coordinator.backups.recovery.target_maintenance import maintain_target
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.job_runner import JobRunner
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.backups.recovery import state_backups as schedule
from cloudless.core.backups.recovery.state_checks import record_check, record_failed_check
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.checks import ALL_DATA, select_subset
from cloudless.core.backups.volumes.targets import has_same_address
from cloudless.core.keys import Kind
from cloudless.core.model import BackupTargetRecord, StateBackupStatus
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import feature_level_of, record_unchanged
from cloudless.errors import BackupError, CloudlessError, CorruptBackup, NotFound, Unavailable
from cloudless.ports import Clock

POLL_PERIOD_S = 5.0
UNRECORDED_DELAY_S = 300.0
"""The pause after a result could not be stored, for example because etcd is full. The backup then still looks due."""
ERROR_LENGTH_MAX = 1_000
MAINTENANCE_DELAY_S = 30.0
"""How long a term must last before maintenance starts. Otherwise, frequent elections would let it block all uploads."""
WRITE_ATTEMPTS = 12
_URGENT_KINDS = frozenset({Kind.BACKUP_TARGET, Kind.NAMESPACE})
"""`cloudless protect` waits for the uploads that these records cause."""


@dataclass(slots=True)
class _Uploads:
    """Numbers the uploads to one target, so that callers can share an upload that started after their call."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    started: int = 0
    finished: int = 0
    saves: set[asyncio.Task[None]] = field(default_factory=set)
    """Includes the saves that wait for the lock."""
    error: CloudlessError | None = None
    artifacts: asyncio.Task[None] | None = None
    stored_keys: defaultdict[tuple[str, int], set[str]] = field(default_factory=lambda: defaultdict(set))
    """The artifacts that were stored during the latest upload of the state, which may have listed them as missing.

    They are grouped by the target's URL and the recovery key's generation, because each pair has its own repositories.
    """

    @property
    def is_uploading_artifacts(self) -> bool:
        return self.artifacts is not None and not self.artifacts.done()


class StateBackups:
    """The leader's controller for the backups of the cluster state. `committer` must not be fenced by a term."""

    def __init__(
        self, replica: Replica, committer: Committer, uploader: StateUploader, clock: Clock, data_dir: Path
    ) -> None:
        self._committer = committer
        self._tasks: set[asyncio.Task[None]] = set()
        self._replica = replica
        self._uploader = uploader
        self._clock = clock
        self._spool = data_dir / "backups"
        self._uploads: defaultdict[str, _Uploads] = defaultdict(_Uploads)

    async def run(self, term: int, committer: Committer) -> None:
        view, maintain_from_s = self._replica.machine, self._clock.monotonic_s() + MAINTENANCE_DELAY_S
        running: dict[str, asyncio.Task[None]] = {}

        async def reconcile() -> float:
            for name in [name for name, task in running.items() if task.done()]:
                del running[name]
            for target in () if catalog.is_paused(view) else catalog.list_targets(view):
                if target.name not in running and not target.paused_until_ms:
                    work = self._run_due(target, self._clock.monotonic_s() >= maintain_from_s)
                    running[target.name] = group.create_task(work, name="state-backup")
            await self._delete_unused_statuses(committer)
            return POLL_PERIOD_S

        async with asyncio.TaskGroup() as group:
            runner = JobRunner(self._replica, committer, self._clock)
            await runner.run(reconcile, lambda applied: applied.kinds & _URGENT_KINDS)

    async def save(self, target_name: str) -> None:
        """Return once the target has a cluster state that is newer than this call. Raises BackupError or NotFound."""
        if catalog.is_paused(self._replica.machine):
            raise BackupError("backups are paused", hint="run `cloudless cluster resume`")
        target, uploads = catalog.get_target(self._replica.machine, target_name), self._uploads[target_name]
        task = self._start(self._share_upload(target.name, uploads.started))
        uploads.saves.add(task)
        task.add_done_callback(uploads.saves.discard)
        await asyncio.shield(task)
        if uploads.error is not None:  # The details can name other namespaces, so only the problem shows them.
            raise BackupError(
                f"the cluster state could not be stored in target {target_name}",
                hint="an admin can see the reason with `cloudless status`",
            ) from uploads.error

    def is_busy(self, target_name: str) -> bool:
        uploads = self._uploads[target_name]
        return bool(uploads.saves) or uploads.lock.locked() or uploads.is_uploading_artifacts

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work, name="state-upload")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _run_due(self, target: BackupTargetRecord, may_maintain: bool) -> None:
        view, uploads = self._replica.machine, self._uploads[target.name]
        status, now_ms = schedule.get_status(view, target), self._clock.wall_ms()
        self._start_artifacts(target)
        has_artifacts = uploads.is_uploading_artifacts or schedule.is_uploading_artifacts(status)
        if uploads.lock.locked() or catalog.is_target_paused(view, target.name):
            return
        if schedule.is_backup_due(view, status, now_ms):
            with suppress(BackupError, NotFound):  # the status has the error
                await self.save(target.name)
                self._start_artifacts(target)
        elif may_maintain and schedule.is_maintenance_due(status, now_ms) and not has_artifacts:
            async with uploads.lock:
                await self._maintain(target)
        else:
            return
        is_unrecorded = schedule.get_status(view, target) == status and self._is_current(target)
        if is_unrecorded and not catalog.is_target_paused(view, target.name):
            await self._clock.sleep(UNRECORDED_DELAY_S)

    def _start_artifacts(self, target: BackupTargetRecord) -> None:
        status, uploads = schedule.get_status(self._replica.machine, target), self._uploads[target.name]
        if catalog.is_target_paused(self._replica.machine, target.name):
            return
        if not uploads.is_uploading_artifacts and schedule.are_artifacts_due(status, self._clock.wall_ms()):
            uploads.artifacts = self._start(self._complete_state(target, status.missing_artifacts))

    async def _share_upload(self, target_name: str, started_before: int) -> None:
        uploads = self._uploads[target_name]
        async with uploads.lock:
            target = catalog.find_target(self._replica.machine, target_name)  # It may have changed during the wait.
            if target is None or target.idle_since_ms:
                uploads.error = BackupError(f"backup target {target_name} was paused or deleted")
            elif uploads.finished <= started_before:
                uploads.started += 1
                uploads.error = await self._upload_state(target)
                uploads.finished = uploads.started

    async def _upload_state(self, target: BackupTargetRecord) -> CloudlessError | None:
        """Record any failure in the target's status, but return it only if the state was not stored."""
        volumes_hash, started_s = schedule.hash_volumes(self._replica.machine), self._clock.monotonic_s()
        self._uploads[target.name].stored_keys.clear()
        try:
            async with staging_directory(self._spool / f".target-{target.name}") as work_dir:
                state, missing = await self._uploader.upload_state(target, work_dir)
        except CloudlessError as error:
            await self._update(target, schedule.record_backup, await self._handle_failure(target, error))
            return error
        took_s = self._clock.monotonic_s() - started_s
        logger.info("stored the cluster state in target {} in {:.1f} s", target.name, took_s)

        def record(status: StateBackupStatus, now_ms: int) -> StateBackupStatus:
            remaining = set(missing) - self._get_stored_keys(target)
            return schedule.record_state(status, now_ms, state, volumes_hash, remaining)

        await self._update(target, record)
        return None

    async def _complete_state(self, target: BackupTargetRecord, missing: Collection[str]) -> None:
        """Upload the missing artifacts under a lease. The upload stops if the target is deleted, paused or moved."""
        async with asyncio.TaskGroup() as group:
            upload = group.create_task(self._upload_artifacts(target, missing), name="artifact-upload")
            while not upload.done():
                if not self._is_current(target) or catalog.is_target_paused(self._replica.machine, target.name):
                    upload.cancel()
                    return
                await self._update(target, schedule.renew_upload_lease)
                await asyncio.wait({upload}, timeout=schedule.UPLOAD_LEASE_MS / 3000)
        level = feature_level_of(self._replica.machine)
        await self._update(target, schedule.finish_artifact_upload, upload.result(), missing, level)

    async def _upload_artifacts(self, target: BackupTargetRecord, missing: Collection[str]) -> str:
        """Return the message of the first error, if any."""

        async def on_stored(key: str) -> None:
            self._get_stored_keys(target).add(key)
            await self._update(target, schedule.record_stored_artifact, key)

        try:
            async with staging_directory(self._spool / f".artifacts-{target.name}") as work_dir:
                await self._uploader.upload_artifacts(target, missing, work_dir, on_stored)
        except CloudlessError as error:
            return await self._handle_failure(target, error)
        return ""

    def _get_stored_keys(self, target: BackupTargetRecord) -> set[str]:
        return self._uploads[target.name].stored_keys[target.url, catalog.get_generation(self._replica.machine)]

    async def _handle_failure(self, target: BackupTargetRecord, error: CloudlessError) -> str:
        """Request a check if the error indicates damage, and return the message for the status."""
        logger.warning("cannot back up the cluster state and images to target {}: {}", target.name, error)
        if isinstance(error, CorruptBackup):
            await self._update(target, schedule.request_maintenance)
        return str(error)[:ERROR_LENGTH_MAX]

    async def _maintain(self, target: BackupTargetRecord) -> None:
        view, now_ms = self._replica.machine, self._clock.wall_ms()
        status, prune = schedule.get_status(view, target), catalog.can_prune(view, target.name)
        subset = ALL_DATA if status.error or status.artifact_error else select_subset(target, status.check_count)
        generation, skipped = catalog.get_generation(view), schedule.list_skipped_periods(view.cluster)
        open_path = partial(self._uploader.repositories.open_path, target, generation=generation, pruning=True)
        try:
            async with staging_directory(self._spool / f".target-{target.name}") as work_dir:
                damaged_ids = await maintain_target(
                    open_path,
                    work_dir,
                    now_ms,
                    prune=prune,
                    subset=subset,
                    deleting_ids=status.deleting_ids,
                    generation=generation,
                    skipped=skipped,
                )
        except CloudlessError as error:
            logger.warning("cannot check and prune the cluster state in target {}: {}", target.name, error)
            await self._update(target, record_failed_check, str(error)[:ERROR_LENGTH_MAX])
        else:
            await self._update(target, record_check, damaged_ids)

    async def _update(
        self, target: BackupTargetRecord, transition: Callable[..., StateBackupStatus], *args: Any
    ) -> None:
        """Store `transition(status, now_ms, *args)`. If that keeps failing, the work stays due and is repeated."""
        view, key = self._replica.machine, keys.state_backup(target.name)
        for attempt in range(WRITE_ATTEMPTS):
            status = schedule.get_status(view, target)
            updated = transition(status, self._clock.wall_ms(), *args)
            change = Change(
                puts=(PutRecord(key, updated),),
                preconditions=(record_unchanged(view, key),),
                reason=f"record the backup of the cluster state to target {target.name}",
            )
            if updated == status or not self._is_current(target):
                return
            with suppress(Unavailable):
                if not await commit_changes(self._committer, self._replica, (change,)):
                    return
            await self._clock.sleep(min(attempt, POLL_PERIOD_S))

    def _is_current(self, target: BackupTargetRecord) -> bool:
        current = catalog.find_target(self._replica.machine, target.name)
        return current is not None and has_same_address(current, target)

    async def _delete_unused_statuses(self, committer: Committer) -> None:
        view = self._replica.machine
        changes = [
            Change(deletes=(entry.key,), reason=f"backup target {name} was deleted")
            for (name,), entry in view.entries_of(StateBackupStatus).items()
            if catalog.find_target(view, name) is None
        ]
        await commit_changes(committer, self._replica, changes)
