"""Upgrade Synapse's database from PostgreSQL 15 to 18 while a client writes, and kill a process at each step."""

import itertools
import re
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

from tests.faults.apps.application import retry
from tests.faults.apps.project import COMMAND_TIMEOUT_S, Project
from tests.faults.apps.quick_start import replace_text
from tests.faults.apps.web_applications import Synapse
from tests.faults.scorecard.databases.site import format_second
from tests.faults.scorecard.row import Score
from tests.faults.scorecard.testbed import Testbed
from tests.waiting import wait_until

_STEPS = {"rehearsal": "converting a copy", "conversion": "converting the stopped", "switch": "conversion of the data"}
_VICTIMS = ("client", "leader", "agent")
_UNITS = {"leader": "cloudless-coordinator", "agent": "cloudless-agent"}
_CONFLICT = 5


def measure_upgrades(testbed: Testbed, score: Score) -> None:
    upgrade = _Upgrade(testbed)
    upgrade.install()
    first_second, first_messages = upgrade.write_first_messages()
    for step, victim in (*itertools.product(_STEPS, _VICTIMS), ("", "")):
        before = upgrade.read_messages()
        with upgrade.writing() as acknowledged:
            exit_code = upgrade.run(step, victim)
        assert before | acknowledged.keys() <= upgrade.read_messages(), f"messages were lost ({victim}, {step})"
        score.acknowledged_writes += len(acknowledged)
        major = upgrade.read_major()
        print(f"    {victim or 'nothing'} killed, {step}: exit code {exit_code}, PostgreSQL {major}", flush=True)
        assert major == 18 or (victim and exit_code), "the command did not upgrade the database"
        if victim and major == 18:
            upgrade.roll_back(before)
    upgrade.require_protection()
    upgrade.restore_old_version(first_second, first_messages)
    gap_s = max(later - earlier for earlier, later in itertools.pairwise(acknowledged.values()))
    score.notes.append(
        f"None of {score.acknowledged_writes} messages was lost. Without a kill, writes paused for {gap_s:.0f} s."
    )


class _Upgrade:
    def __init__(self, testbed: Testbed) -> None:
        self._testbed = testbed
        self._project = Project(testbed, "synapse")
        self._synapse = Synapse(self._project)
        self._numbers = itertools.count()

    def install(self) -> None:
        project, file = self._project, self._project.directory / "compose.yaml"
        self._synapse.install()
        self._testbed.add_backup_target("offsite", "--save-key", str(self._testbed.directory / "recovery.key"))
        project.run("protect", "-y")
        replace_text(file, "postgres:15", "postgres:18")
        assert "at /var/lib/postgresql," in project.run("up", "--upgrade-data", exit_code=_CONFLICT)
        replace_text(file, "/var/lib/postgresql/data", "/var/lib/postgresql")
        assert "--upgrade-data" in project.run("up", exit_code=_CONFLICT)

    def write_first_messages(self) -> tuple[int, set[str]]:
        """Return a second at whose end the database has exactly the returned messages."""
        with self.writing():
            pass
        second = int(time.time())
        wait_until(lambda: time.time() >= second + 1, 0.1, 10)
        return second, self.read_messages()

    def restore_old_version(self, second: int, expected: set[str]) -> None:
        restore = ("backup", "restore", "synapse/db-data", "--at", format_second(second), "-y", "--wait")
        assert "cloudless rollback" in self._project.run(*restore, exit_code=_CONFLICT)
        self.roll_back(expected)
        assert "would get PostgreSQL" not in self._project.run(*restore)
        assert (self.read_major(), self.read_messages()) == (15, expected)

    def run(self, step: str, victim: str) -> int:
        cluster, log = self._testbed.cluster, self._testbed.directory / f"upgrade-{step}-{victim}.log"
        host = cluster.hosts[self._get_volume()["nodeId"]]
        self._project.run("cluster", "transfer-leader", host.name)
        process = cluster.spawn("up", "--upgrade-data", log=log, cwd=self._project.directory)
        try:
            if victim:
                wait_until(
                    lambda: _STEPS[step] in log.read_text() or process.poll() is not None, 0.02, COMMAND_TIMEOUT_S
                )
                assert process.poll() is None, f"the command ended early; see {log.name}"
                time.sleep(0 if step == "switch" else 3)
            if victim == "client":
                process.kill()
            elif victim:
                host.run(f"systemctl kill --kill-who=main -s KILL {_UNITS[victim]}")
            exit_code = process.wait(COMMAND_TIMEOUT_S)
        finally:
            process.kill()
        self._testbed.wait_for_nodes()
        wait_until(lambda: self._get_volume()["state"] == "IN_USE", 2, 300)
        return exit_code

    def roll_back(self, required: set[str]) -> None:
        assert "PostgreSQL 15 data" in self._project.run("rollback", "--dry-run")
        self._project.run("rollback", "--accept=database-version", "--accept=empty-volume")
        assert self.read_major() == 15
        assert required <= self.read_messages()
        self._project.run("compose", "restart", "synapse")  # Its caches refer to the later messages.

    def require_protection(self) -> None:
        wait_until(lambda: self._get_volume()["standby"]["state"] == "READY", 3, 300)
        wait_until(lambda: "restored to any second" in self._project.run("protect", "--check"), 5, 300)

    def read_major(self) -> int:
        return int(self._query("SHOW server_version_num")) // 10_000

    def read_messages(self) -> set[str]:
        return set(re.findall(r"record\d+", self._query("SELECT json FROM event_json")))

    @contextmanager
    def writing(self) -> Iterator[dict[str, float]]:
        """The block starts and ends with an acknowledged message."""
        acknowledged, stop = {}, threading.Event()

        def write() -> None:
            self._synapse.write(record := f"record{next(self._numbers)}")
            acknowledged[record] = time.monotonic()

        def repeat() -> None:
            while not stop.wait(0.5):
                with suppress(OSError):
                    write()

        retry(write)
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(repeat)
            try:
                yield acknowledged
                retry(write)
            finally:
                stop.set()
        writer.result()

    def _get_volume(self) -> dict[str, Any]:
        return retry(self._project.list_volumes)[0]

    def _query(self, sql: str) -> str:
        return retry(
            lambda: self._testbed.cluster.cli(
                "exec", "-p", "synapse", "-T", "db", "psql", "-U", "synapse", "-XAtc", sql
            )
        )
