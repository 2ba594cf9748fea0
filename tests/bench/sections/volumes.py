"""The cost of protecting a PostgreSQL volume: the first copy, an incremental cycle, and the write throughput.

Two processes run the agent's snapshot service with mutual TLS, and the benchmark calls them as the leader does.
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
from cloudless.agent.snapshots.files import SUBVOLUME, build_name
from cloudless.agent.state.pool_layout import POOL, SNAPSHOTS
from cloudless.agent.state.volumes import volume_path
from cloudless.coordinator.standbys.storage_interface import Disk, Snapshot, StandbyStorage
from tests.bench.bench import Bench, Lacking
from tests.bench.figures import Figure, at_most, ratio
from tests.bench.postgres import Postgres, find_programs
from tests.snapshot_node import SnapshotLeader, SnapshotNode

PGBENCH_SCALE = 40
INTERVAL_S = 10
STEADY_TPS = 50
STEADY_INTERVALS, PEAK_INTERVALS = 3, 2
RATIO_MAX = 1.5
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
    "protected": ("pgbench transactions on a protected volume", "1/s"),
}
_FREE_BYTES_MIN = 20 * 10**9


async def measure(bench: Bench) -> list[Figure]:
    find_programs()
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:
        root, leader = Path(directory), SnapshotLeader()
        if check_pool_support(root) or shutil.disk_usage(root).free < _FREE_BYTES_MIN:
            raise Lacking("needs root, Btrfs, and 20 GB of free space in the temporary directory")
        async with _run_node(leader, root / SOURCE.node_id), _run_node(leader, root / TARGET.node_id):
            run = _Run(bench, root, leader.storage)
            await run.measure()
    return build_figures(run.values)


def build_figures(values: Mapping[str, Sequence[float]]) -> list[Figure]:
    return [
        *(Figure(name, text, unit, tuple(values[name])) for name, (text, unit) in MEASUREMENTS.items()),
        ratio(
            "full_to_plain", "first copy relative to plain Btrfs", values["full"], values["plain"], at_most(RATIO_MAX)
        ),
        ratio("throughput", "pgbench, protected relative to unprotected", values["protected"], values["unprotected"]),
    ]


class _Run:
    def __init__(self, bench: Bench, root: Path, storage: StandbyStorage) -> None:
        self._bench = bench
        self._root = root
        self._storage = storage
        self._snapshots = (Snapshot(volume_id=VOLUME_ID, id=f"{number:04}") for number in itertools.count())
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
                for _ in range(min(2, self._bench.rounds)):
                    self._record("unprotected", await unprotected.measure_tps(PEAK_INTERVALS * self._interval_s))
                    self._record("protected", await self._measure_cycles(protected, "peak_cycle", PEAK_INTERVALS))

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
            await self._storage.delete_snapshots(TARGET, {VOLUME_ID: [self._latest.id]})
            await _prepare_copy(snapshot, pool)
            if method == "full":
                with self._time(method):
                    await self._transfer("full_size")
            else:
                with self._time(method):
                    await _run_script('btrfs -q send "$1" | btrfs -q receive "$2"; sync -f "$2"', snapshot, pool)
                await _run_script('btrfs subvolume delete "$1"', pool / SUBVOLUME)

    async def _measure_cycles(self, database: Postgres, name: str, intervals: int, *options: str) -> float:
        """Run pgbench with a cycle in the middle of each interval. Return the transactions per second."""
        started_s = time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            load = tasks.create_task(database.measure_tps(intervals * self._interval_s, *options))
            for number in range(intervals):
                await asyncio.sleep(started_s + (number + 0.5) * self._interval_s - time.monotonic())
                await self._run_cycle(name if number else "warm-up")  # the first increment covers half an interval
        return load.result()

    async def _run_cycle(self, name: str) -> None:
        previous, self._latest = self._latest, next(self._snapshots)
        with self._time(name):
            await self._storage.capture(SOURCE, [self._latest])
            await self._transfer(f"{name}_size")
        for disk in (SOURCE, TARGET):
            await self._storage.delete_snapshots(disk, {VOLUME_ID: [previous.id]})

    async def _transfer(self, size_name: str) -> None:
        sizes: list[int] = []
        await self._storage.transfer(SOURCE, TARGET, self._latest, sizes.append)
        self._record(size_name, sizes[-1] / 10**6)

    @contextmanager
    def _time(self, name: str) -> Iterator[None]:
        started_s = time.monotonic()
        yield
        self._record(name, time.monotonic() - started_s)

    def _record(self, name: str, value: float) -> None:
        self.values[name].append(value)
        self._bench.say(f"{name}: {value:.2f}")


async def _prepare_copy(snapshot: Path, pool: Path) -> None:
    """Free the space of the previous copy, and empty the page cache of the snapshot, as it is after a capture."""
    await _run_script('btrfs filesystem sync "$1"; btrfs subvolume sync "$1"; sync -f "$1"', pool)
    await asyncio.to_thread(_drop_cache, snapshot)


def _drop_cache(snapshot: Path) -> None:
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
