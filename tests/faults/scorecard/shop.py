"""One row's copy of the Compose project in `compose.yaml`, with its own domain, images and database."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml

from tests.faults.hosts.host import Host
from tests.faults.scorecard.testbed import POLL_S, Testbed
from tests.faults.scorecard.visitor import Visitor
from tests.waiting import wait_until

SERVICES = ("web", "worker")
PORT = 8000
OLD_VERSION, NEW_VERSION = "1", "2"
START_DELAY_S = 5
ComposeFile = dict[str, Any]


def add_uploads_volume(compose: ComposeFile) -> None:
    compose["services"]["web"] |= {"volumes": ["uploads:/uploads"], "environment": {"UPLOADS": "/uploads"}}
    compose["volumes"]["uploads"] = None


def add_uploads_folder(compose: ComposeFile) -> None:
    compose["services"]["web"] |= {"volumes": ["./uploads:/uploads"], "environment": {"UPLOADS": "/uploads"}}


def start_slowly(add_uploads: Callable[[ComposeFile], None]) -> Callable[[ComposeFile], None]:
    def customize(compose: ComposeFile) -> None:
        add_uploads(compose)
        compose["services"]["web"]["environment"]["START_DELAY_S"] = str(START_DELAY_S)

    return customize


def add_protected_volumes(compose: ComposeFile) -> None:
    add_uploads_volume(compose)
    compose["volumes"] = {name: {"x-cloudless": {"protect": {"failover": "auto"}}} for name in compose["volumes"]}


def add_health_check(compose: ComposeFile) -> None:
    test = f"wget -q -O /dev/null http://127.0.0.1:{PORT}/"
    compose["services"]["web"]["healthcheck"] = {"test": test, "interval": "3s"}


def remove_database(compose: ComposeFile) -> None:
    web = compose["services"]["web"]
    del web["depends_on"], compose["volumes"]
    compose["services"] = {"web": web}


def remove_restart_policies(compose: ComposeFile) -> None:
    for service in compose["services"].values():
        del service["restart"]


class Shop:
    def __init__(self, testbed: Testbed, name: str) -> None:
        self.testbed, self.name = testbed, name
        self.directory = testbed.directory / name
        self.directory.mkdir()
        self.visitor = Visitor(f"{name}.test", testbed.addresses, testbed.trust)
        self.warm_up_s = 0.0
        """How long the visitor uses the site before the incident."""
        self.loss_limit_s = 0.0
        """The longest period whose writes may be lost."""
        self.notes: list[str] = []
        """Measurements that have no column in the scorecard."""
        self._cluster = testbed.cluster
        self._compose = ("compose", "-f", str(self.directory / "compose.yaml"))

    def deploy(self, customize: Callable[[ComposeFile], None] | None) -> None:
        """Deploy the old version, and wait until every host serves it."""
        compose = yaml.safe_load(Path(__file__).with_name("compose.yaml").read_text())
        if customize:
            customize(compose)
        (self.directory / "compose.yaml").write_text(yaml.safe_dump(compose))
        self.write_variables(OLD_VERSION)
        for service in SERVICES:
            self.testbed.images.publish(self.name, service, OLD_VERSION, OLD_VERSION)
        self.testbed.dns.hold(f"{self.name}.test", "A", *self.testbed.addresses)
        self.compose("up", "-d")
        wait_until(lambda: self.visitor.sees_version(OLD_VERSION), POLL_S)
        wait_until(lambda: [release["status"] for release in self.list_releases()] == ["HEALTHY"], POLL_S)

    def wait_for_standbys(self) -> str:
        """Wait until all volumes can fail over, and return the guarantees that `volume protect` prints."""
        volumes = self._cluster.cli("-n", self.name, "volume", "list", "-o", "json")
        names = (f"{self.name}/{volume['name']}" for volume in json.loads(volumes))
        return "".join(self._cluster.cli("volume", "protect", name, "--wait") for name in names)

    def write_variables(self, tag: str, routed_port: int = PORT) -> None:
        variables = f"REGISTRY={self.testbed.images.registry}\nTAG={tag}\nROUTED_PORT={routed_port}\n"
        (self.directory / ".env").write_text(variables)

    def compose(self, *arguments: str) -> str:
        return self._cluster.cli(*self._compose, *arguments)

    def spawn_up(self, log: Path) -> subprocess.Popen[bytes]:
        return self._cluster.spawn(*self._compose, "up", "-d", log=log)

    def list_releases(self) -> list[dict[str, Any]]:
        """Return the releases, oldest first."""
        return (self._cluster.find_json(*self._compose, "history") or [])[::-1]

    def list_containers(self, *options: str) -> list[str]:
        """Return "SERVICE:VERSION" for each container of `SERVICES`. The source is Docker instead of cloudless."""
        command = f"docker ps {' '.join(options)} --filter label=shop={self.name}"
        command += """ --format '{{.Command}}:{{.Label "version"}}'"""
        output = "".join(host.run(command) for host in self._cluster.hosts.values())
        return sorted(output.replace('"', "").splitlines())

    def find_container(self, service: str) -> tuple[Host, str]:
        """Return the host and the ID of the service's only running container, according to Docker."""
        command = (
            f"docker ps -q --filter label=cloudless.namespace={self.name} --filter label=cloudless.workload={service}"
        )
        (found,) = ((host, id_) for host in self._cluster.hosts.values() for id_ in host.run(command).split())
        return found

    def save_diagnostics(self, name: str = "cluster.log") -> None:
        commands = (("compose", "history", "-o", "wide"), ("task", "list", "-o", "wide"), ("events",), ("status",))
        results = (self._cluster.run("-n", self.name, *command) for command in commands)
        (self.directory / name).write_text("\n".join(result.stdout + result.stderr for result in results))
        messages = (message["message"] for _, message in self.testbed.webhook.arrivals)
        (self.directory / "notifications.log").write_text("\n\n---\n".join(messages))
        failures = (
            f"{request.address}: {request.error}, after {request.ended_s - request.started_s:.1f} s\n"
            for request in self.visitor.list_failures()
        )
        (self.directory / "failed-requests.log").write_text("".join(failures))
