"""A laptop and two distant servers: one runs cloudless, and the other runs only Docker and sshd."""

from __future__ import annotations

import compileall
import os
import shlex
import shutil
import socket
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tests import debian_docker
from tests.architecture.tree import ROOT
from tests.backup_servers import ssh_server
from tests.bench.bench import Lacking
from tests.bench.deploy.base_images import load_base_image
from tests.bench.deploy.laptop import LAPTOP
from tests.bench.peers.engines import NODES, Engines
from tests.bench.peers.ours import Ours
from tests.bench.peers.rounds import Command
from tests.bench.remote.project import BASE_IMAGE, Project, Target
from tests.integration.cluster import COORDINATORS, LocalCluster
from tests.integration.cluster_spec import enable_proxy
from tests.waiting import wait_until

ROUND_TRIP_MS = 50
SERVER, COMPOSE_SERVER = NODES[0], "compose"
HOSTS = (SERVER, COMPOSE_SERVER, LAPTOP)
_BACKUP_POLL_S = 3.0
_BACKUPS_TIMEOUT_S = 600.0
_CALM_S = 2.0
_FIRST_PORT = 18000
_PORTS_PER_PROJECT = 100
_SSH_SESSIONS = 500
"""With sshd's default of 10, Docker Compose would open further connections for twenty services."""


@dataclass(frozen=True, slots=True)
class Laptop:
    """The laptop's programs. `directory` contains the projects."""

    engines: Engines
    directory: Path
    cloudless: Command
    python: Command
    docker_compose: Command
    proxy_port: int

    def create_projects(self, size: int) -> dict[str, Project]:
        """Return the project of each tool."""
        net = self.engines.net
        ours = Command([*self.cloudless.words, "compose"], self.cloudless.environment)
        port = _FIRST_PORT + size * _PORTS_PER_PROJECT
        targets = {
            "cloudless": Target(ours, net.host_of(SERVER), self.proxy_port, has_proxy=True),
            "compose": Target(self.docker_compose, net.host_of(COMPOSE_SERVER), port, has_proxy=False),
        }
        return {tool: Project(self.directory / f"{tool}{size}", size, target) for tool, target in targets.items()}

    def wait_for_backups(self, project: Project) -> None:
        """Wait until each volume has a verified backup. The first backups would compete with both tools for CPU."""

        def is_verified() -> bool:
            _, output = project.time_command(self.cloudless, "backup", "list")
            verified = {line.split()[0] for line in output.splitlines() if " VERIFIED " in line}
            return verified >= {f"{project.name}/{service}" for service in project.services}

        wait_until(is_verified, _BACKUP_POLL_S, _BACKUPS_TIMEOUT_S)

    def measure_round_trip_ms(self) -> float:
        """Return the duration of a TCP handshake with the proxy, which runs once a project has a route."""
        net = self.engines.net
        with net.call_at(LAPTOP, socket.socket) as connection:
            started_s = time.perf_counter()
            connection.connect((net.host_of(SERVER), self.proxy_port))
            return 1000 * (time.perf_counter() - started_s)

    def write_launcher(self) -> Path:
        """Write a script that runs a command on the laptop from outside the sandbox, and return its path.

        In the command, DOCKER_HOST is the laptop's engine, and COMPOSE_HOST is the server of Docker Compose.
        """
        namespace = Path("/proc/self/ns/pid").stat().st_ino
        variables = {**self.cloudless.environment, "COMPOSE_HOST": self.docker_compose.environment["DOCKER_HOST"]}
        variables["PATH"] = f"{Path(sys.executable).parent}:{self.docker_compose.environment['PATH']}"
        command = self.engines.net.command_at(LAPTOP, ["env", "-i", *map("=".join, variables.items())])
        enter = f'nsenter --target "$(lsns --noheadings --output PID {namespace} | sort -n | xargs | cut -d" " -f1)"'
        script = f'exec {enter} --pid --mount --wd="$PWD" {shlex.join(command)} "$@"'
        return _write_script(self.directory / "on-laptop", script)


@contextmanager
def set_up(engines: Engines, cluster: LocalCluster, base_mb: int) -> Iterator[Laptop]:
    """Start the servers. The process needs the environment from `select_tools`."""
    directory, net = cluster.root / "projects", engines.net
    directory.mkdir()
    compileall.compile_dir(ROOT / "cloudless", quiet=1)  # An installed client has its bytecode.
    with ThreadPoolExecutor() as pool:
        builders = (engines.daemons[LAPTOP], engines.daemons[COMPOSE_SERVER])
        list(pool.map(partial(load_base_image, tag=BASE_IMAGE, size_mb=base_mb), builders))
    with closing(cluster), ExitStack() as servers:
        ours = Ours(engines, cluster, _CALM_S, coordinators=COORDINATORS[:1], nodes=[SERVER])
        enable_proxy(cluster.processes[SERVER])
        ours.start()
        net.add_latency(LAPTOP, ROUND_TRIP_MS)
        plugins = {"DOCKER_CONFIG": os.environ["DOCKER_CONFIG"]}
        cloudless = ours.command(**plugins, DOCKER_HOST=engines.daemons[LAPTOP].host)
        compose_environment = {**plugins, "HOME": str(cluster.root), **_serve_docker_over_ssh(engines, servers)}
        yield Laptop(
            engines=engines,
            directory=directory,
            cloudless=Command(net.command_at(LAPTOP, list(cloudless.words)), cloudless.environment),
            python=Command(net.command_at(LAPTOP, [sys.executable]), cloudless.environment),
            docker_compose=Command(net.command_at(LAPTOP, ["docker", "compose"]), compose_environment),
            proxy_port=cluster.processes[SERVER].ports["http"],
        )


def select_tools(directory: Path) -> dict[str, str]:
    """Return the variables that select Debian's newest Docker and Buildx, and the Compose in PATH. Raises Lacking.

    Debian's Compose 2.40 would recreate unchanged containers after every build on the containerd store.
    """
    try:
        environment = debian_docker.build_environment(debian_docker.NEWEST_SUITE)
    except FileNotFoundError as error:
        raise Lacking(f"this section {error}") from error
    compose = shutil.which("docker-compose")
    if compose is None:
        raise Lacking("this section needs docker-compose; run scripts/install-test-packages")
    plugins = directory / "cli-plugins"
    plugins.mkdir()
    (plugins / "docker-buildx").symlink_to(Path(environment["DOCKER_CONFIG"], "cli-plugins/docker-buildx"))
    (plugins / "docker-compose").symlink_to(compose)
    return {**environment, "DOCKER_CONFIG": str(directory)}


def _serve_docker_over_ssh(engines: Engines, servers: ExitStack) -> dict[str, str]:
    """Start sshd, and return the variables with which Docker reaches it through one shared connection."""
    daemon, host = engines.daemons[COMPOSE_SERVER], engines.net.host_of(COMPOSE_SERVER)
    directory = daemon.root / "ssh"
    command = f"exec {shutil.which('docker')} --host {daemon.host} system dial-stdio"
    empty_home = f"HOME={directory}"  # The shell profile of this machine's user would slow down every session.
    server = ssh_server(directory, command, host, MaxSessions=_SSH_SESSIONS, SetEnv=empty_home)
    port = engines.net.call_at(COMPOSE_SERVER, partial(servers.enter_context, server))
    options = {
        "IdentityFile": directory / "client",
        "UserKnownHostsFile": directory / "known_hosts",
        "StrictHostKeyChecking": "accept-new",
        "ControlMaster": "auto",
        "ControlPath": directory / "master",
        "ControlPersist": "yes",
    }
    (directory / "config").write_text("".join(f"{name} {value}\n" for name, value in options.items()))
    (directory / "bin").mkdir()
    _write_script(directory / "bin/ssh", f'exec {shutil.which("ssh")} -F {directory}/config "$@"')
    return {"PATH": f"{directory}/bin:{os.environ['PATH']}", "DOCKER_HOST": f"ssh://root@{host}:{port}"}


def _write_script(path: Path, command: str) -> Path:
    path.write_text(f"#!/bin/sh\n{command}\n")
    path.chmod(0o755)
    return path
