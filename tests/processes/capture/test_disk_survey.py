"""The survey attributes the space of real directories, and the forecast finds the volume that grows."""

import os
import subprocess
from collections import Counter
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest

from cloudless.adapters.btrfs.pool_file import PoolFile
from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.agent.state.disk_space import DiskMonitor
from cloudless.agent.state.pool_layout import POOL, POOL_FILE, SNAPSHOTS, SUBVOLUMES
from cloudless.agent.state.volumes import RESTORE_POINTS
from cloudless.agent.tasks.container_files import ContainerFiles
from cloudless.agent.usage_history import disk_survey
from cloudless.agent.usage_history.disk_growth import GrowthMonitor
from cloudless.core.model import TaskState

pytestmark = pytest.mark.root


def write(path, size_mib):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(os.urandom(size_mib << 20))
    sync_filesystem(path.parent)


@pytest.fixture
def disk(tmp_path):
    with ExitStack() as stack:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=400m", "disk", tmp_path], check=True)
        stack.callback(subprocess.run, ["umount", "--lazy", tmp_path], check=True)
        pool = PoolFile(tmp_path / POOL_FILE, tmp_path / POOL)
        pool.create(256 << 20)
        pool.mount()
        stack.callback(pool.unmount)
        sizes_mib = {f"{SUBVOLUMES}/v/data": 8, f"{SNAPSHOTS}/standby": 5, "artifacts/a": 3, "unknown": 7}
        for name, size_mib in (sizes_mib | {"docker/containers/log": 2, "docker/overlay2/layer": 4}).items():
            write(tmp_path / name, size_mib)
        subprocess.run(["cp", "--reflink=always", tmp_path / SUBVOLUMES / "v/data", tmp_path / SNAPSHOTS], check=True)
        write(tmp_path / RESTORE_POINTS / "v@s1/volume/data", 6)
        (tmp_path / "volumes/v").symlink_to(tmp_path / SUBVOLUMES / "v")
        yield tmp_path


async def test_each_byte_is_attributed_once_and_the_largest_item_is_found(disk):
    with closing(DiskMonitor(disk, 200, SystemClock(), lambda: None)) as monitor:
        monitor.list_docker_dirs = lambda: [disk / "docker"]
        surveyor = disk_survey.DiskSurveyor(disk, monitor, SimpleNamespace(tasks={}), SystemClock())
        (measurements,) = (await surveyor.survey()).values()
        sizes_mib = sum((Counter({item.kind: round(item.size_bytes / 2**20)}) for item in measurements), Counter())
        assert sizes_mib == {
            "volume": 8,
            "snapshots": 5,
            "restore-points": 6,
            "pool-free-space": 243,
            "pushed-images": 3,
            "logs": 2,
            "docker-images": 4,
            "other-files": 7,
        }
        assert (await surveyor.find_largest(disk)).kind == "pool-free-space"


async def test_the_volume_that_grows_in_the_pool_is_named_although_the_pool_file_does_not_grow(disk):
    write(disk / "other", 60)
    clock = SimpleNamespace(monotonic_s=lambda: 20.0 * period)
    desired = SimpleNamespace(volume_ids={"data": "v"}, prefetch=None, namespace="shop", workload="db")
    task = SimpleNamespace(state=TaskState.RUNNING, wanted=True, desired=desired)
    runner = SimpleNamespace(tasks={"db": task}, executors=SimpleNamespace(find=lambda task: None))
    with closing(DiskMonitor(disk, 1, SystemClock(), lambda: None)) as monitor:
        growth = GrowthMonitor(disk, monitor, runner, ContainerFiles(runner, monitor, clock), clock)
        for period in range(5):
            assert growth.list_horizons() == {}
            write(disk / SUBVOLUMES / f"v/{period}", 16)
            await growth.update(disk)
        await monitor.check()
        growth.forget_deleted()
        assert (growth.list_horizons(), growth.causes[disk].item) == ({disk: "10 minutes"}, ("volume", "v"))
        (disk / "other").unlink()
        await monitor.check()
        growth.forget_deleted()
        assert (growth.list_horizons(), growth.causes) == ({}, {})
