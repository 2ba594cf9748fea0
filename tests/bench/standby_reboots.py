"""Count the bytes that nodes send from the shutdown of a primary until its volume has a current standby again.

The leader's real controllers move the volume, choose the standby and delete snapshots. They use three real Btrfs pools,
so a full copy to the third node is possible. The tasks and the nodes' reports are simulated.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from random import Random

from loguru import logger

from cloudless.agent.standbys.snapshots.files import build_name
from cloudless.agent.state.pool_layout import CONTENT
from cloudless.agent.state.volumes import volume_path
from tests.bench.bench import Bench
from tests.harness.virtual_time import eventually
from tests.snapshot_node import SnapshotLeader, SnapshotNode
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import AUTO, ZONES, Pools, ProtectedCluster, protected_cluster

VOLUME_MB = 5000
PAGE_BYTES = 8192
TRANSACTIONS = 1500
"""The writes during a reboot: 30 seconds at 50 per second. Each overwrites a random page and appends it to a log."""
OFFLINE_S = 5.0
COPY_TIMEOUT_S = 600.0


async def measure_reboots(bench: Bench, root: Path, record: Callable[[str, float], None]) -> None:
    leader, size_mb, transactions = SnapshotLeader(), bench.size(VOLUME_MB), bench.size(TRANSACTIONS)
    nodes = {node_id: SnapshotNode(root / node_id, *leader.issue_identity(node_id)) for node_id in ZONES}
    async with AsyncExitStack() as stack:
        logger.disable("cloudless")
        stack.callback(logger.enable, "cloudless")
        for node_id, node in nodes.items():
            await stack.enter_async_context(node.serve())
            leader.add_node(node_id, node.address)
        build_pools = partial(_BtrfsPools, leader.storage, nodes)
        cluster = await stack.enter_async_context(protected_cluster(None, build_pools=build_pools))
        await _create_protected_volume(cluster, nodes[cluster.volume.node_id], size_mb)
        for _ in range(bench.rounds):
            cluster.pools.sent_bytes = 0
            await _reboot_primary(cluster, nodes, transactions)
            record("reboot_volume_size", size_mb)
            record("reboot_written", 2 * transactions * PAGE_BYTES / 10**6)
            record("reboot_sent", cluster.pools.sent_bytes / 10**6)
        await cluster.stop_leader()
        await _compare_standby(cluster, nodes)


async def _create_protected_volume(cluster: ProtectedCluster, node: SnapshotNode, size_mb: int) -> None:
    volume = await node.create_volume(cluster.volume.id)
    await node.store.pool.ensure_capacity(size_mb * 10**6)
    await asyncio.to_thread(_write_table, volume, size_mb)
    await cluster.protect(AUTO)
    await _wait_for_current_standby(cluster)


async def _reboot_primary(cluster: ProtectedCluster, nodes: Mapping[str, SnapshotNode], transactions: int) -> None:
    old = cluster.volume
    cluster.shutting_down.add(old.node_id)
    await eventually(lambda: cluster.volume.id != old.id, within_s=COPY_TIMEOUT_S)
    await cluster.set_online(old.node_id, False)
    await nodes[old.node_id].volumes.delete(old.id)
    volume = volume_path(nodes[cluster.volume.node_id].data_dir, cluster.volume.id)
    await asyncio.gather(asyncio.to_thread(_write_transactions, volume, transactions), asyncio.sleep(OFFLINE_S))
    cluster.shutting_down.clear()
    await cluster.set_online(old.node_id, True)
    await _wait_for_current_standby(cluster)


async def _wait_for_current_standby(cluster: ProtectedCluster) -> None:
    now_ms = CLOCK.wall_ms()
    await eventually(
        lambda: cluster.standby and cluster.standby.captured_at_ms >= now_ms and cluster.status.state.name == "READY",
        within_s=COPY_TIMEOUT_S,
    )


async def _compare_standby(cluster: ProtectedCluster, nodes: Mapping[str, SnapshotNode]) -> None:
    volume, standby = cluster.volume, cluster.standby
    original = volume_path(nodes[volume.node_id].data_dir, volume.id)
    copy = nodes[standby.node_id].store.get_path(build_name(volume.id, standby.snapshot_id)) / CONTENT
    await asyncio.to_thread(subprocess.check_call, ["diff", "--recursive", "--brief", original, copy])


def _write_table(volume: Path, size_mb: int) -> None:
    block = os.urandom(10**6)
    with (volume / "table").open("wb") as table:
        table.writelines(block for _ in range(size_mb))


def _write_transactions(volume: Path, count: int) -> None:
    random, pages = Random(volume.name), (volume / "table").stat().st_size // PAGE_BYTES
    with (volume / "table").open("r+b") as table, (volume / "log").open("ab") as log:
        for number in random.sample(range(pages), count):
            page = random.randbytes(PAGE_BYTES)
            os.pwrite(table.fileno(), page, number * PAGE_BYTES)
            log.write(page)


class _BtrfsPools(Pools):
    """Forwards the leader's calls to the nodes that are online. `sent_bytes` includes failed transfers."""

    def __init__(self, storage, nodes, view):
        super().__init__(view)
        self._storage = storage
        self._nodes = nodes
        self.sent_bytes = 0

    def _get_disk(self, disk):
        self._check(disk)
        return self._nodes[disk.node_id].disk

    async def capture(self, disk, snapshots, *, final=False):
        await self._storage.capture(self._get_disk(disk), snapshots, final=final)

    async def transfer(self, source, target, snapshot, on_copied, base_volume_id=""):
        counted_bytes = 0

        def count(copied_bytes):
            nonlocal counted_bytes
            self.sent_bytes += copied_bytes - counted_bytes if copied_bytes >= counted_bytes else copied_bytes
            counted_bytes = copied_bytes

        await self._storage.transfer(self._get_disk(source), self._get_disk(target), snapshot, count, base_volume_id)

    async def clone(self, disk, volume_id, snapshot_id, directory):
        await self._storage.clone(self._get_disk(disk), volume_id, snapshot_id, directory)
        self.directories[disk.node_id][directory.id] = directory

    async def list_snapshots(self, disk, compared_ids=()):
        return await self._storage.list_snapshots(self._get_disk(disk), compared_ids)

    async def delete_snapshots(self, disk, snapshot_ids):
        await self._storage.delete_snapshots(self._get_disk(disk), snapshot_ids)
