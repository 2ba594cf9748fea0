"""Apply seeded random faults to the hosts, while the applications receive records, releases and backups."""

from __future__ import annotations

import itertools
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from random import Random

from tests.faults.apps.application import Application, retry
from tests.faults.apps.project import Project
from tests.faults.hosts import faults
from tests.faults.hosts.host import Host
from tests.faults.scorecard.testbed import Testbed

DURATION_S = int(os.environ.get("CLOUDLESS_FAULTS_RANDOM_S", "1800"))
_FAULTS = ("power_cut", "disk_errors", "disk_hang", "system_hang", "docker_down", "docker_hang", "partition")
_DURATIONS_S = (5, 25, 60, 120)
_PAUSES_S = (5, 30, 60)
_WRITE_PAUSE_S = 10
_COMMAND_PAUSE_MAX_S = 360


class RandomFaults:
    def __init__(self, testbed: Testbed, seed: str) -> None:
        self._testbed = testbed
        self._seed = seed
        self._is_over = threading.Event()
        self._hosts = list(testbed.cluster.hosts.values())
        self._working_host = self._hosts[0]
        self._unflushed_periods_s: list[tuple[float, float]] = []

    def run(self) -> None:
        """Cause and repair one fault after another. The cluster may still be recovering from the previous one."""
        random, ends_s = Random(self._seed), time.monotonic() + DURATION_S
        try:
            while time.monotonic() < ends_s:
                (host,) = random.choices(self._hosts, [1 + _count_containers(host) for host in self._hosts])
                self._working_host = random.choice([other for other in self._hosts if other is not host])
                time.sleep(random.choice(_PAUSES_S))
                self._inject(random.choice(_FAULTS), host, random.choice(_DURATIONS_S))
        finally:
            self._is_over.set()

    def use(self, application: Application) -> None:
        """Use an application until the faults end, and require the records that no reported failover has discarded."""
        with ThreadPoolExecutor(1) as pool:
            commands = pool.submit(self._run_commands, application.project)
            written_s = self._write_records(application)
            commands.result()
        retry(lambda: _require_standbys(application.project))
        losses_s = [*self._unflushed_periods_s, *_list_reported_losses_s(application.project)]
        required = {
            record
            for record, (started_s, ended_s) in written_s.items()
            if not any(since_s <= ended_s and started_s <= until_s for since_s, until_s in losses_s)
        }
        application.unflushed -= required
        lost = written_s.keys() - retry(application.read_stored)
        print(f"    {application.project.name}: {len(written_s)} records, {len(required)} required, {len(lost)} lost")
        assert required, "the application accepted no record during the faults"
        missing = {record: time.ctime(written_s[record][0]) for record in sorted(lost & required)}
        assert not missing, f"no failover accounts for these records: {missing}"

    def _inject(self, name: str, host: Host, duration_s: float) -> None:
        print(f"    {time.strftime('%X')} {name} on {host.name} for {duration_s} s", flush=True)
        drops_writes, flushed_s = name in ("power_cut", "disk_errors"), time.time()
        if drops_writes:  # Several applications acknowledge uploads that they have not flushed.
            host.run("findmnt -rnt btrfs -o TARGET | xargs -r sync --file-system", check=False)
        with getattr(faults, name)(host):
            if drops_writes:
                self._unflushed_periods_s.append((flushed_s, time.time()))
            time.sleep(duration_s)

    def _write_records(self, application: Application) -> dict[str, tuple[float, float]]:
        """Return when the write of each acknowledged record started and ended."""
        written_s = {}
        for record in (f"random{number}" for number in itertools.count()):
            application.project.address = self._working_host.address
            application.unflushed.add(record)
            started_s = time.time()
            with suppress(Exception):
                application.write(record)
                written_s[record] = (started_s, time.time())
            if self._is_over.wait(_WRITE_PAUSE_S):
                break
        return written_s

    def _run_commands(self, project: Project) -> None:
        random = Random(f"{self._seed}-{project.name}")
        for release in itertools.count(2):
            if self._is_over.wait(random.uniform(0, _COMMAND_PAUSE_MAX_S)):
                return
            project.change_all_services(release)
            with suppress(AssertionError):  # A command may fail during a fault, and is not repeated.
                project.run(*random.choice((("up",), ("backup", "run", "--wait"))))


def _count_containers(host: Host) -> int:
    return len(host.run("pgrep containerd-shim", check=False).split())


def _require_standbys(project: Project) -> None:
    for volume in project.list_volumes():
        assert volume["standby"]["state"] == "READY", f"the standby of {volume['name']} is {volume['standby']}"


def _list_reported_losses_s(project: Project) -> list[tuple[float, float]]:
    failovers = (failover for volume in project.list_volumes() for failover in volume.get("failovers", ()))
    return [(int(failover["capturedAtMs"]) / 1000, int(failover["completedAtMs"]) / 1000) for failover in failovers]
