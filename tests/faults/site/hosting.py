"""A team's site on three nodes: `web` behind https://app.test, which asks `api`, and `chat` for its WebSockets.

The test itself is a host outside of the cluster. It has the ACME authority, and the public DNS that this one asks.
"""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.acme_authority import AcmeAuthority
from tests.faults.rig.net import CLIENT, Net
from tests.faults.rig.tasks import wait_running
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.dns_server import DnsServer

HOST = "app.test"
NODES = ("agent-1", "agent-2", "agent-3")
PUBLISHED = 8800
READY_S = 90.0
PYTHON = "/usr/bin/python3"
"""The system's: a task's user may not reach that of the tests."""
_APPLICATION = Path(__file__).with_name("application.py")


@dataclass
class Site:
    cluster: LocalCluster
    net: Net
    authority: AcmeAuthority
    dns: DnsServer

    def __post_init__(self):
        self.trust = ssl.create_default_context(cafile=self.authority.root_file)

    def run(self, name, replicas, *, port=None, **spec):
        """Apply the application under a name. `port`: more fields of its only port."""
        for route in spec.get("ingress", ()):
            self.dns.hold(route["host"], "A", *map(self.net.host_of, NODES))
        given = {
            "command": [PYTHON, "-I", "$(CLOUDLESS_FILES)/application.py"],
            "files": [{"path": "application.py", "content": _APPLICATION.read_text()}],
            "ports": [{"name": "http", "port": 80, **(port or {})}],
            "readinessProbe": {"tcp": {"port": "http"}, "period": "1s", "timeout": "1s"},
            "stopGrace": "10s",
            **spec,
        }
        self.cluster.apply(manifest_of(name, replicas=replicas, **{k: v for k, v in given.items() if v is not None}))

    def run_version(self, version):
        env = {"VERSION": version, "WORK_S": "0.02"}
        self.run("api", 2, env=env)
        self.run("web", 3, env=env, port={"publish": PUBLISHED}, ingress=[{"host": HOST}])

    def open(self):
        """Run all three, and wait until they answer through every node. `chat` stays on the first one."""
        self.run_version("1")
        self.run("chat", 1, ingress=[{"host": HOST, "path": "/chat"}], placement={"zones": ["zone-0"]})
        for name, replicas in (("api", 2), ("web", 3), ("chat", 1)):
            wait_running(self.cluster, name, replicas, READY_S)
        self.wait_answers()
        self.wait_answers(path="/chat", workload="chat")

    def wait_answers(self, host=HOST, path="/order", workload="web"):
        for node in NODES:
            self.cluster.until(
                lambda node=node: self.post(node, host, path)["workload"] == workload, f"{host} at {node}", READY_S
            )

    def connect(self, node, host=HOST, timeout_s=5.0):
        return connect_https(self.net.host_of(node), host, self.trust, timeout_s)

    def post(self, node, host=HOST, path="/order"):
        with closing(self.connect(node, host)) as connection:
            return post(connection, path)


def connect_https(address, host, trust, timeout_s):
    """Return a connection that has verified the certificate and never reconnects."""
    connection = HTTPConnection(host)
    connection.auto_open = 0
    plain = socket.create_connection((address, 443), timeout_s)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sock = trust.wrap_socket(plain, server_hostname=host)
    return connection


def post(connection, path="/order", body="x"):
    """Return the application's answer. Raises OSError for any other."""
    try:
        connection.request("POST", path, body)
        answer = connection.getresponse()
        text = answer.read()
    except HTTPException as error:
        raise OSError(repr(error)) from error
    if answer.status != 200:
        raise OSError(f"{answer.status} {text[:100]!r}")
    return json.loads(text)


def post_plain(address, port, path="/order", timeout_s=5.0):
    with closing(HTTPConnection(address, port, timeout=timeout_s)) as connection:
        return post(connection, path)


def give_caddy(cluster: LocalCluster, caddy: Path) -> None:
    for agent in cluster.agents:
        agent.settings["CADDY_BIN"] = str(caddy)


@contextmanager
def run_authority(caddy: Path, address: str) -> Iterator[tuple[AcmeAuthority, DnsServer]]:
    """Run an ACME authority and the DNS server that it queries."""
    dns = DnsServer()
    dns.start()
    try:
        with (
            TemporaryDirectory() as folder,
            AcmeAuthority(caddy, Path(folder), address, resolver=dns.address) as authority,
        ):
            yield authority, dns
    finally:
        dns.stop()


@contextmanager
def hosting(cluster: LocalCluster, net: Net, caddy: Path) -> Iterator[Site]:
    """Start the authority and configure the cluster to use it."""
    with run_authority(caddy, net.host_of(CLIENT)) as (authority, dns):
        options = ("--acme-directory", authority.directory, "--acme-roots", authority.root_file)
        must(run_cli(cluster, "network", "set", *options))
        yield Site(cluster, net, authority, dns)
