"""Move the directory of a volume into the pool.

Live passes copy the directory to a staging subvolume while tasks run. The final pass runs while no task uses the
volume. It runs in the same worker, so it reads only the files that have changed or were open for writing. A new worker
compares all contents. One atomic rename then exchanges the directory for a symlink. Until that rename, the original
directory is unchanged, so a crash or an error loses nothing.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
from collections.abc import Callable, Container, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from loguru import logger

from cloudless.adapters.btrfs.subvolumes import create_subvolume, delete_subvolume
from cloudless.adapters.host.durable_files import exchange_durably, sync_filesystem
from cloudless.adapters.host.mounts import MOUNTS, parse_mounts
from cloudless.adapters.host.tar_stream import measure
from cloudless.adapters.volume_backups.staging_copy import StagingCopy, start_copy
from cloudless.adapters.volume_backups.tree_sync import remove_tree
from cloudless.agent.backups.writers import mounts_volume
from cloudless.agent.standbys.pool.volume_operations import VolumeOperations
from cloudless.agent.standbys.pool.volume_pool import VolumePool
from cloudless.agent.state.cancellation import run_to_completion
from cloudless.agent.state.pool_layout import link_subvolume
from cloudless.agent.state.volumes import STAGING_PREFIX, VolumeStore, volume_path
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import HeldVolume, TaskDesired, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.errors import CloudlessError, Conflict, TemporaryError
from cloudless.ports import Clock

STAGING_RETENTION_S = 1800.0
"""How long the result of a live pass waits for the final pass, which never comes if the conversion was canceled."""
CLEANUP_PERIOD_S = 60.0


class VolumeConverter:
    """`admitted_task_ids` contains the tasks that have passed `prepare_start`, and may have opened their volumes."""

    def __init__(
        self,
        pool: VolumePool,
        volumes: VolumeStore,
        runner: TaskRunner,
        admitted_task_ids: Container[str],
        clock: Clock,
    ) -> None:
        self._pool = pool
        self._volumes = volumes
        self._runner = runner
        self._admitted_task_ids = admitted_task_ids
        self._clock = clock
        self._operations = VolumeOperations()
        self._final_passes: dict[HeldVolume, asyncio.Event] = {}
        self._staged_at_s: dict[str, float] = {}
        self._workers: dict[str, tuple[StagingCopy, AsyncExitStack]] = {}

    async def convert(self, volume_id: str, *, final: bool) -> None:
        """Run one pass, unless the volume is already in the pool. Raises CloudlessError."""
        if not self._runner.tasks_loaded:
            raise TemporaryError("this node has not loaded its list of volumes yet")
        async with self._operations.lock(volume_id):
            volume = self._volumes.get(volume_id)
            await self._volumes.open_volume(volume)
            if self._volumes.is_pooled(volume_id):
                return
            await self._pool.ensure()
            if not await asyncio.to_thread(self._path_of(volume_id).exists):
                await self._pool.ensure_capacity()
                await run_to_completion(self._volumes.link_to_pool(volume_id, partial(self._create_empty, volume_id)))
            elif final:
                with self._exclude_tasks(volume), _lock_directory(self._path_of(volume_id)):
                    await self._copy(volume, final=True)
                    await run_to_completion(self._commit(volume))
            else:
                await self._copy(volume, final=False)

    async def try_convert(self, volume_id: str) -> None:
        """Convert a volume for a starting task. After a failure the task starts anyway, and the leader retries."""
        try:
            await self.convert(volume_id, final=True)
        except CloudlessError as error:
            logger.warning("cannot move volume {} into the pool before its task starts: {}", volume_id, error)

    async def prepare_start(self, desired: TaskDesired, notify: Callable[[str], None]) -> None:
        """Convert the task's protected volumes if they are unused, and wait for the final passes on its volumes."""
        for volume in map(self._volumes.get, filter(self._volumes.has, desired.protected_volume_ids)):
            if not volume.pooled and not self._list_users(volume):
                notify(f"moving volume {volume.name} into the node's pool")
                await self.try_convert(volume.id)
                notify("")
        while passes := [done for volume, done in self._final_passes.items() if mounts_volume(desired, volume)]:
            await passes[0].wait()

    async def run(self) -> None:
        while True:
            await self._clock.sleep(CLEANUP_PERIOD_S)
            await self.discard_abandoned()

    async def discard_abandoned(self) -> None:
        for volume_id in list(self._staged_at_s):
            async with self._operations.lock(volume_id):
                if self._clock.monotonic_s() - self._staged_at_s.get(volume_id, 0.0) >= STAGING_RETENTION_S:
                    await self._discard_staging(volume_id)

    def _list_users(self, volume: HeldVolume) -> list[str]:
        tasks = (task for task in self._runner.tasks.values() if mounts_volume(task.desired, volume))
        return [*(task.id for task in tasks if self._may_run(task)), *self._runner.orphans.list_ids()]

    def _may_run(self, task: LocalTask) -> bool:
        if is_final(task.state):
            return False
        if task.id in self._admitted_task_ids or task.state in (TaskState.RUNNING, TaskState.STOPPING):
            return True
        # An earlier agent process may have started the task, which only the task's executor can rule out.
        return bool(task.attempt) and self._runner.find_executor(task.id) is None

    @contextmanager
    def _exclude_tasks(self, volume: HeldVolume) -> Iterator[None]:
        if users := self._list_users(volume):
            raise TemporaryError(f"container {users[0]} may be using volume {volume.name} and has not stopped yet")
        self._final_passes[volume] = asyncio.Event()
        try:
            yield
        finally:
            self._final_passes.pop(volume).set()

    async def _copy(self, volume: HeldVolume, *, final: bool) -> None:
        source, staging = self._path_of(volume.id), self._staging_of(volume.id)
        keeps_worker = False
        try:
            if not await asyncio.to_thread(staging.exists):
                await self._stop_worker(volume.id)  # It would skip the files of a deleted staging directory.
            await run_to_completion(asyncio.to_thread(_prepare_copy, source, staging))
            if not self._pool.is_native:  # on the same file system, the copy consists of reflinks
                await self._pool.ensure_capacity(max(0, await measure(source) - await measure(staging)))
            copy = await self._ensure_worker(volume.id)
            if final:
                await copy.copy_frozen()
                await copy.finish()
            else:
                await copy.update_live()
            await asyncio.to_thread(sync_filesystem, staging)
            keeps_worker = not final
        except (CloudlessError, OSError):
            await self._discard_staging(volume.id)
            raise
        finally:
            self._staged_at_s[volume.id] = self._clock.monotonic_s()
            if not keeps_worker:
                await self._stop_worker(volume.id)

    async def _ensure_worker(self, volume_id: str) -> StagingCopy:
        if volume_id in self._workers and not self._workers[volume_id][0].is_running:
            await self._stop_worker(volume_id)  # The kernel kills a worker first if memory runs out.
        if volume_id not in self._workers:
            staging, stack = self._staging_of(volume_id), AsyncExitStack()
            staging_dirs, unused_snapshot = {self._path_of(volume_id): staging}, staging.with_suffix(".snapshot")
            worker = start_copy(staging_dirs, unused_snapshot, self._pool.reserve_bytes, lambda *_: None)
            self._workers[volume_id] = await stack.enter_async_context(worker), stack
        return self._workers[volume_id][0]

    async def _stop_worker(self, volume_id: str) -> None:
        if (worker := self._workers.pop(volume_id, None)) is not None:
            await worker[1].aclose()

    async def _commit(self, volume: HeldVolume) -> None:
        original = self._path_of(f"{STAGING_PREFIX}{volume.id}.converted")
        await self._volumes.link_to_pool(volume.id, partial(self._replace_directory, volume.id, original))
        logger.info("moved volume {}/{} ({}) into the pool", volume.namespace, volume.name, volume.id)
        # The tasks do not wait for the removal. If it fails, the next start of the agent repeats it.
        asyncio.get_running_loop().run_in_executor(None, remove_tree, original)

    async def _discard_staging(self, volume_id: str) -> None:
        await self._stop_worker(volume_id)  # Its index describes the staging directory.
        with suppress(OSError):
            await run_to_completion(asyncio.to_thread(delete_subvolume, self._staging_of(volume_id)))
            self._staged_at_s.pop(volume_id, None)

    def _create_empty(self, volume_id: str) -> None:
        """Create only the subvolume. The executor creates the directory in it, with the files of the image."""
        with suppress(FileExistsError):
            create_subvolume(self._pool.subvolumes_dir / volume_id)
        link_subvolume(self._pool.data_dir, volume_id, self._path_of(volume_id))

    def _replace_directory(self, volume_id: str, original: Path) -> None:
        subvolume = self._pool.subvolumes_dir / volume_id
        delete_subvolume(subvolume)  # a crash before the exchange leaves an outdated copy
        self._staging_of(volume_id).rename(subvolume)
        try:
            original.unlink(missing_ok=True)
            link_subvolume(self._pool.data_dir, volume_id, original)
            exchange_durably(original, self._path_of(volume_id))
        except OSError:
            if not self._path_of(volume_id).is_symlink():
                subvolume.rename(self._staging_of(volume_id))
            raise

    def _path_of(self, volume_id: str) -> Path:
        return volume_path(self._pool.data_dir, volume_id)

    def _staging_of(self, volume_id: str) -> Path:
        return self._pool.staging_dir / f"convert-{volume_id}"


def _prepare_copy(source: Path, staging: Path) -> None:
    directory = source.resolve()
    for mount_point in parse_mounts(MOUNTS.read_text(encoding="latin-1")):
        if Path(mount_point).is_relative_to(directory):
            raise Conflict(
                f"cannot move the volume into the pool, because another file system is mounted at {mount_point}",
                hint="use volume backups instead",
            )
    with suppress(FileExistsError):
        create_subvolume(staging)


@contextmanager
def _lock_directory(path: Path) -> Iterator[None]:
    """Exclude the shims of process tasks and the transfers to other nodes, which lock the same directory."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    except BlockingIOError as error:
        raise TemporaryError("the volume is still in use by a process") from error
    finally:
        os.close(fd)
