"""A Compose project on a distant server, and the timing of the commands that both tools have.

Each service has its own build context and volume. It counts its starts in the volume, and serves that number with its
version, so every response shows which code runs and whether the container was restarted.
"""

from __future__ import annotations

import asyncio
import json
import secrets
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.bench.deploy.laptop import require_buildkit
from tests.bench.deploy.prober import PROBE_INTERVAL_S, ROUTE_HOST, Observation, observe
from tests.bench.peers.rounds import Command

BASE_IMAGE = "bench/base:1"
_SERVER = (
    "trap 'exit 0' TERM; echo $$ >/tmp/server.pid; seq 100 | sed 's/^/line /'; echo >>/data/starts; "
    'echo "$(cat /app/version) $(wc -l </data/starts)" >/data/version; httpd -f -p 8000 -h /data & wait'
)
_DOCKERFILE = f"FROM {BASE_IMAGE}\nCMD {json.dumps(['sh', '-c', _SERVER])}\nCOPY version /app/version\n"
_LOG_LINES = 20
_COMMAND_TIMEOUT_S = 900.0
_RESPONSE_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class Target:
    """Where a tool deploys. Services have routes if `has_proxy`, and otherwise consecutive ports from `port` on."""

    compose: Command
    host: str
    port: int
    has_proxy: bool


class Project:
    """The methods `time_*` return seconds, and raise RuntimeError if the command's result is wrong.

    `ps`, `logs` and `up` apply to all services. The other commands and the code changes apply to `web`.
    """

    def __init__(self, directory: Path, size: int, target: Target) -> None:
        self.name = directory.name
        self.directory = directory
        self.services = ["web", *(f"app{number:02}" for number in range(1, size))]
        self._target = target
        self._versions: list[str] = []
        self._starts = 0
        for service in self.services:
            (directory / service).mkdir(parents=True)
            (directory / service / "Dockerfile").write_text(_DOCKERFILE)
            (directory / service / "version").write_text(f"{service}\n")
        services = {service: self._build_service(service, number) for number, service in enumerate(self.services)}
        project = {"services": services, "volumes": dict.fromkeys(self.services)}
        (directory / "compose.yaml").write_text(json.dumps(project, indent=2))

    def deploy(self) -> None:
        self._change_code()
        _, output = self.time_command(self._target.compose, "up", "-d", "--build")
        require_buildkit(self.name, output)
        self._starts += 1
        self._observe()

    def time_ps(self) -> float:
        elapsed_s, output = self._time_compose("ps")
        require(all(service in output for service in self.services), "`ps` omitted a service", output)
        return elapsed_s

    def time_logs(self) -> float:
        elapsed_s, output = self._time_compose("logs", "--tail", str(_LOG_LINES))
        require(output.count("line 100\n") == len(self.services), "`logs` omitted a service", output)
        require(output.count(" line ") == _LOG_LINES * len(self.services), "`logs` ignored --tail", output)
        return elapsed_s

    def time_exec(self) -> float:
        return self._time_reading("exec", "-T")

    def time_run(self) -> float:
        return self._time_reading("run", "--rm", "-T", "--no-deps")

    def time_cp(self) -> float:
        copy = self.directory / "copy"
        elapsed_s, output = self._time_compose("cp", "web:/app/version", copy.name)
        require(copy.read_text().strip() == self._versions[-1], "`cp` copied the wrong content", output)
        copy.unlink()
        return elapsed_s

    def time_unchanged(self) -> float:
        elapsed_s, _ = self._time_compose("up", "-d", "--build")
        self._observe()
        return elapsed_s

    def time_change(self) -> float:
        self._change_code()
        started_s, observation = self._observe_start("up", "-d", "--build")
        assert observation.first_new_s
        return observation.first_new_s - started_s

    def time_restart(self) -> float:
        return self._observe_start("restart", "web")[1].downtime_s

    def time_recreate(self) -> float:
        return self._observe_start("up", "-d", "--force-recreate", "web")[1].downtime_s

    def time_rollback(self) -> float:
        """Deploy a change, and return the time from `rollback` until the earlier version responds."""
        self.time_change()
        self._versions.pop()
        self._write_version()
        started_s, observation = self._observe_start("rollback")
        assert observation.first_new_s
        return observation.first_new_s - started_s

    def time_command(self, program: Command, *arguments: str) -> tuple[float, str]:
        """Run a program in the project's directory, and return its duration and output."""
        started_s = time.perf_counter()
        result = subprocess.run(
            [*program.words, *arguments], env=program.environment, cwd=self.directory, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=_COMMAND_TIMEOUT_S, check=False,
        )  # fmt: skip
        elapsed_s = time.perf_counter() - started_s
        require(result.returncode == 0, f"`{' '.join(arguments)}` failed for {self.name}", result.stdout)
        return elapsed_s, result.stdout

    def _time_compose(self, *arguments: str) -> tuple[float, str]:
        return self.time_command(self._target.compose, *arguments)

    def _time_reading(self, *arguments: str) -> float:
        elapsed_s, output = self._time_compose(*arguments, "web", "cat", "/app/version")
        require(self._versions[-1] in output, f"`{arguments[0]}` did not print the version", output)
        return elapsed_s

    def _observe_start(self, *arguments: str) -> tuple[float, Observation]:
        """Run a command that starts `web` once, and return its start time and the responses."""
        self._starts += 1
        with ThreadPoolExecutor(1) as pool:
            observing = pool.submit(self._observe)
            started_s = time.perf_counter()
            self._time_compose(*arguments)
            return started_s, observing.result()

    def _observe(self) -> Observation:
        expected = f"{self._versions[-1]} {self._starts}"
        probing = observe(self._target.host, [self._target.port], expected, PROBE_INTERVAL_S, self._get_route("web"))
        try:
            (observation,) = asyncio.run(asyncio.wait_for(probing, _RESPONSE_TIMEOUT_S))
        except TimeoutError:
            raise RuntimeError(f"{self.name} did not respond with the version and start count {expected}") from None
        return observation

    def _change_code(self) -> None:
        """Every version is unique, so no deployment finds its last layer in the build cache."""
        self._versions.append(secrets.token_hex(8))
        self._write_version()

    def _write_version(self) -> None:
        (self.directory / "web/version").write_text(f"{self._versions[-1]}\n")

    def _build_service(self, name: str, number: int) -> dict[str, Any]:
        service = {"build": name, "restart": "unless-stopped", "volumes": [f"{name}:/data"]}
        if self._target.has_proxy:
            route = {"host": self._get_route(name), "port": 8000, "tls": "none"}
            return {**service, "x-cloudless": {"ingress": [route]}}
        return {**service, "ports": [f"{self._target.port + number}:8000"]}

    def _get_route(self, service: str) -> str:
        return f"{service}.{self.name}.{ROUTE_HOST}"


def require(condition: bool, failure: str, output: str) -> None:
    if not condition:
        raise RuntimeError(f"{failure}:\n{output}")
