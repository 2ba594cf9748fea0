"""The cost of protecting a PostgreSQL volume: the first copy, an incremental cycle, and the write throughput.

Two processes run the agent's snapshot service with mutual TLS, and the benchmark calls them as the leader does. The
cost of a reboot is measured by `tests.bench.standby_reboots`.
"""

from __future__ import annotations

import asyncio
import itertools
import multiprocessing
import os
import shutil
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from cloudless.adapters.btrfs.support import check_pool_support
from cloudless.adapters.host.malloc_tuning import limit_arenas
from cloudless.agent.standbys.snapshots.files import SUBVOLUME, build_name
from cloudless.agent.state.pool_layout import POOL, SNAPSHOTS
from cloudless.agent.state.volumes import volume_path
from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot, StandbyStorage
from tests.bench.bench import Bench, Lacking
from tests.bench.figures import Figure, at_least, at_most, ratio
from tests.bench.postgres import Postgres, find_programs
from tests.bench.standby_reboots import measure_reboots
from tests.snapshot_node import SnapshotLeader, SnapshotNode

PGBENCH_SCALE = 40
INTERVAL_S = 10
STEADY_TPS = 50
STEADY_INTERVALS, PEAK_INTERVALS = 3, 2
RATIO_MAX = 1.5
REBOOT_RATIO_MAX, REBOOT_RATIO_GOAL = 0.05, 0.01
SOURCE, TARGET = Disk("a", "a"), Disk("b", "b")
VOLUME_ID = "v1"
MEASUREMENTS = {
    "full_size": ("size of the first copy", "MB"),
    "full": ("time for the first copy", "s"),
    "plain": ("time for plain btrfs send and receive, including a sync", "s"),
    "cycle": (f"time for an incremental cycle at {STEADY_TPS} transactions per second", "s"),
    "cycle_size": (f"size of an increment at {STEADY_TPS} transactions per second", "MB"),
    "peak_cycle": ("time for an incremental cycle at peak load", "s"),
    "peak_cycle_size": ("size of an increment at peak load", "MB"),
    "unprotected": ("pgbench transactions on an unprotected volume", "1/s"),
    "pooled": ("pgbench transactions in the pool, without snapshots", "1/s"),
    "captured": ("pgbench transactions in the pool, with snapshots but no standby", "1/s"),
    "protected": ("pgbench transactions on a protected volume", "1/s"),
    "reboot_volume_size": ("size of the volume whose host reboots", "MB"),
    "reboot_written": ("data written during a reboot", "MB"),
    "reboot_sent": ("data sent until the volume has a standby again after a reboot", "MB"),
}
_RATIOS = (
    ("full_to_plain", "first copy relative to plain Btrfs", "full", "plain", at_most(RATIO_MAX)),
    ("throughput", "pgbench, protected relative to unprotected", "protected", "unprotected", at_least(0.5)),
    ("pool_throughput", "pgbench, in the pool relative to unprotected", "pooled", "unprotected", None),
    ("snapshot_throughput", "pgbench, with snapshots relative to the pool alone", "captured", "pooled", None),
    ("standby_throughput", "pgbench, with a standby relative to snapshots alone", "protected", "captured", None),
    (
        "reboot_to_size",
        "data sent after a reboot relative to the volume's size",
        "reboot_sent",
        "reboot_volume_size",
        at_most(REBOOT_RATIO_MAX, REBOOT_RATIO_GOAL),
    ),
)
_FREE_BYTES_MIN = 20 * 10**9


async def measure(bench: Bench) -> list[Figure]:
    find_programs()
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:
        root, leader = Path(directory), SnapshotLeader()
        if check_pool_support(root) or shutil.disk_usage(root).free < _FREE_BYTES_MIN:
            raise Lacking("needs root, Btrfs, and 20 GB of free space in the temporary directory")
        run = _Run(bench, root, leader.storage)
        if bench.wants("pgbench"):
            async with _run_node(leader, root / SOURCE.node_id), _run_node(leader, root / TARGET.node_id):
                await run.measure()
        if bench.wants("reboot"):
            await measure_reboots(bench, root, run.record)
    return build_figures(run.values)


def build_figures(values: Mapping[str, Sequence[float]]) -> list[Figure]:
    return [
        *(
            Figure(name, text, unit, tuple(values[name]))
            for name, (text, unit) in MEASUREMENTS.items()
            if name in values
        ),
        *(
            ratio(name, text, values[over], values[under], bar)
            for name, text, over, under, bar in _RATIOS
            if over in values
        ),
    ]


class _Run:
    def __init__(self, bench: Bench, root: Path, storage: StandbyStorage) -> None:
        self._bench = bench
        self._root = root
        self._storage = storage
        self._snapshots = (PoolSnapshot(volume_id=VOLUME_ID, id=f"{number:04}") for number in itertools.count())
        self._latest = next(self._snapshots)
        self._interval_s = bench.size(INTERVAL_S)
        self.values: dict[str, list[float]] = defaultdict(list)

    async def measure(self) -> None:
        scale = self._bench.size(PGBENCH_SCALE)
        async with Postgres(self._expose_volume() / "db").serve(scale) as protected:
            await self._storage.capture(SOURCE, [self._latest])
            for number in range(self._bench.rounds):
                await self._measure_copies(number)
            await self._storage.transfer(SOURCE, TARGET, self._latest, lambda _: None)  # the base for the increments
            await self._measure_cycles(protected, "cycle", STEADY_INTERVALS, f"--rate={STEADY_TPS}")
            async with Postgres(self._root / "unprotected").serve(scale) as unprotected:
                for _ in range(self._bench.rounds):
                    self.record("unprotected", await unprotected.measure_tps(PEAK_INTERVALS * self._interval_s))
                    self.record("protected", await self._measure_cycles(protected, "peak_cycle", PEAK_INTERVALS))
                    await self._measure_without_standby(protected)

    async def _measure_without_standby(self, database: Postgres) -> None:
        """Remove the standby and then the snapshots, to separate their costs from the cost of the pool."""
        await self._delete_latest(TARGET)
        self.record("captured", await self._measure_cycles(database, "capture", PEAK_INTERVALS, has_standby=False))
        await self._delete_latest(SOURCE)
        self.record("pooled", await database.measure_tps(PEAK_INTERVALS * self._interval_s))
        await self._run_cycle("warm-up", has_standby=True)

    async def _delete_latest(self, disk: Disk) -> None:
        await self._storage.delete_snapshots(disk, {VOLUME_ID: [self._latest.id]})
        pool = self._root / disk.node_id / POOL
        await _run_script('btrfs filesystem sync "$1"; btrfs subvolume sync "$1"; sync -f "$1"', pool)

    def _expose_volume(self) -> Path:
        """Allow the database's user to reach the volume, which a task would get as a bind mount."""
        volume = volume_path(self._root / SOURCE.node_id, VOLUME_ID).resolve()
        for directory in (volume, *volume.parents):
            if directory.is_relative_to(self._root.resolve()):
                directory.chmod(0o711)
        return volume

    async def _measure_copies(self, round_number: int) -> None:
        """Copy the snapshot to an empty pool with both methods. Their order alternates between rounds."""
        snapshot = self._root / SOURCE.node_id / SNAPSHOTS / build_name(VOLUME_ID, self._latest.id) / SUBVOLUME
        pool = self._root / TARGET.node_id / POOL
        for method in ("full", "plain") if round_number % 2 else ("plain", "full"):
            await self._delete_latest(TARGET)
            await asyncio.to_thread(_drop_cache, snapshot)
            if method == "full":
                with self._time(method):
                    await self._transfer("full_size")
            else:
                with self._time(method):
                    await _run_script('btrfs -q send "$1" | btrfs -q receive "$2"; sync -f "$2"', snapshot, pool)
                await _run_script('btrfs subvolume delete "$1"', pool / SUBVOLUME)

    async def _measure_cycles(
        self, database: Postgres, name: str, intervals: int, *options: str, has_standby: bool = True
    ) -> float:
        """Run pgbench with a cycle in the middle of each interval. Return the transactions per second."""
        started_s = time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            load = tasks.create_task(database.measure_tps(intervals * self._interval_s, *options))
            for number in range(intervals):
                await asyncio.sleep(started_s + (number + 0.5) * self._interval_s - time.monotonic())
                # The first increment covers half an interval.
                await self._run_cycle(name if number else "warm-up", has_standby=has_standby)
        return load.result()

    async def _run_cycle(self, name: str, *, has_standby: bool) -> None:
        previous, self._latest = self._latest, next(self._snapshots)
        with self._time(name):
            await self._storage.capture(SOURCE, [self._latest])
            if has_standby:
                await self._transfer(f"{name}_size")
        for disk in (SOURCE, TARGET):
            await self._storage.delete_snapshots(disk, {VOLUME_ID: [previous.id]})

    async def _transfer(self, size_name: str) -> None:
        sizes: list[int] = []
        await self._storage.transfer(SOURCE, TARGET, self._latest, sizes.append)
        self.record(size_name, sizes[-1] / 10**6)

    @contextmanager
    def _time(self, name: str) -> Iterator[None]:
        started_s = time.monotonic()
        yield
        self.record(name, time.monotonic() - started_s)

    def record(self, name: str, value: float) -> None:
        self.values[name].append(value)
        self._bench.say(f"{name}: {value:.2f}")


def _drop_cache(snapshot: Path) -> None:
    """Empty the page cache of a snapshot, as it is after a capture."""
    for path in filter(Path.is_file, snapshot.rglob("*")):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


async def _run_script(script: str, *arguments: Path) -> None:
    await asyncio.to_thread(subprocess.check_output, ["bash", "-eo", "pipefail", "-c", script, "bash", *arguments])


@asynccontextmanager
async def _run_node(leader: SnapshotLeader, data_dir: Path) -> AsyncIterator[None]:
    context = multiprocessing.get_context("spawn")
    connection, child_connection = context.Pipe()
    process = context.Process(target=_serve, args=(child_connection, data_dir, *leader.issue_identity(data_dir.name)))
    process.start()
    child_connection.close()
    try:
        leader.add_node(data_dir.name, await asyncio.to_thread(connection.recv))
        yield
    finally:
        connection.close()
        await asyncio.to_thread(process.join)


def _serve(connection: Connection, *arguments: Any) -> None:
    """Run a node, and grow its pool as an agent does, until the benchmark closes the connection."""

    async def serve() -> None:
        node = SnapshotNode(*arguments)
        async with node.serve():
            await node.create_volume(VOLUME_ID)
            connection.send(node.address)
            while not await asyncio.to_thread(connection.poll, 1):
                await node.store.pool.grow()

    limit_arenas(1)
    asyncio.run(serve())
