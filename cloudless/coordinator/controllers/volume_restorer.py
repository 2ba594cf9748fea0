"""Carry out the requests to restore volumes from their backups.

`core.orchestration.restores.steps` plans the work from the cluster state alone. An interrupted download is restarted by
this leader or by the next one. The restore fails after `ATTEMPTS_MAX` attempts or after a permanent error.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from loguru import logger

from cloudless.coordinator.controllers.controller import wait_for_event
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.keys import Kind
from cloudless.core.model import VolumeRecord, VolumeRestore
from cloudless.core.orchestration.restores import steps
from cloudless.core.plan import Change
from cloudless.core.state import Applied
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.volume_lookup import StoredVolume
from cloudless.errors import CloudlessError, TargetUnreachable
from cloudless.ports import Clock

CONCURRENT_DOWNLOADS_MAX = 4
ATTEMPTS_MAX = 5
RETRY_DELAY_S = 4.0
"""Delay after the first failed download. The delay doubles after each further failure."""
PROGRESS_PERIOD_S = 2.0
PROGRESS_STEP = 0.01
"""The fraction of a backup that must be restored between two progress updates."""
POLL_INTERVAL_MIN_S = 0.1
MESSAGE_LENGTH_MAX = 3_000


class Downloader(Protocol):
    """Interface for restoring a backup on a node. `on_progress` receives the restored bytes and a status message."""

    async def measure_free_space(self) -> dict[str, int]: ...

    async def download(
        self, record: VolumeRecord, restore: VolumeRestore, on_progress: Callable[[int, str], None]
    ) -> None: ...


@dataclass(slots=True)
class _Download:
    """The state of one download. Its `task` ends only when the download has failed, and returns the reason."""

    task: asyncio.Task[str] = field(init=False)
    restored_bytes: int = 0
    message: str = ""
    next_report_at_s: float = 0.0

    def update(self, restored_bytes: int, message: str) -> None:
        self.restored_bytes, self.message = restored_bytes, message[:MESSAGE_LENGTH_MAX]


class VolumeRestorer:
    """Leader controller that downloads backups to nodes and then switches the volumes to the restored data."""

    def __init__(self, replica: Replica, downloader: Downloader, clock: Clock) -> None:
        self._replica = replica
        self._downloader = downloader
        self._clock = clock
        self._downloads: dict[str, _Download] = {}
        self._semaphore = asyncio.Semaphore(CONCURRENT_DOWNLOADS_MAX)

    async def run(self, term: int, committer: Committer) -> None:
        wake, is_active = asyncio.Event(), False

        def on_applied(applied: Applied) -> None:
            if is_active or any(transition.kind is Kind.VOLUME for transition in applied.transitions):
                wake.set()

        stop_listening = self._replica.listen(on_applied)
        try:
            while True:
                wake.clear()
                if (is_active := bool(steps.find_active_restores(self._replica.machine))) or self._downloads:
                    await self._reconcile(committer)
                await self._clock.sleep(POLL_INTERVAL_MIN_S)
                await (wait_for_event(wake, PROGRESS_PERIOD_S) if is_active else wake.wait())
        finally:
            stop_listening()
            await self._cancel_downloads(list(self._downloads))

    async def _reconcile(self, committer: Committer) -> None:
        view = self._replica.machine
        free_bytes = await self._downloader.measure_free_space() if steps.has_assignment_due(view) else {}
        plan = steps.plan_restores(view, free_bytes)
        planned = {steps.get_restore(volume).id: volume for volume in plan.downloads}
        for directory_id in sorted(planned.keys() - self._downloads.keys()):
            download = self._downloads[directory_id] = _Download()
            attempts = self._download(planned[directory_id], download)
            download.task = asyncio.create_task(attempts, name=f"volume-restore-{directory_id}")
        changes = [*plan.changes, *self._build_status_changes(plan.downloads)]
        for change in changes:
            logger.log("DEBUG" if change.routine else "INFO", "{}", change.reason)
        await commit_changes(committer, self._replica, changes)
        await self._cancel_downloads(sorted(self._downloads.keys() - planned.keys()))

    async def _download(self, volume: StoredVolume, download: _Download) -> str:
        """Download a backup, with retries. The controller cancels this task when the node reports the new directory."""
        restore, failure = steps.get_restore(volume), ""
        for attempt in range(ATTEMPTS_MAX):
            if attempt:
                await self._clock.sleep(RETRY_DELAY_S * 2 ** (attempt - 1))
            try:
                async with self._semaphore:
                    await self._downloader.download(volume.record, restore, download.update)
                download.update(restore.source.size_bytes, "")
                await self._clock.sleep(RETRY_DELAY_S)
                failure = f"node {restore.node_id} did not report the restored data"
            except CloudlessError as error:
                logger.warning("cannot restore volume {}: {}", volume.record.name, error)
                failure = str(error)
                if not error.retryable and not isinstance(error, TargetUnreachable):
                    break
                cancel = f"`cloudless backup restore {qualified(volume.record.namespace, volume.record.name)} --cancel`"
                download.update(0, f"retrying after an error (to stop, run {cancel}): {error.message}")
            except Exception as error:  # A bug must not leave the restore pending forever.
                logger.exception("restoring a volume failed")
                return f"internal error: {type(error).__name__}; see the log of the leader"
        return failure[:MESSAGE_LENGTH_MAX]

    def _build_status_changes(self, volumes: Sequence[StoredVolume]) -> list[Change]:
        """Build the writes that record the progress of the downloads, or the failure of one restore."""
        view, now_s, changes = self._replica.machine, self._clock.monotonic_s(), []
        for volume in volumes:
            restore = steps.get_restore(volume)
            download = self._downloads[restore.id]
            if download.task.done():
                group = steps.find_active_restores(view)[volume.record.namespace, restore.order]
                failure = "the download was interrupted" if download.task.cancelled() else download.task.result()
                prefix = f"volume {volume.record.name}: " if len(group) > 1 else ""
                return [steps.abort_restore(view, group, prefix + failure)]
            restored_bytes = min(download.restored_bytes, restore.source.size_bytes)
            has_advanced = abs(restored_bytes - restore.restored_bytes) > PROGRESS_STEP * restore.source.size_bytes
            if (has_advanced or download.message != restore.message) and now_s >= download.next_report_at_s:
                download.next_report_at_s = now_s + PROGRESS_PERIOD_S
                changes.append(steps.record_progress(volume, restored_bytes, download.message))
        return changes

    async def _cancel_downloads(self, directory_ids: list[str]) -> None:
        tasks = [self._downloads.pop(directory_id).task for directory_id in directory_ids]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
