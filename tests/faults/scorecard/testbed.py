"""The cluster that all rows share, and the services outside it: a registry, an ACME authority, DNS and a webhook."""

from __future__ import annotations

import json
import ssl
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

from cloudless.adapters.caddy.binary_lookup import find_caddy
from tests.backup_servers import sftp_server
from tests.docker_engine import DockerDaemon
from tests.faults.hosts.cluster import HostCluster
from tests.faults.hosts.host import GATEWAY, SMALL_HOST, HostSize
from tests.faults.rig.trial import Trial
from tests.faults.scorecard.images import ImagePublisher
from tests.faults.site.hosting import run_authority
from tests.knot import KEY_NAME, SECRET, Knot, run_knot
from tests.notification_receivers import Webhook
from tests.waiting import wait_until

POLL_S = 1.0


class Testbed:
    """Everything stops when the trial is closed."""

    def __init__(self, trial: Trial, release: str = "", host_count: int = 3, host_size: HostSize = SMALL_HOST) -> None:
        self.directory = trial.root
        self.cluster = HostCluster(trial, release, host_count, host_size)
        self.cluster.start()
        self.addresses = [host.address for host in self.cluster.hosts.values()]
        self._stack = ExitStack()
        trial.closing(self._stack.close)
        self.images = self._start_publisher(self._start_registry())
        authority, self.dns = self._stack.enter_context(run_authority(find_caddy(), GATEWAY))
        self.trust = ssl.create_default_context(cafile=authority.root_file)
        self.cluster.cli(
            "network", "set", "--acme-directory", authority.directory, "--acme-roots", str(authority.root_file)
        )
        if not release:
            self.cluster.cli("network", "set", "--encryption", "on")
        self.webhook = self._stack.enter_context(Webhook(GATEWAY))
        self.cluster.cli("notify", "add", "team", self.webhook.url)

    def wait_for_nodes(self) -> None:
        wait_until(lambda: (self.cluster.find_status() or {}).get("nodesReady") == len(self.addresses), POLL_S)

    def add_dns_zone(self, zone: str, project: str) -> Knot:
        """Start a DNS server, and let the cluster manage its zone with the default TTL of 30 seconds."""
        knot = self._stack.enter_context(run_knot(zone, GATEWAY))
        options = ("--provider=rfc2136", f"--server={knot.server}", f"--key-name={KEY_NAME}", "--private", "--file=-")
        self.cluster.cli("dns", "add", zone, f"--projects={project}", *options, stdin=SECRET)
        return knot

    def add_backup_target(self, name: str, *options: str) -> int:
        """Start an SFTP server, add it as a backup target, and return its port."""
        directory = self.directory / f"sftp-{name}"
        server = urlsplit(self._stack.enter_context(sftp_server(directory, host=GATEWAY)).location)
        url = f"sftp://{server.netloc}{directory}/repository"
        if "--save-key" not in options:
            options += ("--save-key", str(directory / "recovery.key"))
        self.cluster.cli("backup", "target", "add", name, url, "--ssh-key-file", str(directory / "client"), *options)
        return server.port

    def _start_registry(self) -> str:
        address = f"{GATEWAY}:5000"
        config = self.directory / "registry.yaml"
        storage = {"filesystem": {"rootdirectory": str(self.directory / "registry")}}
        config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": address}}))
        with (self.directory / "registry.log").open("wb") as log:
            self._stack.callback(subprocess.Popen(["docker-registry", "serve", config], stdout=log, stderr=log).kill)
        self.configure_engines(address)
        return address

    def configure_engines(self, registry: str) -> None:
        for host in self.cluster.hosts.values():
            settings = json.loads(host.run("cat /etc/docker/daemon.json", check=False) or "{}")
            settings["insecure-registries"] = [registry]
            # This driver is the default with cgroup v2. It makes each container compete with the cloudless units.
            settings["exec-opts"] = ["native.cgroupdriver=systemd"]
            host.run(f"echo '{json.dumps(settings)}' >/etc/docker/daemon.json; systemctl restart docker")

    def _start_publisher(self, registry: str) -> ImagePublisher:
        engine = DockerDaemon(Path(tempfile.mkdtemp(prefix="cldocker-")))
        engine.more_flags = (f"--insecure-registry={registry}",)
        self._stack.callback(engine.discard)
        engine.start()
        self.docker_host = engine.host
        return ImagePublisher(engine, registry)
