"""A Compose project with a BusyBox web server. It is small enough that many copies can share the test hosts."""

from __future__ import annotations

import itertools
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from http.client import HTTPException
from typing import Any

import yaml

from tests.faults.hosts.host import Host
from tests.faults.scorecard.testbed import POLL_S, Testbed
from tests.faults.scorecard.visitor import TIMEOUT_S
from tests.faults.site.hosting import connect_https
from tests.waiting import wait_until

PORT = 8000
PAGES = tuple(f"/cgi-bin/page/{name}" for name in ("home", "search", "cart", "account"))
FAILING_PAGE = "/cgi-bin/page/export"
FAILURE_FILE = "/broken"
"""While this file exists in a container, every page returns 500."""
_START_SERVER = rf"""
trap 'exit 0' TERM
mkdir -p /www/cgi-bin
cat >/www/cgi-bin/page <<'END'
#!/bin/sh
status="200 OK"
if [ -e {FAILURE_FILE} ] || [ "$REQUEST_URI" = {FAILING_PAGE} ]; then status="500 Internal Server Error"; fi
printf 'Status: %s\r\nConnection: close\r\nContent-Length: 0\r\n\r\n' "$status"
END
chmod +x /www/cgi-bin/page
httpd -f -p {PORT} -h /www &
"""


def build_server_command(then: str = "wait") -> list[str]:
    return ["sh", "-c", (_START_SERVER + then).replace("$", "$$")]


class Project:
    """To change the project, edit `services`, `web` or `route`, and deploy it."""

    def __init__(self, testbed: Testbed, name: str) -> None:
        self.testbed, self.name, self.domain = testbed, name, f"{name}.test"
        self.trust = testbed.trust
        self.directory = testbed.directory / name
        self.directory.mkdir()
        self.resources = ExitStack()
        """Holds what must outlast the repair of a fault, such as visitors."""
        self.services: dict[str, dict[str, Any]] = {}
        self.volumes: dict[str, None] = {}
        self.route = {"host": self.domain}
        self.web = self.add_server("web")
        self.web |= {"expose": [PORT], "x-cloudless": {"ingress": [self.route]}}
        testbed.dns.hold(self.domain, "A", *testbed.addresses)

    def add_server(self, name: str) -> dict[str, Any]:
        self.services[name] = {
            "image": self.testbed.images.busybox,
            "command": build_server_command(),
            "restart": "unless-stopped",
            "labels": {self.name: name},
        }
        return self.services[name]

    def add_store(self) -> None:
        """Add the service `store`, which writes to the volume `data`."""
        self.add_server("store").update(command=build_server_command("date >>/data/log; wait"), volumes=["data:/data"])
        self.volumes["data"] = None

    def set_job(self, script: str) -> None:
        self.services["job"] = {
            "image": self.testbed.images.busybox,
            "command": ["sh", "-c", script],
            "x-cloudless": {"schedule": {"cron": "* * * * *"}},
        }

    def deploy(self) -> None:
        self.compose("up", "-d")
        self.wait_for_response(HTTPStatus.OK)

    @contextmanager
    def deploying(self) -> Iterator[float]:
        """Run a deployment that may fail or hang in the background, and yield its start time."""
        client = self.testbed.cluster.spawn(*self._write_compose_file(), "up", "-d", log=self.directory / "up.log")
        try:
            yield time.monotonic()
        finally:
            client.kill()
            client.wait()

    def remove(self) -> None:
        self.compose("down", "--volumes", "--purge", "--yes")

    def compose(self, *arguments: str) -> None:
        self.log(f"compose {' '.join(arguments)}", self.testbed.cluster.cli(*self._write_compose_file(), *arguments))

    def cli(self, *arguments: str) -> None:
        self.log(" ".join(arguments), self.testbed.cluster.cli("-n", self.name, *arguments))

    def log(self, title: str, text: str = "") -> None:
        with (self.directory / "steps.log").open("a") as log:
            log.write(f"--- {time.strftime('%X')} {title}\n{text}\n")

    def list_containers(self, service: str) -> list[tuple[Host, str]]:
        command = f"docker ps -q --filter label={self.name}={service}"
        hosts = self.testbed.cluster.hosts.values()
        return [(host, container) for host in hosts for container in host.run(command).split()]

    def run_in_web(self, command: str) -> None:
        for host, container in self.list_containers("web"):
            host.run(f"docker exec {container} {command}")

    def wait_for_response(self, expected: int | str) -> None:
        wait_until(lambda: all(self.get(address, PAGES[0]) == expected for address in self.testbed.addresses), POLL_S)

    @contextmanager
    def visiting(self, paths: Sequence[str] = PAGES, pause_s: float = 1.0) -> Iterator[Counter[int | str]]:
        """Request the paths from all hosts in turn, and count the responses."""
        responses: Counter[int | str] = Counter()
        stopping = threading.Event()

        def visit() -> None:
            for address, path in zip(itertools.cycle(self.testbed.addresses), itertools.cycle(paths)):
                responses[self.get(address, path)] += 1
                if stopping.wait(pause_s):
                    return

        thread = threading.Thread(target=visit, daemon=True)
        thread.start()
        try:
            yield responses
        finally:
            stopping.set()
            thread.join()
            self.log("responses", str(dict(responses)))

    def get(self, address: str, path: str, timeout_s: float = TIMEOUT_S) -> int | str:
        """Return the status code, or the name of the error."""
        try:
            with closing(connect_https(address, self.domain, self.trust, timeout_s)) as connection:
                connection.request("GET", path)
                return connection.getresponse().status
        except (OSError, HTTPException) as error:
            return type(error).__name__

    def _write_compose_file(self) -> tuple[str, ...]:
        """Return the command that uses the file."""
        path = self.directory / "compose.yaml"
        path.write_text(yaml.safe_dump({"services": self.services, "volumes": self.volumes}))
        return ("compose", "-f", str(path))
