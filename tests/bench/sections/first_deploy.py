"""Measure the first deployment of a 450 MB image, and compare it with `docker save | ssh docker load`.

Every round generates a new base image, so no node has any of its layers. cloudless builds the project of the section
`deploy`, and is timed until all three services respond. The pipes are timed until Docker has loaded the base image.

On the fast link, the pipe goes to two hosts, one after the other. On the slow link, the laptop can send 50 Mbit/s, and
the pipe goes through gzip to one host. `--only fast` and `--only slow` select a link.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from tests.backup_servers import ssh_server
from tests.bench.bench import Bench
from tests.bench.deploy.base_images import load_base_image
from tests.bench.deploy.laptop import LAPTOP, describe_tools, prepare_tools
from tests.bench.deploy.project import Project
from tests.bench.figures import Figure, at_most, ratio
from tests.bench.peers.engines import NODES, Engines, wait_until_idle
from tests.bench.peers.isolation import require_engines, run_with_engines
from tests.bench.peers.ours import Ours
from tests.bench.peers.rounds import Command
from tests.integration.cluster import LocalCluster

SIZE_MB = 450
GOALS = {"fast": at_most(1.2, stretch=0.8), "slow": at_most(1.3, stretch=1.0)}
_LIMIT_LINK = "tc qdisc replace dev eth0 root tbf rate 50mbit burst 128kb latency 100ms"
_FIRST_PORT = 18000
_CALM_S = 2.0


async def measure(bench: Bench) -> list[Figure]:
    require_engines()
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as directory:
        tools = prepare_tools(Path(directory))
        bench.tool_versions.update(describe_tools(tools))
        return await run_with_engines((*NODES, LAPTOP), partial(_measure_inside, bench, tools))


def _measure_inside(bench: Bench, tools: dict[str, str], engines: Engines, cluster: LocalCluster) -> list[Figure]:
    figures = []
    with closing(cluster), ExitStack() as servers:
        ours = Ours(engines, cluster, _CALM_S)
        ours.start()
        compose = ours.command("compose", **tools, DOCKER_HOST=engines.daemons[LAPTOP].host)
        laptop = _Laptop(bench, engines, compose, {node: _serve_loads(engines, node, servers) for node in NODES[:2]})
        for link in filter(bench.wants, GOALS):
            if link == "slow":
                laptop.run(_LIMIT_LINK)
            ours_s, pipe_s = zip(*(laptop.measure_round(link, number) for number in range(bench.rounds)), strict=True)
            figures += build_figures(link, ours_s, pipe_s)
    return figures


def build_figures(link: str, ours_s: Sequence[float], pipe_s: Sequence[float]) -> list[Figure]:
    text = f"first deployment of a {SIZE_MB} MB image on the {link} link"
    return [
        Figure(f"{link}_cloudless", f"{text} (cloudless)", "s", tuple(ours_s)),
        Figure(f"{link}_pipe", f"{text} (pipe)", "s", tuple(pipe_s)),
        ratio(f"{link}_ratio", f"{text}, relative to the pipe", ours_s, pipe_s, GOALS[link]),
    ]


def _serve_loads(engines: Engines, node: str, servers: ExitStack) -> str:
    """Start sshd on a node, and return the command that sends its input to `docker load` there."""
    daemon, host = engines.daemons[node], engines.net.host_of(node)
    server = ssh_server(daemon.root / "ssh", f"docker --host {daemon.host} load --quiet", host)
    port = engines.net.call_at(node, partial(servers.enter_context, server))
    options = f"-T -F none -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile={daemon.root}/ssh/known_hosts"
    return f"ssh {options} -i {daemon.root}/ssh/client -p {port} {host}"


class _Laptop:
    def __init__(self, bench: Bench, engines: Engines, compose: Command, loaders: dict[str, str]) -> None:
        self._bench = bench
        self._engines = engines
        self._compose = Command(engines.net.command_at(LAPTOP, list(compose.words)), compose.environment)
        self._loaders = loaders

    def run(self, script: str) -> None:
        command = self._engines.net.command_at(LAPTOP, ["bash", "-o", "pipefail", "-c", script])
        result = subprocess.run(
            command,
            env=self._compose.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        if result.returncode:
            raise RuntimeError(f"`{script}` failed: {result.stderr}")

    def measure_round(self, link: str, number: int) -> tuple[float, float]:
        """Return the seconds of cloudless and of the pipe. The pipe runs first, because its image is easy to remove."""
        name, daemon = f"{link}-{number}", self._engines.daemons[LAPTOP]
        load_base_image(daemon, image := f"bench/{name}:1", SIZE_MB)
        pipe_s = self._time_pipes(image, link)
        project = Project(daemon.root / name, image, _FIRST_PORT, self._compose, self._engines.net.host_of(NODES[0]))
        _settle()
        deployment = project.deploy()
        self._bench.say(f"{link} link: cloudless {deployment.serving_s:.1f} s, pipe {pipe_s:.1f} s")
        if self._bench.verbose:
            self._bench.say(deployment.output)
        self.run(f"{shlex.join(self._compose.words)} -p {name} down")
        return deployment.serving_s, pipe_s

    def _time_pipes(self, image: str, link: str) -> float:
        nodes, compression = (NODES[:1], "gzip |") if link == "slow" else (NODES[:2], "")
        _settle()
        started_s = time.perf_counter()
        for node in nodes:
            self.run(f"docker save {image} | {compression} {self._loaders[node]}")
        elapsed_s = time.perf_counter() - started_s
        for node in nodes:
            self.run(f"docker --host {self._engines.daemons[node].host} image rm {image}")
        return elapsed_s


def _settle() -> None:
    os.sync()
    wait_until_idle()
