"""A Compose project with three services that share one Dockerfile, and the timing of its deployments."""

from __future__ import annotations

import asyncio
import json
import secrets
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.bench.deploy.prober import PROBE_INTERVAL_S, ROUTE_HOST, Observation, observe
from tests.bench.peers.rounds import Command

SERVICES = ("web", "api", "worker")
_SERVER = "trap 'exit 0' TERM; httpd -f -p 8000 -h /app & wait"
_FIRST_PROBE_INTERVAL_S = 0.1
_COMMAND_TIMEOUT_S = 900.0
_RESPONSE_TIMEOUT_S = 120.0


@dataclass(frozen=True, slots=True)
class Deployment:
    """One run of `compose up`. `serving_s` and `returned_s` are measured from the start of the command."""

    serving_s: float
    returned_s: float
    observations: Sequence[Observation]
    output: str


class Project:
    """A project directory that one tool deploys. `compose` is the tool's command, and `host` receives the probes."""

    def __init__(self, directory: Path, base_image: str, first_port: int, compose: Command, host: str) -> None:
        self._directory = directory
        self._compose = compose
        self._host = host
        self._ports = {service: port for port, service in enumerate(SERVICES, first_port)}
        self._probe_interval_s = _FIRST_PROBE_INTERVAL_S
        services = {service: {"build": ".", "ports": [f"{port}:8000"]} for service, port in self._ports.items()}
        directory.mkdir(parents=True)
        (directory / "compose.yaml").write_text(json.dumps({"services": services}))
        (directory / "Dockerfile").write_text(
            f"FROM {base_image}\nCMD {json.dumps(['sh', '-c', _SERVER])}\nCOPY version /app/version\n"
        )

    def use_route(self, proxy_port: int) -> None:
        """Replace the services with one that is reached through the proxy. Call this before the first deployment."""
        web = {"build": ".", "x-cloudless": {"ingress": [{"host": ROUTE_HOST, "port": 8000, "tls": "none"}]}}
        (self._directory / "compose.yaml").write_text(json.dumps({"services": {"web": web}}))
        self._ports = {"web": proxy_port}

    def deploy(self, *services: str) -> Deployment:
        """Change the application, and deploy the given services or all services.

        Every version is unique, so no deployment finds its last layer in the build cache.
        """
        version = secrets.token_hex(8)
        (self._directory / "version").write_text(f"{version}\n")
        deployment = asyncio.run(self._time_deployment(services, version))
        self._probe_interval_s = PROBE_INTERVAL_S
        return deployment

    async def _time_deployment(self, services: Sequence[str], version: str) -> Deployment:
        ports = [self._ports[service] for service in services or self._ports]
        observing = asyncio.create_task(observe(self._host, ports, version, self._probe_interval_s))
        started_s, returned_s, output = await asyncio.to_thread(self._run_up, services)
        try:
            observations = await asyncio.wait_for(observing, _RESPONSE_TIMEOUT_S)
        except TimeoutError:
            raise RuntimeError(f"{self._directory.name} does not serve the new version:\n{output}") from None
        serving_s = max(observation.first_new_s or 0.0 for observation in observations)
        return Deployment(serving_s - started_s, returned_s - started_s, observations, output)

    def _run_up(self, services: Sequence[str]) -> tuple[float, float, str]:
        started_s = time.perf_counter()
        result = subprocess.run(
            [*self._compose.words, "up", "-d", "--build", *services], env=self._compose.environment,
            cwd=self._directory, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            timeout=_COMMAND_TIMEOUT_S, check=False,
        )  # fmt: skip
        if result.returncode:
            raise RuntimeError(f"`compose up` failed for {self._directory.name}:\n{result.stdout}")
        return started_s, time.perf_counter(), result.stdout
