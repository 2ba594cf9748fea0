"""A cluster of test hosts that was installed with `cloudless node add`, as the manual describes.

The installed hosts are cached, so consecutive scenarios install the cluster only once for each version of the source.
"""

from __future__ import annotations

import datetime
import hashlib
import json
import os
import shutil
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from tests.architecture.tree import ROOT
from tests.faults.hosts.directory_lock import lock_directory
from tests.faults.hosts.host import SMALL_HOST, Host, HostSize, create_network, delete_network
from tests.faults.hosts.root_image import BUSYBOX_ARCHIVE, CACHE, CLIENT_PYTHON, ROOT_IMAGE, SSH_KEY
from tests.faults.rig.trial import Trial
from tests.integration.earlier_release import unpack
from tests.waiting import DEADLINE_S, wait_until

IMAGE = "busybox:test"
CLI_TIMEOUT_S = 900
SSH_OPTIONS = tuple(
    f"--ssh-option={option}"
    for option in ("-F /dev/null", f"-i {SSH_KEY}", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null")
)
_COORDINATOR_NAME = "coordinator.cloudless"
_CLI = (str(CLIENT_PYTHON), "-P", "-m", "cloudless.cli.main")


class HostCluster:
    """The hosts h1, h2 and so on, each of which is a coordinator and a node, and an admin's CLI.

    With `release`, the hosts and the CLI run that earlier release instead of this checkout.
    """

    def __init__(self, trial: Trial, release: str = "", host_count: int = 3, host_size: HostSize = SMALL_HOST) -> None:
        self._trial = trial
        self._source = unpack(trial.root / "release", release) if release else ROOT
        self._cache_prefix = f"cluster{release}_{host_count}x{host_size.disk_mib}"
        self._directory = trial.root / "cluster"
        hosts = (Host(number, self._directory, host_size) for number in range(1, host_count + 1))
        self.hosts = {host.name: host for host in hosts}
        self._environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self._directory / "admin"),
            "PYTHONPATH": str(self._source),
            "LANG": "C.UTF-8",
            "CLOUDLESS_ETCD_BIN": str(trial.etcd_binary),
            "DOCKER_HOST": f"unix://{self._directory}/absent.sock",  # The CLI must not use this machine's engine.
        }

    def start(self) -> None:
        create_network()
        self._trial.closing(delete_network)
        self._trial.closing(self._close)
        snapshot = CACHE / f"{self._cache_prefix}-{_hash_source(self._source)}"
        with lock_directory(CACHE):
            if snapshot.exists():
                _copy(snapshot, self._directory)
            else:
                self._install()
                self._save_snapshot(snapshot)
        self._boot()
        wait_until(self._is_ready)
        self._trial.note("the cluster is ready")

    def use_current_cli(self) -> None:
        """Prepare for an upgrade, which looks for a newer etcd on an empty local mirror."""
        self._environment["PYTHONPATH"] = str(ROOT)
        for host in self.hosts.values():
            host.run("echo CLOUDLESS_ETCD_RELEASE_URL=file:///var/empty >>/etc/cloudless/coordinator.env")

    def set_cli_variable(self, name: str, value: str) -> None:
        self._environment[name] = value

    def replace_all_machines(self) -> None:
        """Boot every host from a new Debian installation, and give the admin an empty home directory."""
        self._close()
        shutil.rmtree(self._directory / "admin", ignore_errors=True)
        (self._directory / "admin").mkdir(parents=True)
        for host in self.hosts.values():
            host.install_new_disk()
        self._boot()

    def run(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run the CLI."""
        return subprocess.run(
            [*_CLI, *arguments],
            input=stdin,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=CLI_TIMEOUT_S,
        )

    def spawn(self, *arguments: str, log: Path, cwd: Path | None = None) -> subprocess.Popen[bytes]:
        """Start the CLI in the background, and write its output to `log`."""
        with log.open("wb") as output:
            return subprocess.Popen(
                [*_CLI, *arguments],
                cwd=cwd or log.parent,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

    def cli(self, *arguments: str, stdin: str = "") -> str:
        """Run the CLI, require that it succeeds, and return its output."""
        result = self.run(*arguments, stdin=stdin)
        assert result.returncode == 0, f"`cloudless {' '.join(arguments)}` failed: {result.stdout}{result.stderr}"
        return result.stdout

    def find_json(self, *arguments: str) -> Any:
        """Return the JSON output of a command, or None if no coordinator responded."""
        output = self.run(*arguments, "-o", "json").stdout
        return json.loads(output) if output else None

    def get_api(self, path: str) -> Any:
        """Send a GET request to the HTTP API with the admin's certificate, and require that it succeeds."""
        config = self._directory / "admin/.config/cloudless"
        context = json.loads((config / "contexts.json").read_text())["contexts"]["default"]
        address, _, grpc_port = context["coordinators"][0].rpartition(":")
        tls = ssl.create_default_context(cafile=config / "contexts/default/roots.pem")
        tls.load_cert_chain(config / "contexts/default/identity.pem")
        with closing(HTTPConnection(_COORDINATOR_NAME)) as connection:
            plain = socket.create_connection((address, int(grpc_port) + 1), DEADLINE_S)
            connection.sock = tls.wrap_socket(plain, server_hostname=_COORDINATOR_NAME)
            connection.request("GET", path)
            response = connection.getresponse()
            assert response.status == HTTPStatus.OK, f"GET {path} failed: {response.read()!r}"
            return json.load(response)

    def find_status(self) -> dict[str, Any] | None:
        return self.find_json("cluster", "status")

    def list_container_starts(self) -> list[str]:
        """Return the start times of the running containers. Docker also reveals a stop by the fence watchdog."""
        command = "docker ps -q | sort | xargs -r docker inspect -f '{{.State.StartedAt}}'"
        return [host.run(command) for host in self.hosts.values()]

    def _is_ready(self) -> bool:
        status = self.find_status()
        return status is not None and status["health"] == "ok" and status["nodesReady"] == len(self.hosts)

    def _boot(self) -> None:
        for host in self.hosts.values():
            host.switch_on()
        for host in self.hosts.values():
            host.wait_until_booted()

    def _install(self) -> None:
        self.replace_all_machines()
        for host in self.hosts.values():
            host.run(f"docker import {BUSYBOX_ARCHIVE} {IMAGE}")
        targets = [f"root@{host.address}" for host in self.hosts.values()]
        plain_text = ["--encryption=off"] if self._source == ROOT else []  # Earlier releases do not encrypt here.
        self.cli("node", "add", "--new-cluster", "--with-agent", *plain_text, *SSH_OPTIONS, *targets)
        with ThreadPoolExecutor() as pool:
            list(pool.map(Host.power_off, self.hosts.values()))

    def _save_snapshot(self, snapshot: Path) -> None:
        for outdated in CACHE.glob(f"{self._cache_prefix}-*"):
            shutil.rmtree(outdated)
        _copy(self._directory, snapshot.with_suffix(".partial"))
        snapshot.with_suffix(".partial").rename(snapshot)

    def _close(self) -> None:
        for host in self.hosts.values():
            try:
                host.save_journal()
            finally:
                host.cut_power(drop_unflushed_writes=False)


def _copy(source: Path, target: Path) -> None:
    subprocess.run(["cp", "--archive", "--reflink=auto", source, target], check=True)


def _hash_source(source: Path) -> str:
    """Return a hash of the code that is installed. It includes the date, because the hosts' certificates expire."""
    digest = hashlib.sha256(f"{ROOT_IMAGE} {datetime.datetime.now(datetime.UTC).date()}".encode())
    patterns = ("cloudless/*.txt", "cloudless/**/*.py", "cloudless/**/*.sh", "etcd/**/*.py", "console/src/**/*.*")
    for path in sorted(path for pattern in patterns for path in source.glob(pattern)):
        digest.update(path.read_bytes())
    return digest.hexdigest()[:12]
