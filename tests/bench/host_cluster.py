"""Take the measurements of the section `hosts`. The arguments are the output file, the scale and the steps."""

from __future__ import annotations

import itertools
import json
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml

from cloudless.etcd import binary_lookup
from tests import postgresql
from tests.bench.bench import Bench
from tests.bench.first_protection import BenchShop
from tests.faults.apps import image_cache
from tests.faults.hosts import faults
from tests.faults.hosts.cluster import IMAGE
from tests.faults.hosts.host import HostSize
from tests.faults.rig.scenario import Scenario
from tests.faults.rig.trial import Trial
from tests.faults.scorecard.databases.site import DatabaseSite
from tests.faults.scorecard.testbed import Testbed
from tests.waiting import wait_until

IDLE_S, SETTLING_S, INTERVAL_S = 60, 40, 10
RESTARTS = 3
BASELINE = "0.13.0"
_FIRST_PORT = 15432
_PROTECTED = {"x-cloudless": {"protect": {"failover": "auto"}}}


class HostBench:
    def __init__(self, bench: Bench, testbed: Testbed, values: dict[str, list[float]]) -> None:
        self._bench, self._testbed, self._values = bench, testbed, values
        self._cluster = testbed.cluster
        self._hosts = list(testbed.cluster.hosts.values())

    def measure_volumes(self, suffix: str = "") -> None:
        self._measure_idle(f"empty{suffix}", 0)
        names = [f"v{number}" for number in range(self._bench.size(20))]
        service = {"image": IMAGE, "pull_policy": "never", "command": "sleep 9999", "stop_signal": "SIGKILL"}
        services = {name: {**service, "volumes": [f"{name}:/data"]} for name in names}
        with self._using_first_host():
            self._deploy("idle", {"services": services, "volumes": dict.fromkeys(names, _PROTECTED)})
        self._measure_idle(f"volumes{suffix}", len(names))
        self._cluster.cli("compose", "-p", "idle", "down", "--volumes", "--purge", "--yes")

    def measure_protection(self, suffix: str = "") -> None:
        shop = BenchShop(self._testbed)
        shop.deploy()
        protection = shop.protect()
        self._bench.say(protection.output)
        self._record(f"protect{suffix}", protection.duration_s)
        self._record(f"protect_lines{suffix}", protection.line_count)

    def measure_restart(self) -> None:
        host, project = self._hosts[0], self._build_database(_FIRST_PORT - 1, None)
        with self._using_first_host():
            self._deploy("slow", project)
        self._time_restarts("restart", _FIRST_PORT - 1, lambda: self._cluster.cli("compose", "-p", "slow", "restart"))
        self._cluster.cli("compose", "-p", "slow", "down", "--volumes", "--purge", "--yes")
        shutil.copy(shutil.which("docker-compose"), host.get_path("/usr/local/bin"))
        host.get_path("/srv/compose.yaml").write_text(yaml.safe_dump(project))
        compose = "systemd-run --quiet --wait --pipe docker-compose -f /srv/compose.yaml"
        host.run(f"systemctl stop cloudless-agent cloudless-coordinator; {compose} up -d")
        self._time_restarts("restart_baseline", _FIRST_PORT - 1, lambda: host.run(f"{compose} restart"))
        host.run(f"{compose} down; systemctl start cloudless-coordinator cloudless-agent")
        self._testbed.wait_for_nodes()

    def measure_projects(self) -> None:
        ports = range(_FIRST_PORT, _FIRST_PORT + self._bench.size(10))
        with self._using_first_host(), ThreadPoolExecutor(3) as pool:
            list(pool.map(lambda port: self._deploy(f"db{port}", self._build_database(port, _PROTECTED)), ports))
        self._measure_idle("projects", len(ports))
        self._cluster.cli("cluster", "transfer-leader", self._hosts[0].name)
        time.sleep(INTERVAL_S)
        started_s = time.monotonic()
        with faults.power_cut(self._hosts[0]):
            wait_until(lambda: all(_accepts_clients(self._hosts[1].address, port) for port in ports), 0.5)
            self._record("recovery", time.monotonic() - started_s)

    def measure_streaming(self) -> None:
        """Each run lasts a minute, so that it includes an upload."""
        site = DatabaseSite(self._testbed, 15)
        site.install("--pitr", "off", scale=10)
        for window, runs in itertools.groupby(("off", "7d", "7d", "off", "off", "7d")):
            site.run("protect", "-y", "--pitr", window)
            site.run("backup", "verify", site.volume, "--wait")  # An automatic verification would disturb the run.
            for _ in runs:
                site.query("CHECKPOINT")
                output = site.run_client("pgbench", "--client=8", f"--time={self._bench.size(60)}")
                receivers = site.query("SELECT usename FROM pg_stat_replication WHERE state = 'streaming'")
                assert ("cloudless_wal" in receivers) == (window != "off"), f"--pitr {window} had no effect"
                self._record(
                    "streaming_baseline" if window == "off" else "streaming",
                    float(re.findall(r"tps = ([\d.]+)", output)[0]),
                )

    def _time_restarts(self, name: str, port: int, restart: Callable[[], object]) -> None:
        host = self._hosts[0]
        wait_until(lambda: _accepts_clients(host.address, port), 0.2)
        host.limit_cpu(0.25)
        for _ in range(RESTARTS):
            time.sleep(INTERVAL_S / 2)
            started_s = time.monotonic()
            with ThreadPoolExecutor(1) as pool:
                command = pool.submit(restart)
                wait_until(lambda: not _accepts_clients(host.address, port), 0.5)
                wait_until(lambda: _accepts_clients(host.address, port), 0.2)
                self._record(name, time.monotonic() - started_s)
                command.result()
            self._record(f"{name}_command", time.monotonic() - started_s)
        host.limit_cpu(None)

    def _measure_idle(self, name: str, volume_count: int) -> None:
        """Record the totals of all hosts."""
        if volume_count:
            wait_until(lambda: self._count_ready_standbys() == volume_count, 3)
        time.sleep(self._bench.size(SETTLING_S))
        old_snapshots, snapshots = self._list_snapshots(), set()
        before = self._read_counters()
        for _ in range(self._bench.size(IDLE_S)):
            time.sleep(1)
            snapshots |= self._list_snapshots()
        elapsed_s, cpu_s, written_bytes = (b - a for a, b in zip(before, self._read_counters(), strict=True))
        self._record(f"{name}_cpu", 100 * cpu_s / elapsed_s)
        self._record(f"{name}_writes", written_bytes / elapsed_s * 86_400 / 1e9)
        if cycles := volume_count * round(elapsed_s / INTERVAL_S):
            self._record(f"{name}_skipped", max(0.0, 1 - len(snapshots - old_snapshots) / cycles))

    def _read_counters(self) -> tuple[float, float, int]:
        cpu_s = sum(host.measure_cpu_s() for host in self._hosts)
        return time.monotonic(), cpu_s, sum(host.measure_written_bytes() for host in self._hosts)

    def _list_snapshots(self) -> set[str]:
        return {path.name for path in self._hosts[0].get_path("/var/lib/cloudless-agent/pool/snapshots").glob("*@*")}

    def _count_ready_standbys(self) -> int:
        volumes = self._cluster.find_json("volume", "list") or []
        return sum(volume.get("standby", {}).get("state") == "READY" for volume in volumes)

    @contextmanager
    def _using_first_host(self) -> Iterator[None]:
        for host in self._hosts[1:]:
            self._cluster.cli("node", "cordon", host.name)
        yield
        for host in self._hosts[1:]:
            self._cluster.cli("node", "uncordon", host.name)

    def _build_database(self, port: int, volume: dict[str, Any] | None) -> dict[str, Any]:
        database = {
            "image": f"{self._testbed.images.registry}/postgres:1",
            "restart": "always",
            "stop_signal": "SIGINT",
            "ports": [f"0.0.0.0:{port}:{postgresql.PORT}"],
            "volumes": ["data:/var/lib/postgresql"],
        }
        return {"services": {"db": database}, "volumes": {"data": volume}}

    def _deploy(self, name: str, project: dict[str, Any]) -> None:
        path = self._testbed.directory / f"{name}.yaml"
        path.write_text(json.dumps(project))
        self._cluster.cli("compose", "-f", str(path), "-p", name, "up", "-d")

    def _record(self, name: str, value: float) -> None:
        self._values[name].append(value)
        self._bench.say(f"{name}: {value:.2f}")


def _accepts_clients(address: str, port: int) -> bool:
    command = ["pg_isready", "--quiet", "--timeout=2", f"--host={address}", f"--port={port}", "--username=test"]
    return subprocess.run(command, check=False).returncode == 0


@contextmanager
def _run_testbed(release: str, *, with_app_images: bool = False) -> Iterator[Testbed]:
    trial = Trial(Scenario(()), Path(tempfile.mkdtemp(prefix="bench-hosts-")), binary_lookup.find().path)
    if with_app_images:
        (trial.root / "registry").symlink_to(image_cache.REGISTRY_STORAGE)
    try:
        testbed = Testbed(trial, release, host_size=HostSize(disk_mib=16384, memory_mib=4096))
        testbed.cluster.cli("network", "set", "--encryption", "off")
        yield testbed
    finally:
        trial.close()
    shutil.rmtree(trial.root)


def main(output: str, scale: str, *steps: str) -> None:
    bench, values = Bench(scale=float(scale)), defaultdict(list)
    if "streaming" in steps:
        with _run_testbed("", with_app_images=True) as testbed:
            HostBench(bench, testbed, values).measure_streaming()
    for release, suffix in (("", ""), (BASELINE, "_baseline")) if "protect" in steps else ():
        with _run_testbed(release) as testbed:
            HostBench(bench, testbed, values).measure_protection(suffix)
    if set(steps) - {"streaming", "protect"}:
        with _run_testbed("") as testbed:
            current = HostBench(bench, testbed, values)
            if "volumes" in steps:
                current.measure_volumes()
            if {"restart", "projects"}.intersection(steps):
                testbed.images.prepare_shop()
            if "restart" in steps:
                current.measure_restart()
            if "projects" in steps:
                current.measure_projects()
    if "volumes" in steps:
        with _run_testbed(BASELINE) as testbed:
            HostBench(bench, testbed, values).measure_volumes("_baseline")
    Path(output).write_text(json.dumps(values))


if __name__ == "__main__":
    main(*sys.argv[1:])
