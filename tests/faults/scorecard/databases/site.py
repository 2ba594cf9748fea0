"""PostgreSQL in the official images' layout, under pgbench and a client that records its commits."""

import json
import math
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

import yaml

from cloudless.agent.state.volumes import CLAIM_DATA
from tests.bench.postgres import find_programs
from tests.faults.apps.application import retry
from tests.faults.apps.project import PASSWORD, Project
from tests.faults.hosts.host import Host
from tests.faults.scorecard.testbed import Testbed
from tests.waiting import wait_until

PORT = 15432
MOUNT_PATHS = {15: "/var/lib/postgresql/data", 18: "/var/lib/postgresql"}
_CONNECTION = "connect_timeout=2 tcp_user_timeout=3000 keepalives_idle=1 keepalives_interval=1"
_BALANCED = "SELECT sum(abalance) = (SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_accounts"


class Commit(NamedTuple):
    sent_s: float
    acknowledged_s: float
    """Infinite if the connection failed."""


class DatabaseSite(Project):
    def __init__(self, testbed: Testbed, major: int) -> None:
        self.testbed, self.major = testbed, major
        self.image = f"{testbed.images.registry}/postgres:{major}"
        self.volume = "shop/db-data"
        self.commits: dict[int, Commit] = {}
        super().__init__(testbed, "shop")

    def build_services(self) -> dict[str, Any]:
        database = {
            "image": self.image,
            "restart": "always",
            "environment": {"POSTGRES_USER": "app", "POSTGRES_PASSWORD": PASSWORD},
            "ports": [f"0.0.0.0:{PORT}:5432"],
            "volumes": [f"db-data:{MOUNT_PATHS[self.major]}"],
        }
        return {"db": database}

    def copy_files(self) -> None:
        self.directory.mkdir()
        (self.directory / "compose.yaml").write_text(
            yaml.safe_dump({"services": self.build_services(), "volumes": {"db-data": None}})
        )

    def install(self, *protect_options: str, scale: int = 2) -> None:
        self.deploy(scale)
        self.add_target()
        self.run("protect", "-y", *protect_options)

    def deploy(self, scale: int) -> None:
        self.run("up")
        retry(lambda: self.query("CREATE TABLE commits (id int PRIMARY KEY)"))
        self.run_client("pgbench", "--initialize", "--init-steps=dtGp", f"--scale={scale}")

    def add_target(self) -> None:
        self.testbed.add_backup_target("offsite", "--save-key", str(self.directory.with_name("recovery.key")))

    def run_client(self, program: str, *arguments: str) -> str:
        result = subprocess.run(self._build_command(program, *arguments), capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def query(self, sql: str) -> list[str]:
        return self.run_client("psql", "-XAtqc", sql).split()

    def read_ids(self) -> set[int]:
        return set(map(int, retry(lambda: self.query("SELECT id FROM commits"))))

    def list_lost(self, since_s: float) -> list[Commit]:
        acknowledged = {
            id: commit for id, commit in self.commits.copy().items() if since_s <= commit.acknowledged_s < math.inf
        }
        return [acknowledged[id] for id in sorted(acknowledged.keys() - self.read_ids())]

    def get_volume(self) -> dict[str, Any]:
        return next(volume for volume in self.list_volumes() if volume["name"] == "db-data")

    def get_host(self) -> Host:
        return self.testbed.cluster.hosts[self.get_volume()["nodeId"]]

    def list_periods(self) -> list[tuple[int, int]]:
        """Return the first and the last whole second of each restorable period."""
        repositories = self.testbed.cluster.find_json("backup", "status", self.volume)["repositories"]
        periods = (period for info in repositories for period in info["restorablePeriods"])
        return sorted((int(period["fromMs"]) // 1000, int(period["untilMs"]) // 1000 - 1) for period in periods)

    def wait_for_archive(self) -> None:
        now_s = time.time()
        wait_until(lambda: any(until_s >= now_s for _, until_s in self.list_periods()), 4, 300)

    def wait_for_standby(self) -> None:
        wait_until(lambda: self.get_volume()["standby"]["state"] == "READY", 3, 300)

    def inspect_clone(self, second: int) -> tuple[set[int], bool]:
        """Start a clone under plain Docker, and check it. Return its commits, and whether `doomed` exists."""
        clone = json.loads(
            self.testbed.cluster.cli(
                "volume", "clone", self.volume, f"at-{second}", "--at", format_second(second), "-o", "json"
            )
        )
        host, psql = self.testbed.cluster.hosts[clone["nodeId"]], "docker exec clone psql -U app -XAtc"
        mount = f"/var/lib/cloudless-agent/volumes/{clone['id']}/{CLAIM_DATA}:{MOUNT_PATHS[self.major]}"
        host.run(f"docker run -d --name clone --network none -v {mount} {self.image}")
        try:
            ids = retry(lambda: host.run(f"{psql} 'SELECT id FROM commits'"))
            host.run("docker exec clone pg_amcheck -U app --install-missing --heapallindexed app")
            assert host.run(f"{psql} '{_BALANCED}'").strip() == "t", "the balances of pgbench differ"
            return set(map(int, ids.split())), bool(host.run(f"{psql} 'SELECT 1' doomed", check=False))
        finally:
            host.run("docker rm -fv clone")
            self.run("volume", "delete", f"shop/at-{second}", "--purge", "-y")

    def inspect_preview(self, second: int) -> set[int]:
        """Return the commits in a preview."""
        self.run("preview", "enable", self.name, "--domain", "preview.test", "--volume", "db-data", "-y")
        self.run("up", "--preview", "rescue", "--with-data", "--at", format_second(second))
        query = ("psql", "-U", "app", "-XAtc", "SELECT id FROM commits")
        output = retry(lambda: self.run("exec", "--preview", "rescue", "-T", "db", *query))
        self.run("down", "--preview", "rescue")
        return {int(line) for line in output.splitlines() if line.isdigit()}

    def list_clients(self) -> list[Callable[[threading.Event], None]]:
        return [self._write, self._run_pgbench]

    def find_success(self, after_s: float) -> float | None:
        """Return the first time after `after_s` at which a user of the site was served."""
        return next((at_s for _, at_s in self.commits.copy().values() if after_s < at_s < math.inf), None)

    @contextmanager
    def under_load(self) -> Iterator[None]:
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            clients = [pool.submit(client, stop) for client in self.list_clients()]
            try:
                yield
            finally:
                stop.set()
        for client in clients:
            client.result()

    def _write(self, stop: threading.Event) -> None:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        while not stop.wait(0.2):
            command = self._build_command("psql", "-XAt", "-vON_ERROR_STOP=1")
            with subprocess.Popen(command, bufsize=0, **pipes) as psql, suppress(BrokenPipeError):
                while not stop.wait(0.02):
                    id, sent_s = len(self.commits), time.time()
                    self.commits[id] = Commit(sent_s, math.inf)
                    psql.stdin.write(f"INSERT INTO commits VALUES ({id});\n".encode())
                    if not psql.stdout.readline():
                        break
                    self.commits[id] = Commit(sent_s, time.time())

    def _run_pgbench(self, stop: threading.Event) -> None:
        while not stop.wait(0.2):
            subprocess.run(self._build_command("pgbench", "-n", "-c2", "-R50", "-T5"), capture_output=True, check=False)

    def _build_command(self, program: str, *arguments: str) -> list[str]:
        connection = f"host={self.address} port={PORT} user=app password={PASSWORD} {_CONNECTION}"
        return [str(find_programs() / program), *arguments, connection]


def format_second(second: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%SZ", time.gmtime(second))
