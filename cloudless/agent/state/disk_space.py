"""Check the disks of the agent and of Docker periodically and before each task start.

Some space is reserved so that running tasks can continue, exit, and be reported and cleaned up. If less than the
reserve is free or the file system is read-only, starts are delayed without counting as restarts. The node also reports
`disk-pressure` or `inode-pressure`, so that tasks are placed on other nodes. A disk that fails a test write is
reported as `disk-failed`.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from loguru import logger

from cloudless.adapters.host.disk_stats import DiskSpace, measure_space
from cloudless.agent.state.disk_shortages import (
    Shortage,
    build_failure,
    build_forecast,
    estimate_missing_bytes,
    find_inode_shortage,
    find_space_shortage,
)
from cloudless.agent.state.write_probe import WriteProbe, write_test_block
from cloudless.core.model.node_condition import DISK_FAILED, DISK_PRESSURE, INODE_PRESSURE, DiskDiagnosis, NodeCondition
from cloudless.ports import Clock

POLL_PERIOD_S = 2.0
CHECK_TIMEOUT_S = 5.0
PROBE_FILE = "disk.probe"


class DiskMonitor:
    """Monitors the disk that contains the agent's data directory, and the disks on which Docker stores its data.

    `fault` is the reason why no task can start, or "" if the disks are usable. `on_change` is called when the
    conditions change. `list_docker_dirs` returns Docker's data directories, as far as they are known.
    `spaces` has the latest measurement of each disk. `agent.usage_history.disk_diagnosis` calls `set_findings`.
    """

    def __init__(self, path: Path, reserve_mb: int, clock: Clock, on_change: Callable[[], None]) -> None:
        self._path = path
        self._reserve_mb = reserve_mb
        self._clock = clock
        self._on_change = on_change
        self.list_docker_dirs: Callable[[], Sequence[Path]] = tuple
        self.fault = ""
        self.spaces: dict[Path, DiskSpace] = {}
        self._horizons: Mapping[Path, str] = {}
        self._diagnoses: Mapping[Path, DiskDiagnosis] = {}
        self._root_reserves_bytes: dict[Path, int] = {}
        self._shortages: list[Shortage] = []
        self._conditions: dict[str, NodeCondition] = {}
        # Use a dedicated thread, so that a hanging disk does not block the shared thread pool.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="room")
        self._pending_check: asyncio.Future[list[Shortage]] | None = None
        self._inspected_path = path
        self._probe = WriteProbe(partial(write_test_block, path / PROBE_FILE), clock, lambda: None)

    def close(self) -> None:
        self._thread.shutdown(wait=False, cancel_futures=True)

    def list_conditions(self) -> tuple[NodeCondition, ...]:
        return tuple(self._conditions.values())

    def has_shortage(self) -> bool:
        """Return whether a disk is low on space or unusable now. Unlike the conditions, this ignores forecasts."""
        return bool(self._shortages)

    def list_low_paths(self) -> list[Path]:
        return [shortage.path for shortage in self._shortages if shortage.lacks_space]

    def set_findings(self, horizons: Mapping[Path, str], diagnoses: Mapping[Path, DiskDiagnosis]) -> None:
        """Set the time within which each growing disk could be full, and the measurements for each disk's condition."""
        self._horizons, self._diagnoses = horizons, diagnoses
        self._update_conditions()

    async def check(self) -> str:
        """Check whether the disks are usable and have enough free space. Return a description of the problem, or "".
        An unresponsive disk counts as a problem.
        """
        if self._pending_check is None or self._pending_check.done():
            loop = asyncio.get_running_loop()
            self._pending_check = loop.run_in_executor(self._thread, self._inspect_disks, self.list_docker_dirs())
        done, _ = await asyncio.wait({self._pending_check}, timeout=CHECK_TIMEOUT_S)
        if done:
            self._shortages = done.pop().result()
        else:
            path = self._inspected_path
            self._shortages = [build_failure(path, f"the disk that contains {path} is not responding")]
        if failure := self._probe.failure:
            fault = f"the disk that contains {self._path} {failure.symptom}"
            self._shortages = [build_failure(self._path, fault, DISK_FAILED), *self._shortages]
        self.fault = next((shortage.fault for shortage in self._shortages if shortage.fault), "")
        self._update_conditions()
        return self.fault

    async def run(self) -> None:
        """Check the disks periodically until canceled."""
        async with asyncio.TaskGroup() as loops:
            loops.create_task(self._probe.run())
            loops.create_task(self._repeat_check())

    async def _repeat_check(self) -> None:
        while True:
            await self.check()
            await self._clock.sleep(POLL_PERIOD_S)

    def _update_conditions(self) -> None:
        """Report the most severe shortage of each kind. A condition keeps its start time until its severity changes."""
        conditions: dict[str, NodeCondition] = {}
        forecasts = [build_forecast(path, horizon) for path, horizon in self._horizons.items()]
        for shortage in sorted((*self._shortages, *forecasts), key=lambda shortage: shortage.condition.warning):
            condition, existing = shortage.condition, self._conditions.get(shortage.condition.kind)
            since_ms = (
                existing.since_ms if existing and existing.warning == condition.warning else self._clock.wall_ms()
            )
            if condition.kind == DISK_FAILED and (failure := self._probe.failure):
                since_ms = failure.since_ms - failure.unwritable_ms
            if shortage.lacks_space and (diagnosis := self._diagnoses.get(shortage.path)):
                condition = replace(condition, disk=replace(diagnosis, missing_bytes=self._get_missing_bytes()))
            conditions.setdefault(condition.kind, replace(condition, since_ms=since_ms))
        if conditions == self._conditions:
            return
        logged = {condition.message for condition in self._conditions.values()}
        self._conditions = conditions
        for condition in (condition for condition in conditions.values() if condition.message not in logged):
            logger.warning("{}{}", "" if condition.warning else "cannot start tasks on this node: ", condition.message)
        if not conditions:
            logger.info("the node's disks are usable again")
        self._on_change()

    def _get_missing_bytes(self) -> int:
        amounts_bytes = [shortage.missing_bytes for shortage in self._shortages if shortage.fault]
        return max(amounts_bytes, default=0) if all(amounts_bytes) else 0

    def _inspect_disks(self, docker_dirs: Sequence[Path]) -> list[Shortage]:
        """The last of Docker's directories contains the files of containers."""
        shortages = self._inspect_disk(self._path, docker_dirs[-1:])
        for path in docker_dirs:
            self._inspected_path = path
            # A container or a systemd sandbox may hide Docker's directories from the agent, or mount them read-only.
            with suppress(OSError):
                if os.stat(path).st_dev != os.stat(self._path).st_dev and not _is_read_only(path):
                    shortages += self._inspect_disk(path, docker_dirs[-1:])
        return shortages

    def _inspect_disk(self, path: Path, container_dirs: Sequence[Path]) -> list[Shortage]:
        self._inspected_path = path
        try:
            if _is_read_only(path):
                return [build_failure(path, f"the disk that contains {path} is read-only")]
            space = measure_space(path)
        except OSError as error:
            return [build_failure(path, f"cannot check the disk that contains {path}: {error.strerror}")]
        previous = {shortage.condition.kind: shortage for shortage in self._shortages if shortage.path == path}
        self.spaces = {**self.spaces, path: space}  # a new dictionary, because the event loop may be reading it
        if space.free_bytes:
            self._root_reserves_bytes[path] = max(0, space.root_free_bytes - space.free_bytes)
        low_space = find_space_shortage(path, space, self._reserve_mb, previous.get(DISK_PRESSURE))
        if low_space is not None and low_space.fault and _shares_disk(path, container_dirs):
            missing_bytes = estimate_missing_bytes(space, self._reserve_mb, self._root_reserves_bytes.get(path))
            low_space = replace(low_space, missing_bytes=missing_bytes)
        shortages = (low_space, find_inode_shortage(path, space, previous.get(INODE_PRESSURE)))
        return [shortage for shortage in shortages if shortage is not None]


def _is_read_only(path: Path) -> bool:
    return bool(os.statvfs(path).f_flag & os.ST_RDONLY)


def _shares_disk(path: Path, others: Iterable[Path]) -> bool:
    with suppress(OSError):
        return any(os.stat(other).st_dev == os.stat(path).st_dev for other in others)
    return False
