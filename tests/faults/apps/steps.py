"""The incidents of a row. After each, the applications must recover without help."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cloudless.core.versions import has_reached
from tests.faults.apps.application import Application, retry
from tests.faults.apps.checkouts import release_from_each_checkout
from tests.faults.apps.load import run_under_load
from tests.faults.apps.mistakes import follow_advice, make_mistakes, release_errors
from tests.faults.apps.project import COMMAND_TIMEOUT_S, Project, run_logged
from tests.faults.apps.random_faults import RandomFaults
from tests.faults.apps.typos import release_typos
from tests.faults.hosts.cluster import SSH_OPTIONS
from tests.faults.scorecard.testbed import Testbed
from tests.waiting import wait_until

ForEach = Callable[[Callable[[Application], object]], None]
"""Run an action concurrently for each application that has not failed."""
_UNFLUSHED_FILE = "/var/lib/unflushed"
_HASH_CLUSTER_KEY = "sha256sum /var/lib/cloudless/identity/cluster.key"
_ROTATION_PAUSE_S = 60


class Steps:
    """Each public method is the step with the same name in `rows.py`."""

    def __init__(self, testbed: Testbed, for_each: ForEach, backup_url: str, seed: str) -> None:
        self._testbed, self._cluster = testbed, testbed.cluster
        self._for_each = for_each
        self._backup_url = backup_url
        self._seed = seed
        self._run = partial(run_logged, testbed)
        self._victim, *self._survivors = self._cluster.hosts.values()
        self._recovery_key = str(testbed.directory / "recovery.key")
        self._target_dir = testbed.directory / "sftp/repository"
        self._sftp_key = str(testbed.directory / "sftp/client")

    def up(self) -> None:
        """Deploy to the first host, so that a single power cut affects every volume."""
        for host in self._survivors:
            self._run("node", "cordon", host.name)
        self._for_each(lambda application: application.install())
        for host in self._survivors:
            self._run("node", "uncordon", host.name)

    def upgrade(self) -> None:
        starts = self._cluster.list_container_starts()
        self._cluster.use_current_cli()
        self._run("upgrade", "--finish", "-y", *SSH_OPTIONS)
        self._for_each(lambda application: application.project.run("up"))
        assert self._cluster.list_container_starts() == starts, "the upgrade or the next `up` restarted a container"

    def protect(self) -> None:
        keys = ("--ssh-key-file", self._sftp_key, "--save-key", self._recovery_key)
        self._run("backup", "target", "add", "offsite", self._backup_url, *keys)
        self._for_each(lambda application: application.project.run("protect", "-y"))

    def login(self) -> None:
        """Sign in over SSH, first in the existing context and then as if on a new machine."""
        self._cluster.use_current_cli()
        self._run("login", "--ssh")
        self._run("login", "--ssh", "--as", "second", "-c", self._testbed.addresses[-1], *SSH_OPTIONS)
        assert self._cluster.find_json("whoami")["role"].endswith("ADMIN")

    def new_key(self, *options: str) -> None:
        old_key, self._recovery_key = self._recovery_key, f"{self._recovery_key}.new"
        self._run("backup", "key", "--check", old_key)
        self._run("backup", "key", "--replace", "--save-key", self._recovery_key, "-y", *options, *SSH_OPTIONS)
        self._run("backup", "key", "--check", self._recovery_key)
        wait_until(lambda: "RecoveryKeyRetired" in self._cluster.cli("events", "--audit", "1h"), 5, COMMAND_TIMEOUT_S)
        for repository in self._list_repositories():
            assert _read_master_key(repository, self._recovery_key), f"the new key does not open {repository}"
            assert not _read_master_key(repository, old_key), f"the old key still opens {repository}"

    def leaked_key(self) -> None:
        """The old key reveals the master keys, so none of them may encrypt a later backup."""
        exposed = {_read_master_key(repository, self._recovery_key) for repository in self._list_repositories()}
        starts = self._cluster.list_container_starts()
        self._rotate_credentials()
        assert self._cluster.list_container_starts() == starts, "the rotations restarted a container"
        self.new_key("--leaked")
        earlier = set(self._target_dir.rglob("snapshots/*"))
        self._for_each(lambda application: application.project.run("backup", "run", "--wait"))
        written = {path.parents[1] for path in set(self._target_dir.rglob("snapshots/*")) - earlier}
        assert len(written) > 1, "the state and the volumes were not backed up"
        assert exposed.isdisjoint(_read_master_key(repository, self._recovery_key) for repository in written)

    def crash(self) -> None:
        self._for_each(lambda application: _kill_containers(application.project))

    def release(self) -> None:
        self._for_each(_release)

    def typo(self) -> None:
        self._for_each(lambda application: release_typos(application.project))

    def checkouts(self) -> None:
        self._for_each(lambda application: release_from_each_checkout(application.project))

    def mistakes(self) -> None:
        self._for_each(lambda application: make_mistakes(application.project))

    def errors(self) -> None:
        self._for_each(lambda application: release_errors(application.project))

    def advice(self) -> None:
        self._for_each(lambda application: follow_advice(application.project))

    def power_cut(self) -> None:
        if self._survivors:
            self._run("cluster", "transfer-leader", self._victim.name)
            self._for_each(lambda application: self._wait_for_replication(application.project))
        else:
            self._victim.run("sync --file-system /var/lib")  # The kernel does this after about 30 seconds.
        self._for_each(lambda application: application.unflushed.add(application.add_record()))
        self._victim.run(f"echo lost >{_UNFLUSHED_FILE}")
        self._victim.cut_power()
        if self._survivors:
            self._for_each(Application.verify)
        self._victim.switch_on()
        self._victim.wait_until_booted()
        self._testbed.wait_for_nodes()
        assert "lost" not in self._victim.run(f"cat {_UNFLUSHED_FILE}", check=False), "an unflushed write survived"
        if not self._survivors:
            self._for_each(lambda application: application.repair())

    def random(self) -> None:
        self._for_each(lambda application: self._wait_for_replication(application.project))
        faults = RandomFaults(self._testbed, self._seed)
        with ThreadPoolExecutor(1) as pool:
            injection = pool.submit(faults.run)
            self._for_each(faults.use)
            injection.result()
        self._testbed.wait_for_nodes()

    def restore(self) -> None:
        self._for_each(_back_up)
        self._for_each(lambda application: _restore(application.project))

    def total_loss(self) -> None:
        self._for_each(lambda application: application.project.run("backup", "run", "--wait"))
        if has_reached(self._cluster.find_json("status")["featureLevel"], "0.13"):
            usage = self._run("node", "top", "--disk")
            assert all(kind in usage for kind in ("volume", "docker-images", "backups")), "the disk usage is incomplete"
        self._cluster.use_current_cli()
        self._cluster.replace_all_machines()
        self._testbed.configure_engines(self._testbed.images.registry)
        self._cluster.set_cli_variable("SFTP_KEY_FILE", self._sftp_key)
        source = ("--restore", self._backup_url, "--key-file", self._recovery_key)
        targets = (f"root@{address}" for address in self._testbed.addresses)
        self._run("cluster", "create", "-y", *source, *SSH_OPTIONS, *targets)

    def _rotate_credentials(self) -> None:
        """Follow the manual's procedure for a compromised coordinator."""
        old_cluster_key = self._victim.run(_HASH_CLUSTER_KEY)
        Path(self._sftp_key).unlink()
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self._sftp_key], check=True)
        self._run("ca", "rotate-key")
        self._run("ca", "rotate")
        for _ in range(2):
            time.sleep(_ROTATION_PAUSE_S)
            self._run("ca", "rotate", "--hurry", "--yes")
        self._run("backup", "target", "add", "offsite", self._backup_url, "--ssh-key-file", self._sftp_key)
        assert self._victim.run(_HASH_CLUSTER_KEY) != old_cluster_key, "the old disk has the current cluster key"

    def _list_repositories(self) -> list[Path]:
        return [config.parent for config in self._target_dir.rglob("config")]

    def _wait_for_replication(self, project: Project) -> None:
        written_at_ms = time.time() * 1000

        def require_current_standbys() -> None:
            for volume in project.list_volumes():
                name, standby = volume["name"], volume["standby"]
                assert volume["nodeId"] == self._victim.name, f"the loss of the host would not affect {name}"
                assert standby["state"] == "READY", f"the standby of {name} is {standby['state']}"
                assert int(standby["capturedAtMs"]) > written_at_ms, f"the standby of {name} is not updated"

        retry(require_current_standbys)


def _read_master_key(repository: Path, key_file: str) -> bytes:
    command = ["restic", "-r", repository, "--password-file", key_file, "--no-lock", "--no-cache", "cat", "masterkey"]
    return subprocess.run(command, capture_output=True, check=False).stdout


def _kill_containers(project: Project) -> None:
    processes = project.list_processes()
    assert len(processes) == len(project.list_services()), f"{len(processes)} containers are running"
    for host, pid in processes:
        host.run(f"kill -KILL {pid}")
    retry(lambda: _require_replaced(project, processes))


def _release(application: Application) -> None:
    project = application.project
    processes = project.list_processes()
    project.change_all_services()
    if application.is_released_under_load:
        run_under_load(application, partial(project.run, "up"))
    else:
        project.run("up")
    retry(lambda: _require_replaced(project, processes))


def _require_replaced(project: Project, processes: set) -> None:
    assert processes.isdisjoint(project.list_processes()), "an old container is still running"


def _back_up(application: Application) -> None:
    application.project.run("backup", "run", "--wait")
    application.reverted.add(application.add_record())


def _restore(project: Project) -> None:
    """In the examples, the database's volume is first, so the application restarts after it and has no stale cache."""
    for volume in project.list_volumes():
        project.run("backup", "restore", f"{project.name}/{volume['name']}", "-y", "--wait")
