"""Copy a group of volumes as they were at one instant.

::

    survey ──► check the space ──► take over the bases ──► live passes ─┬─► frozen pass ─┬─► flush ──► publish
                                                                        └─► stable ──────┘

The tasks are not frozen if two passes in a row find no change. That is also the only way to a consistent copy while the
tasks cannot be frozen, so the two ways alternate for a while.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from cloudless.adapters.host.disk_stats import measure_space
from cloudless.adapters.volume_backups.kept_copies.interface import KeptCopy, Need, Source, start_kept_copy
from cloudless.adapters.volume_backups.staging_copy import OnProgress
from cloudless.adapters.volume_backups.staging_space import MARGIN_MAX_BYTES
from cloudless.agent.backups.crash_recovery import FREEZE_JOURNAL
from cloudless.agent.backups.database_flush import DatabaseFlush
from cloudless.agent.backups.writers import VolumeWriters
from cloudless.agent.standbys.copies.space import get_floor_bytes, require_space
from cloudless.agent.standbys.copies.store import CopyStore, StoredCopy
from cloudless.agent.state.volumes import VolumeStore, volume_path
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.errors import (
    BackupError,
    CloudlessError,
    Conflict,
    ExecutorError,
    FieldViolation,
    FreezeTimeout,
    InsufficientDiskSpace,
    InvalidSpec,
    TemporaryError,
)

FREEZE_TIMEOUT_S = 20.0
SAVE_TIMEOUT_S = 10.0
"""A release waits for the save of Redis."""
RETRY_WINDOW_S = 10.0
RETRY_DELAY_S = 0.05
OMISSION_REUSE_S = 600.0
"""An update of a newer marker does not search for databases again, because the site may be down meanwhile."""


class Order(NamedTuple):
    copy: StoredCopy
    base_id: str = ""
    may_omit: bool = False


class _Job(NamedTuple):
    """`source` is None if nothing needs to be read. `replaced` lists the directories of the copies that it replaces."""

    copy: StoredCopy
    source: Source | None
    replaced: list[Path]


class CopyCapture:
    """Carries out one request. The methods raise CloudlessError or OSError."""

    def __init__(
        self,
        store: CopyStore,
        volumes: VolumeStore,
        runner: TaskRunner,
        images: ImageVolumeState | None,
        orders: Sequence[Order],
    ) -> None:
        self._store = store
        self._volumes = volumes
        self._runner = runner
        self._images = images
        self._orders = orders
        self._volume_ids = sorted({order.copy.volume_id for order in orders})
        if len(self._volume_ids) != len(orders):
            raise InvalidSpec([FieldViolation("orders", "must not list a volume twice")])

    async def plan(self) -> list[StoredCopy]:
        """Return the copies that `run` would create, without changing any copy."""
        jobs = await self._list_jobs(await self._store.list_copies())
        with self._runner.freeze_gate.priority.preempt_backups():
            async with await self._build_worker(jobs, lambda *_: None) as worker:
                return await self._survey(worker, jobs, is_estimate=True)

    async def run(self, on_progress: OnProgress) -> list[StoredCopy]:
        """Create the copies, unless all of them exist."""
        async with AsyncExitStack() as stack:
            for volume_id in self._volume_ids:
                await stack.enter_async_context(self._store.lock_volume(volume_id))
            stored = {copy.name: copy for copy in await self._store.list_copies()}
            if all(order.copy.name in stored for order in self._orders):
                return [stored[order.copy.name] for order in self._orders]
            stack.enter_context(self._runner.freeze_gate.priority.preempt_backups())
            try:
                return await self._create(await self._list_jobs(list(stored.values())), on_progress)
            except BaseException as error:
                self._expire_partials(error)
                raise

    def _expire_partials(self, error: BaseException) -> None:
        is_resumable = error.retryable if isinstance(error, CloudlessError) else not isinstance(error, OSError)
        for volume_id in self._volume_ids:
            if is_resumable:
                self._store.expire_partial(volume_id)
            else:
                self._store.expire_partial(volume_id, 0.0)

    async def _list_jobs(self, stored: Sequence[StoredCopy]) -> list[_Job]:
        return [await self._build_job(order, stored) for order in self._orders]

    async def _build_job(self, order: Order, stored: Sequence[StoredCopy]) -> _Job:
        """A copy with the requested ID is a base too, because an interrupted request took it at another instant."""
        volume_id, ids = order.copy.volume_id, (order.copy.id, order.base_id)
        earlier = [copy for copy in stored if copy.volume_id == volume_id and copy.id in ids]
        replaced = [self._store.root / copy.name for copy in earlier]
        if not await self._has_directory(volume_id):
            return _Job(order.copy, None, replaced)
        has_database = any(volume.id == volume_id and volume.database for volume in self._volumes.volumes)
        bases = [self._store.root / copy.name for copy in earlier if copy.has_content]
        may_omit = order.may_omit and not has_database and not bases
        if may_omit and any(map(_is_recent_marker, earlier)):
            return _Job(replace(order.copy, is_omitted=True), None, replaced)
        path, staging = volume_path(self._store.data_dir, volume_id), self._store.get_partial_path(volume_id)
        source = Source(str(path), str(staging), str(bases[0] if bases else staging), may_omit)
        return _Job(order.copy, source, replaced)

    async def _has_directory(self, volume_id: str) -> bool:
        """Return False if no task has created the directory yet. Raise an error if it lacks data of the volume."""
        volume = self._volumes.get(volume_id)
        await self._volumes.open_volume(volume)
        for entry in await self._images.locate_unmigrated(volume_id) if self._images else ():
            raise Conflict(
                f"a copy of volume {volume.name} would be incomplete, because the data in {entry.path} is still "
                f"stored in Docker volume {entry.short_name}",
                hint=f"restart container {entry.task_id} to migrate the data",
            )
        return await asyncio.to_thread(volume_path(self._store.data_dir, volume_id).is_dir)

    async def _build_worker(
        self, jobs: Sequence[_Job], on_progress: OnProgress
    ) -> AbstractAsyncContextManager[KeptCopy]:
        directory = self._store.root.parent
        floor_bytes = get_floor_bytes(await asyncio.to_thread(measure_space, directory), self._store.reserve_mb)
        reserve_bytes = max(self._store.reserve_mb << 20, floor_bytes - MARGIN_MAX_BYTES)  # the worker adds the margin
        return start_kept_copy([job.source for job in jobs if job.source], directory, reserve_bytes, on_progress)

    async def _survey(self, worker: KeptCopy, jobs: Sequence[_Job], *, is_estimate: bool = False) -> list[StoredCopy]:
        needs = await worker.survey(is_estimate=is_estimate)
        if not all(need.is_omitted for need in needs):
            try:
                await self._require_space(needs)
            except InsufficientDiskSpace:
                await self._runner.freeze_gate.priority.wait_for_cleanup()
                await self._require_space(needs)
        remaining = iter(needs)
        return [_apply_need(job.copy, next(remaining)) if job.source else job.copy for job in jobs]

    async def _require_space(self, needs: Sequence[Need]) -> None:
        directory = self._store.root.parent
        space = await asyncio.to_thread(measure_space, directory)
        new_bytes, new_inodes = sum(need.new_bytes for need in needs), sum(need.new_inodes for need in needs)
        require_space(directory, space, self._store.reserve_mb, new_bytes, new_inodes)

    async def _create(self, jobs: Sequence[_Job], on_progress: OnProgress) -> list[StoredCopy]:
        async with await self._build_worker(jobs, on_progress) as worker:
            copies = await self._survey(worker, jobs)
            await self._take_over_bases(jobs, copies)
            volumes = [self._volumes.get(copy.volume_id) for copy in copies if copy.has_content]
            await DatabaseFlush(self._runner, self._store.data_dir, volumes).save_redis(SAVE_TIMEOUT_S)
            await self._copy_consistently(worker, VolumeWriters(self._runner, volumes))
            epoch, instant_ns = await worker.commit()
        for volume in volumes:
            if self._volumes.get(volume.id).pooled != volume.pooled:
                raise TemporaryError(f"volume {volume.name} was moved into the node's pool while it was being copied")
        copies = [replace(copy, epoch=epoch, instant_ns=instant_ns) for copy in copies]
        await self._store.publish(copies)
        return copies

    async def _take_over_bases(self, jobs: Sequence[_Job], copies: Sequence[StoredCopy]) -> None:
        bases: dict[str, Path | None] = {}
        for job, copy in zip(jobs, copies, strict=True):
            self._store.keep_partial(copy.volume_id)
            bases[copy.volume_id] = Path(job.source.base) if job.source and copy.has_content else None
        obsolete = [path for job in jobs for path in job.replaced if path not in bases.values()]
        await self._store.prepare(bases, obsolete)

    async def _copy_consistently(self, worker: KeptCopy, writers: VolumeWriters) -> None:
        is_stable = await worker.run_live_passes()
        deadline_s = time.monotonic() + RETRY_WINDOW_S
        while not is_stable and (obstacle := await self._try_frozen_pass(worker, writers)):
            if time.monotonic() > deadline_s:
                raise _build_retry_error(obstacle)
            await asyncio.sleep(RETRY_DELAY_S)
            is_stable = await worker.run_live_passes(is_repeated=True)

    async def _try_frozen_pass(self, worker: KeptCopy, writers: VolumeWriters) -> str:
        """Return why the writers could not be kept frozen, or "" if the pass has succeeded."""
        try:
            if writers.are_running:
                worker.require_short_freeze(FREEZE_TIMEOUT_S)
            await writers.run_frozen(worker.copy_frozen, FREEZE_TIMEOUT_S, self._store.data_dir / FREEZE_JOURNAL)
        except FreezeTimeout as error:
            raise FreezeTimeout(
                f"the volumes change too quickly to be copied while their containers pause for {FREEZE_TIMEOUT_S:g} s",
                hint="try again when there are fewer writes, or use `cloudless volume protect`, which needs no copy",
            ) from error
        except (BackupError, ExecutorError) as error:
            if worker.has_failed:
                raise
            if worker.is_busy:
                raise _build_retry_error(error.message) from error
            return error.message
        return ""


def _is_recent_marker(copy: StoredCopy) -> bool:
    return copy.is_omitted and 0 <= time.time() - copy.instant_ns / 1e9 < OMISSION_REUSE_S


def _apply_need(copy: StoredCopy, need: Need) -> StoredCopy:
    return replace(copy, is_omitted=need.is_omitted, has_content=not need.is_omitted, size_bytes=need.size_bytes)


def _build_retry_error(obstacle: str) -> TemporaryError:
    return TemporaryError(f"cannot copy the volumes at one instant, because they keep changing: {obstacle}")
