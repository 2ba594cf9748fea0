"""Read shortage counters from the files of hosts with cgroup v1, v2 and both.

The contents were recorded on a hybrid host with Linux 6.18 and shortened. The files of the version 2 controllers follow
the kernel's documentation.
"""

import os
from dataclasses import replace

import pytest

from cloudless.adapters.docker import resource_usage
from cloudless.adapters.docker.container_config import LABEL_ATTEMPT, LABEL_TASK
from cloudless.adapters.docker.container_state import read_usage
from cloudless.adapters.host.shortage_counters import (
    find_container_cgroups,
    read_cgroup_counters,
    read_host_counters,
    sum_disk_bytes,
)
from cloudless.adapters.process.cgroups import TaskGroup
from cloudless.core.tasks.resource_usage import UNKNOWN, ShortageCounters

ID = "05e6fa64d2b36c4b78f1ad784d89f0acb4db2aab5bb9950079d569c76223edfe"
SYSTEMD, CGROUPFS = f"system.slice/docker-{ID}.scope", f"docker/{ID}"
ROOTLESS = f"user.slice/user-1000.slice/user@1000.service/user.slice/docker-{ID}.scope"
DISK_FILE = "blkio.throttle.io_service_bytes_recursive"


def format_pressure(total):
    return f"some avg10=0.00 avg60=0.00 avg300=0.00 total={total}\nfull avg10=0.00 avg60=0.00 avg300=0.00 total=3157\n"


PRESSURE = {
    "cpu.pressure": format_pressure(285758),
    "memory.pressure": format_pressure(0),
    "io.pressure": format_pressure(3418),
}
UNIFIED = PRESSURE | {"cgroup.events": "populated 1\nfrozen 0\n", "cpu.stat": "usage_usec 655558\nuser_usec 131837\n"}
V1 = {
    "cpu": {"cpu.stat": "nr_periods 12\nnr_throttled 7\nthrottled_time 620000000\nnr_bursts 0\nburst_time 0\n"},
    "memory": {
        "memory.stat": "cache 2220032\nworkingset_refault_anon 0\nworkingset_refault_file 110\ntotal_cache 2220032\n"
        "total_workingset_refault_anon 0\ntotal_workingset_refault_file 110\n",
        "memory.usage_in_bytes": "2871296\n",
        "memory.limit_in_bytes": "9223372036854771712\n",
    },
    "blkio": {DISK_FILE: "254:0 Read 147456\n254:0 Write 0\n254:0 Sync 147456\n254:0 Total 147456\nTotal 147456\n"},
}
V2 = UNIFIED | {
    "cpu.stat": "usage_usec 655558\nuser_usec 131837\nnr_periods 12\nnr_throttled 7\nthrottled_usec 620000\n",
    "memory.stat": "file 2220032\nworkingset_refault_anon 10\nworkingset_refault_file 100\nworkingset_restore_file 4\n",
    "memory.current": "2871296\n",
    "memory.max": "max\n",
    "io.stat": "8:16 \n8:0 rbytes=143360 wbytes=4096 rios=9 wios=1 dbytes=512 dios=1\n",
}
COUNTERS = ShortageCounters(12, 7, 0.285758, 0, 0.003418, 147456, 110 * os.sysconf("SC_PAGE_SIZE"))
WITHOUT_PRESSURE = replace(COUNTERS, cpu_wait_s=UNKNOWN, memory_wait_s=UNKNOWN, io_wait_s=UNKNOWN)


def write_files(directory, files):
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (directory / name).write_text(text)


def write_v1(root, cgroup=SYSTEMD, **hierarchies):
    for name, files in (V1 | hierarchies).items():
        write_files(root / "sys/fs/cgroup" / name / cgroup, files)


def write_v2(root, cgroup=SYSTEMD, files=V2):
    write_files(root / "sys/fs/cgroup", {"cgroup.controllers": "cpu io memory pids\n"})
    write_files(root / "sys/fs/cgroup" / cgroup, files)


def read_container(root):
    return read_cgroup_counters(find_container_cgroups(ID, root))


@pytest.mark.parametrize("cgroup", [SYSTEMD, CGROUPFS, ROOTLESS, f"apps.slice/docker-{ID}.scope", f"apps/{ID}"])
def test_a_container_is_found_with_every_driver(tmp_path, cgroup):
    write_v2(tmp_path, cgroup)
    assert read_container(tmp_path) == COUNTERS


@pytest.mark.parametrize("cgroup", [SYSTEMD, CGROUPFS])
def test_version_1_has_pressure_only_on_a_hybrid_host(tmp_path, cgroup):
    write_v1(tmp_path, cgroup)
    assert read_container(tmp_path) == WITHOUT_PRESSURE
    write_v1(tmp_path, cgroup, unified=UNIFIED)
    assert read_container(tmp_path) == COUNTERS


@pytest.mark.parametrize("cgroup", ["", "system.slice/docker.service", f"docker/{'f' * 64}"])
def test_the_cgroups_of_other_processes_are_not_read(tmp_path, cgroup):
    write_v2(tmp_path, cgroup)
    assert read_container(tmp_path) == ShortageCounters()


def test_an_empty_cgroup_has_no_pressure_reading(tmp_path):
    write_v1(tmp_path, unified=UNIFIED | {"cgroup.events": "populated 0\nfrozen 0\n"})
    assert read_container(tmp_path) == WITHOUT_PRESSURE


@pytest.mark.parametrize("text", [None, "", "some avg10=0.00\n", "some total=many\n", "\xff"])
def test_missing_or_malformed_pressure_files_are_unknown(tmp_path, text):
    files = V2 | dict.fromkeys(PRESSURE, text)
    write_v2(tmp_path, files={name: text for name, text in files.items() if text is not None})
    assert read_container(tmp_path) == WITHOUT_PRESSURE


def test_an_empty_list_of_devices_is_zero_only_in_version_2(tmp_path):
    write_v1(tmp_path / "v1", blkio={DISK_FILE: "Total 0\n"})
    write_v2(tmp_path / "v2", files=V2 | {"io.stat": ""})
    assert [read_container(tmp_path / version).disk_bytes for version in ("v1", "v2")] == [UNKNOWN, 0]


@pytest.mark.parametrize(("limit", "expected"), [("3000000\n", True), ("6000000\n", False)])
def test_the_page_cache_counts_toward_the_memory_limit(tmp_path, limit, expected):
    write_v1(tmp_path / "v1", memory=V1["memory"] | {"memory.limit_in_bytes": limit})
    write_v2(tmp_path / "v2", files=V2 | {"memory.max": limit})
    assert [read_container(tmp_path / version).is_at_memory_limit for version in ("v1", "v2")] == [expected] * 2


async def test_docker_supplies_the_throttling_of_a_container_whose_cgroups_are_not_visible():
    class Engine:
        async def call(self, request, about):
            return {"cpu_stats": {"throttling_data": {"periods": 12, "throttled_periods": 7, "throttled_time": 9}}}

    usage = await resource_usage._measure(Engine(), {"Id": "0" * 64, "Labels": {LABEL_TASK: "web", LABEL_ATTEMPT: "1"}})
    assert usage.counters == ShortageCounters(periods=12, throttled_periods=7)
    assert read_usage({}).counters == ShortageCounters()


@pytest.mark.parametrize(("docker_ns", "expected_s"), [(0, 0.655558), (None, 0.655558), (500_000_000, 0.5)])
def test_the_cgroup_supplies_the_cpu_time_that_docker_lacks(tmp_path, monkeypatch, docker_ns, expected_s):
    write_v2(tmp_path, files=UNIFIED)
    monkeypatch.setattr(resource_usage, "find_container_cgroups", lambda _: find_container_cgroups(ID, tmp_path))
    usage = read_usage({"cpu_stats": {"cpu_usage": {"total_usage": docker_ns}}})
    assert resource_usage._add_cgroup_counters(usage, ID).cpu_s == expected_s


def test_a_process_task_has_pressure_only_in_its_own_unified_cgroup(tmp_path):
    write_v1(tmp_path, "task", unified=UNIFIED)
    write_files(tmp_path / "v2", V2)
    hybrid = TaskGroup({name: tmp_path / "sys/fs/cgroup" / name / "task" for name in ("cpu", "memory")})
    unified = TaskGroup(dict.fromkeys(("cpu", "memory"), tmp_path / "v2"), frozenset({"cpu", "memory"}))
    assert hybrid.read_usage().counters == replace(WITHOUT_PRESSURE, disk_bytes=UNKNOWN)
    assert unified.read_usage().counters == replace(COUNTERS, disk_bytes=UNKNOWN)
    assert TaskGroup({}).read_usage().counters == ShortageCounters()


def test_the_disk_traffic_of_processes_is_unknown_if_one_is_unreadable(tmp_path):
    for pid in ("7", "8"):
        write_files(tmp_path / "proc" / pid, {"io": "rchar: 6976\nread_bytes: 4096\nwrite_bytes: 512\n"})
    assert sum_disk_bytes([7, 8, 9], tmp_path) == 9216
    (tmp_path / "proc/9").mkdir()
    assert sum_disk_bytes([7, 8, 9], tmp_path) == UNKNOWN


@pytest.mark.parametrize("mount", ["sys/fs/cgroup", "sys/fs/cgroup/unified"])
def test_the_root_cgroup_is_the_host_only_under_systemd(tmp_path, mount):
    assert read_host_counters(tmp_path) == ShortageCounters()
    write_files(tmp_path / mount, PRESSURE)
    write_files(tmp_path / "proc", {"stat": "cpu  44359 0 16403 142278 3145 0 1459 508 30 0\ncpu0 1 0 1 1 1 0 1 1\n"})
    write_files(tmp_path / "proc/pressure", {"cpu": format_pressure(9_000_000)})
    assert read_host_counters(tmp_path) == ShortageCounters(cpu_wait_s=9, cpu_ticks=208152, stolen_ticks=508)
    (tmp_path / "run/systemd/system").mkdir(parents=True)
    assert read_host_counters(tmp_path).cpu_wait_s == COUNTERS.cpu_wait_s
