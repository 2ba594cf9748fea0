"""A copy of a Compose project from `examples/`, with another registry, and with its optional ports published."""

from __future__ import annotations

import itertools
import shutil
import ssl
import subprocess
from pathlib import Path
from typing import Any

import requests
import yaml
from requests.adapters import HTTPAdapter

from tests.architecture.tree import ROOT
from tests.faults.hosts.host import GATEWAY, Host
from tests.faults.scorecard.testbed import Testbed

USER, PASSWORD = "app", "test-Password-1"
COMMAND_TIMEOUT_S = 900
CONNECT_TIMEOUT_S, RESPONSE_TIMEOUT_S = 5, 60
_command_numbers = itertools.count(1)


def run_logged(testbed: Testbed, *arguments: str, directory: Path | None = None, exit_code: int = 0) -> str:
    """Run the CLI in a project's directory, require an exit code, and save and return its output."""
    subject = directory.name if directory else "cluster"
    log = testbed.directory / f"{next(_command_numbers):03}-{subject}-{arguments[0]}.log"
    process = testbed.cluster.spawn(*arguments, log=log, cwd=directory)
    try:
        actual = process.wait(COMMAND_TIMEOUT_S)
    finally:
        process.kill()
    assert actual == exit_code, f"`{' '.join(arguments[:2])}` exited with {actual}; see {log.name}"
    return log.read_text(errors="replace")


class Project:
    def __init__(self, testbed: Testbed, name: str) -> None:
        self.name = name
        self.directory = testbed.directory / name
        self.domain = f"{name}.test"
        self.address = testbed.addresses[-1]
        """The host to which clients connect."""
        self._testbed = testbed
        self.spawn = testbed.cluster.spawn
        self.copy_files()
        testbed.dns.hold(self.domain, "A", *testbed.addresses)

    def run(self, *arguments: str, directory: Path | None = None, exit_code: int = 0) -> str:
        return run_logged(self._testbed, *arguments, directory=directory or self.directory, exit_code=exit_code)

    def list_releases(self) -> list[dict[str, Any]]:
        releases = self._testbed.cluster.find_json("compose", "-p", self.name, "history")
        assert releases, "the cluster lists no releases"
        return releases

    def request(self, method: str, path: str, token: str = "", **options: Any) -> requests.Response:
        """Send an HTTPS request to the project's route, and require that it succeeds."""
        headers = {"Host": self.domain, "Authorization": f"Bearer {token}" if token else None}
        options |= {"headers": headers, "timeout": (CONNECT_TIMEOUT_S, RESPONSE_TIMEOUT_S), "allow_redirects": False}
        with requests.Session() as session:
            session.trust_env = False
            session.mount("https://", _ServerNameAdapter(self.domain, self._testbed.trust))
            response = session.request(method, f"https://{self.address}{path}", **options)
        response.raise_for_status()
        return response

    def pull_base_image(self, image: str) -> None:
        """BuildKit in Docker 20.10 does not pull from the testbed's registry, which has no TLS."""
        command = ["docker", "--host", self._testbed.docker_host, "pull", f"{self._testbed.images.registry}/{image}"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def change_all_services(self, release: int = 2) -> None:
        services = {name: {"environment": {"RELEASE": str(release)}} for name in self.list_services()}
        (self.directory / "compose.override.yaml").write_text(yaml.safe_dump({"services": services}))

    def list_services(self) -> list[str]:
        return list(yaml.safe_load((self.directory / "compose.yaml").read_text())["services"])

    def list_volumes(self) -> list[dict[str, Any]]:
        """Return the volumes in use, sorted by name."""
        volumes = self._testbed.cluster.find_json("-n", self.name, "volume", "list")
        assert volumes, "the cluster lists no volumes"
        return sorted((volume for volume in volumes if volume["state"] != "COPY"), key=lambda volume: volume["name"])

    def list_processes(self, service: str = "") -> set[tuple[Host, str]]:
        """Return the host and the main PID of each running container, according to Docker."""
        command = f"docker ps -q --filter label=cloudless.namespace={self.name} --filter label=cloudless.workload"
        command += f"={service}" if service else ""
        command += " | xargs -r docker inspect -f '{{if .State.Pid}}{{.State.Pid}}{{end}}'"
        return {(host, pid) for host in self._testbed.cluster.hosts.values() for pid in host.run(command).split()}

    def copy_files(self) -> None:
        shutil.copytree(ROOT / "examples" / self.name, self.directory)
        for name, keyword in (("compose.yaml", "image: "), ("Dockerfile", "FROM ")):
            if (path := self.directory / name).exists():
                path.write_text(path.read_text().replace(keyword, f"{keyword}{self._testbed.images.registry}/"))
        compose_file = self.directory / "compose.yaml"
        compose_file.write_text(compose_file.read_text().replace('# ports: ["127.0.0.1:', 'ports: ["0.0.0.0:'))
        variables = dict.fromkeys(("PASSWORD", "ROOT_PASSWORD", "SECRET_KEY"), PASSWORD)
        variables |= {"DOMAIN": self.domain, "ALLOW_FROM": GATEWAY}
        (self.directory / ".env").write_text("".join(f"{name}={value}\n" for name, value in variables.items()))


class _ServerNameAdapter(HTTPAdapter):
    """Request and verify the certificate of a domain, although the URL contains an IP address."""

    def __init__(self, domain: str, trust: ssl.SSLContext) -> None:
        super().__init__()
        self.init_poolmanager(1, 1, server_hostname=domain, ssl_context=trust)
