"""Low disk space is reported with its reason, and reported again only when the state changes."""

from __future__ import annotations

import asyncio
import os
import threading
from collections import namedtuple
from pathlib import Path

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.host.disk_stats import DiskSpace
from cloudless.agent.state import disk_space
from cloudless.agent.state.disk_space import DiskMonitor
from cloudless.core.model.node_condition import DiskDiagnosis
from tests.waiting import DEADLINE_S, until

_Statvfs = namedtuple("_Statvfs", "f_flag")
MIB = 1024**2


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> list[DiskSpace]:
    """What the file system says, at the process's edge."""
    said = [DiskSpace(100 * MIB, 200 * MIB, 50_000, 100_000)]
    monkeypatch.setattr(disk_space, "measure_space", lambda path: said[0])
    return said


async def test_a_change_is_reported_once_and_its_reason_stays_current(disk: list[DiskSpace]) -> None:
    told: list[str] = []
    watched = DiskMonitor(Path("/"), 64, SystemClock(), lambda: told.append(watched.fault))
    assert await watched.check() == ""
    disk[0] = DiskSpace(12 * MIB, 200 * MIB, 50_000, 100_000)
    assert (
        await watched.check()
        == "the disk that contains / is almost full: 12.6 MB is free, but at least 67.1 MB must remain free"
    )
    disk[0] = DiskSpace(11 * MIB, 200 * MIB, 50_000, 100_000)
    assert (await watched.check()).startswith("the disk that contains / is almost full: 11.5 MB is free")
    disk[0] = DiskSpace(100 * MIB, 200 * MIB, 50_000, 100_000)
    assert await watched.check() == ""
    assert told == [
        "the disk that contains / is almost full: 12.6 MB is free, but at least 67.1 MB must remain free",
        "",
    ]


async def test_inodes_run_out_too_and_a_file_system_without_a_count_of_them_has_enough(disk: list[DiskSpace]) -> None:
    watched = DiskMonitor(Path("/"), 64, SystemClock(), lambda: None)
    disk[0] = DiskSpace(100 * MIB, 200 * MIB, 7, 100_000)
    assert await watched.check() == "only 7 inodes are free on the disk that contains /"
    disk[0] = DiskSpace(100 * MIB, 200 * MIB, 0, 0)
    assert await watched.check() == ""


async def test_a_disk_that_is_not_there_or_read_only_is_a_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    watched = DiskMonitor(Path("/nowhere"), 64, SystemClock(), lambda: None)
    assert await watched.check() == "cannot check the disk that contains /nowhere: No such file or directory"
    monkeypatch.setattr(os, "statvfs", lambda path: _Statvfs(os.ST_RDONLY))
    assert await watched.check() == "the disk that contains /nowhere is read-only"


async def test_a_disk_that_hangs_is_a_fault_and_is_asked_once_only(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, go_on = [], threading.Event()

    def hang(path: Path) -> DiskSpace:
        asked.append(path)
        assert go_on.wait(DEADLINE_S)
        return DiskSpace(100 * MIB, 200 * MIB, 50_000, 100_000)

    monkeypatch.setattr(disk_space, "measure_space", hang)
    monkeypatch.setattr(disk_space, "CHECK_TIMEOUT_S", 0.05)
    watched = DiskMonitor(Path("/"), 64, SystemClock(), lambda: None)
    try:
        assert (
            await asyncio.gather(watched.check(), watched.check()) == ["the disk that contains / is not responding"] * 2
        )
        assert await watched.check() == "the disk that contains / is not responding"
        await until(lambda: asked)
        assert len(asked) == 1
        assert describe(watched) == [("disk-pressure", False, "the disk that contains / is not responding")]
        go_on.set()
        async with asyncio.timeout(DEADLINE_S):
            while await watched.check():
                await asyncio.sleep(0.01)
    finally:
        go_on.set()
        watched.close()


def describe(monitor: DiskMonitor) -> list[tuple[str, bool, str]]:
    return [(condition.kind, condition.warning, condition.message) for condition in monitor.list_conditions()]


async def test_a_filling_disk_is_first_a_warning_and_then_pressure_and_neither_flaps(disk: list[DiskSpace]) -> None:
    changes = []
    monitor = DiskMonitor(Path("/"), 64, SystemClock(), lambda: changes.append((free_mb, describe(monitor))))
    for free_mb in (5000, 1064, 1063, 1100, 500, 64, 63, 0, 127, 128, 100, 1127, 1128):
        disk[0] = DiskSpace(free_mb * MIB, 10_000 * MIB, 50_000, 100_000)
        await monitor.check()
    warning = [("disk-pressure", True, "the disk that contains / is almost full: its free space fell below 1.1 GB")]
    pressure = [("disk-pressure", False, "the disk that contains / is full: its free space fell below 67.1 MB")]
    assert changes == [(1063, warning), (63, pressure), (128, warning), (1128, [])]


async def test_inodes_are_first_a_warning_and_then_pressure_and_neither_flaps(disk: list[DiskSpace]) -> None:
    changes = []
    monitor = DiskMonitor(Path("/"), 64, SystemClock(), lambda: changes.append((inodes, describe(monitor)[:1])))
    for inodes in (6000, 5999, 1000, 999, 1499, 1500, 6499, 6500):
        disk[0] = DiskSpace(100 * MIB, 200 * MIB, inodes, 100_000)
        await monitor.check()
    assert [(inodes, [condition[:2] for condition in conditions]) for inodes, conditions in changes] == [
        (5999, [("inode-pressure", True)]),
        (999, [("inode-pressure", False)]),
        (1500, [("inode-pressure", True)]),
        (6500, []),
    ]


async def test_a_separate_docker_disk_is_checked_and_the_worse_disk_is_reported(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    data_dir, docker_dir = Path("/"), Path("/proc")  # any two file systems
    free_mb = {data_dir: 500, docker_dir: 30}
    monkeypatch.setattr(disk_space, "measure_space", lambda path: DiskSpace(free_mb[path] * MIB, 10_000 * MIB, 0, 0))
    monitor = DiskMonitor(data_dir, 64, SystemClock(), lambda: None)
    monitor.list_docker_dirs = lambda: (Path("/not-visible"), docker_dir)
    assert (await monitor.check()).startswith("the disk that contains /proc is almost full: 31.5 MB is free")
    assert describe(monitor) == [
        ("disk-pressure", False, "the disk that contains /proc is full: its free space fell below 67.1 MB")
    ]
    free_mb[docker_dir] = 5000
    assert await monitor.check() == ""
    assert describe(monitor) == [
        ("disk-pressure", True, "the disk that contains / is almost full: its free space fell below 1.1 GB")
    ]


async def test_a_forecast_is_a_warning_until_the_disk_is_low_and_is_no_shortage(disk: list[DiskSpace]) -> None:
    monitor, diagnosis = DiskMonitor(Path("/"), 64, SystemClock(), lambda: None), DiskDiagnosis(kind="volume")
    await monitor.check()
    monitor.set_findings({Path("/"): "10 minutes"}, {Path("/"): diagnosis})
    forecast = "the disk that contains / is filling up, and could be full within 10 minutes"
    assert (describe(monitor), monitor.has_shortage()) == ([("disk-pressure", True, forecast)], False)
    disk[0] = DiskSpace(70 * MIB, 200 * MIB, 50_000, 100_000)
    await monitor.check()
    (condition,) = monitor.list_conditions()
    assert ("is almost full" in condition.message, condition.disk, monitor.has_shortage()) == (True, diagnosis, True)


@pytest.mark.parametrize(
    ("root_reserves_mb", "docker_dir", "inodes", "missing_mb"),
    [
        ([500], "/", 50_000, 896),
        ([0], "/", 50_000, 384),
        ([], "/", 50_000, 1024),
        ([0], "/proc", 50_000, 0),
        ([0], "/", 0, 0),
    ],
    ids=["ext4", "no reserve for root", "full since the start", "containers elsewhere", "no inodes"],
)
async def test_the_missing_space_includes_the_reserve_for_root(disk, root_reserves_mb, docker_dir, inodes, missing_mb):
    monitor = DiskMonitor(Path("/"), 64, SystemClock(), lambda: None)
    monitor.list_docker_dirs = lambda: [Path(docker_dir)]
    monitor.set_findings({}, {Path("/"): DiskDiagnosis()})
    for reserve_mb in root_reserves_mb:
        disk[0] = DiskSpace(5000 * MIB, 10_000 * MIB, 50_000, 100_000, (5000 + reserve_mb) * MIB)
        await monitor.check()
    disk[0] = DiskSpace(0, 10_000 * MIB, inodes, 100_000, 0)
    await monitor.check()
    assert monitor.list_conditions()[0].disk.missing_bytes == missing_mb * MIB
