"""Measure what uses the node's disks, on request and while a disk is low on space.

A survey reads every directory, so concurrent requests share one. Docker's directories are measured directly, because
the engine's own report can block it for minutes.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.btrfs.footprint import measure_footprint
from cloudless.adapters.docker.executor import DockerExecutor
from cloudless.adapters.host import tar_stream
from cloudless.agent.state.disk_space import DiskMonitor
from cloudless.agent.state.pool_layout import POOL, POOL_FILE, SUBVOLUMES, has_pool
from cloudless.agent.state.volumes import RESTORE_POINTS, VOLUMES
from cloudless.agent.tasks.folder_downloads import FOLDERS
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.backups.volumes.storage_nodes import DIRECTORY_NAME
from cloudless.core.monitoring.disk_usage.measurements import (
    SURVEY_TIMEOUT_S,
    UNKNOWN_SIZE,
    Measurement,
    Usage,
    merge_measurements,
)
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

_DIRECTORIES = {
    Usage.PUSHED: ("artifacts", FOLDERS),
    Usage.STORED_BACKUPS: (DIRECTORY_NAME,),
    Usage.WAL: ("wal",),
    Usage.LOGS: ("retained-logs", "retained-requests"),
}

Survey = dict[int, list[Measurement]]
"""The measurements for each device number."""


class DiskSurveyor:
    def __init__(self, data_dir: Path, disks: DiskMonitor, runner: TaskRunner, clock: Clock) -> None:
        self._data_dir = data_dir
        self._disks = disks
        self._runner = runner
        self._clock = clock
        self._survey: asyncio.Task[Survey] | None = None
        self._deadline_s = 0.0

    async def survey(self) -> Survey:
        if self._survey is None or self._survey.done():
            self._survey = asyncio.create_task(self._measure_disks(), name="disk-survey")
        return await asyncio.shield(self._survey)

    async def find_largest(self, path: Path) -> Measurement | None:
        """Return the largest item on the disk that contains `path`."""
        survey = await self.survey()
        with suppress(OSError):
            measurements = merge_measurements(survey.get(await _read_device(path), ()))
            known = [measured for measured in measurements if measured.size_bytes > 0]
            return max(known, key=lambda measured: measured.size_bytes, default=None)
        return None

    async def _measure_disks(self) -> Survey:
        self._deadline_s = self._clock.monotonic_s() + SURVEY_TIMEOUT_S
        docker_dirs = self._disks.list_docker_dirs()
        survey: Survey = {}
        used_bytes: dict[int, int] = {}
        for root in (self._data_dir, *docker_dirs):
            with suppress(OSError):  # A containerized agent may not see Docker's directories.
                device, space = await _read_device(root), await asyncio.to_thread(os.statvfs, root)
                used_bytes[device] = (space.f_blocks - space.f_bfree) * space.f_frsize
                if root == self._data_dir:
                    measurements = await self._measure_own_data()
                else:
                    measurements = await self._measure_docker(root, has_layers=root == docker_dirs[-1])
                survey.setdefault(device, []).extend(measurements)
        for device, measurements in survey.items():
            other_bytes = _subtract(used_bytes[device], [part.size_bytes for part in measurements])
            measurements.append(Measurement(Usage.OTHER, "", other_bytes))
        return survey

    async def _measure_own_data(self) -> list[Measurement]:
        measurements = []
        for kind, names in _DIRECTORIES.items():
            for name in names:
                measurements.append(Measurement(kind, name, await self._measure_directory(self._data_dir / name)))
        for path in await asyncio.to_thread(lambda: sorted((self._data_dir / VOLUMES).glob("*"))):
            size_bytes = await self._measure_directory(path)
            if path == self._data_dir / RESTORE_POINTS:
                measurements.append(Measurement(Usage.RESTORE_POINTS, "", size_bytes))
            else:
                measurements.append(Measurement(Usage.VOLUME, path.name, size_bytes))
        if await asyncio.to_thread(has_pool, self._data_dir):
            measurements += await self._measure_pool()
        return measurements

    async def _measure_pool(self) -> list[Measurement]:
        volume_bytes = await self._limit(measure_footprint(self._data_dir / SUBVOLUMES))
        content_bytes = await self._limit(measure_footprint(self._data_dir / POOL))
        file_bytes = await self._measure_directory(self._data_dir / POOL_FILE)
        return [
            Measurement(Usage.SNAPSHOTS, "standbys and undo", _subtract(content_bytes, [volume_bytes])),
            Measurement(Usage.POOL_SPACE, "", _subtract(file_bytes, [content_bytes])),
        ]

    async def _measure_docker(self, root: Path, *, has_layers: bool) -> list[Measurement]:
        """With the containerd image store, the layers are in a second directory."""
        parts = [
            Measurement(Usage.LOGS, "containers", await self._measure_directory(root / "containers")),
            Measurement(Usage.DOCKER_VOLUMES, "", await self._measure_directory(root / "volumes")),
        ]
        for task in list(self._runner.tasks.values()) if has_layers else ():
            if isinstance(executor := self._runner.executors.find(task), DockerExecutor):
                size_bytes = await self._limit(executor.measure_written_bytes(task.id, with_volumes=False))
                parts.append(
                    Measurement(Usage.CONTAINER, f"{task.desired.namespace}/{task.desired.workload}", size_bytes)
                )
        image_bytes = _subtract(await self._measure_directory(root), [part.size_bytes for part in parts])
        return [*parts, Measurement(Usage.DOCKER_IMAGES, str(root), image_bytes)]

    async def _measure_directory(self, path: Path) -> int:
        if not await asyncio.to_thread(path.exists):
            return 0
        return await self._limit(tar_stream.measure(path, skip_mounts=True))

    async def _limit(self, measurement: Awaitable[int]) -> int:
        """One large directory must not use up the time of the others."""
        with suppress(CloudlessError, OSError, TimeoutError):
            return await asyncio.wait_for(measurement, (self._deadline_s - self._clock.monotonic_s()) / 2)
        return UNKNOWN_SIZE


async def _read_device(path: Path) -> int:
    return (await asyncio.to_thread(path.stat)).st_dev


def _subtract(total_bytes: int, parts_bytes: Sequence[int]) -> int:
    return UNKNOWN_SIZE if UNKNOWN_SIZE in (total_bytes, *parts_bytes) else max(0, total_bytes - sum(parts_bytes))
