"""Test hosts that each have a network, a host name, a boot ID, a Docker engine, and private /run and /srv directories.

The test process is the host `outside`. It is the default gateway of the other hosts and represents the internet. All
of this needs the sandbox of the fault scenarios, which has no connection to a real network.
"""

from __future__ import annotations

import ctypes
import os
import subprocess
import tempfile
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from tests.differential.probe_image import SCRIPTS, load_probe_image
from tests.docker_engine import DockerDaemon
from tests.faults.rig.net import Net

OUTSIDE = "10.77.0.1"
"""Serves HTTP on port 80, and is the hosts' DNS server. It resolves `outside.test`."""
CUSTOM_DNS = "10.77.0.2"
"""A second DNS server, for the key `dns`. It resolves `custom.test` and `host.custom.test`."""
_CLONE_FS = 0x200
_PREPARE_HOST = """
hostname "$1"
ip route add default via "$2"
mount -t tmpfs -o mode=755 run /run
mount -t tmpfs -o mode=755 srv /srv
mount --make-shared /srv
echo "$3" >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
echo ready
exec sleep infinity
"""


class Hosts(Net):
    """The hosts of the differential test. `engines` maps a host's name to its Docker engine."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.engines: dict[str, DockerDaemon] = {}
        self._namespace_holders: dict[str, int] = {}
        _start_outside(directory / "outside")

    def add_docker_host(self, name: str) -> None:
        self.host_of(name)
        script = ["sh", "-ec", _PREPARE_HOST, "sh", name, OUTSIDE, str(uuid.uuid4())]
        holder = subprocess.Popen(
            super().command_at(name, ["unshare", "--mount", "--uts", *script]), stdout=subprocess.PIPE
        )
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"ready\n", f"cannot prepare the host {name}"
        self._namespace_holders[name] = holder.pid
        self.engines[name] = DockerDaemon(Path(tempfile.mkdtemp(prefix="cldocker-")))

    def start_engine(self, name: str) -> None:
        engine = self.engines[name]
        engine.network_flags, engine.more_flags = (
            (),
            ("--host=unix:///run/docker.sock", "--insecure-registry=10.77.0.0/24"),
        )
        self.call_at(name, engine.start)
        load_probe_image(engine)

    def discard_engine(self, name: str) -> None:
        engine = self.engines[name]
        if engine.process is not None:
            engine.kill()  # This is much faster than removing each container.
        self.call_at(name, engine.discard)

    def command_at(self, name: str, argv: list[str]) -> list[str]:
        if name not in self._namespace_holders:
            return super().command_at(name, argv)
        return ["nsenter", f"--target={self._namespace_holders[name]}", "--net", "--mount", "--uts", "--wd=.", *argv]

    def call_at(self, name: str, call: Callable[[], Any]) -> Any:
        """Call a function in a thread that is in all namespaces of a host."""

        def enter_and_call() -> Any:
            libc = ctypes.CDLL(None)
            assert libc.unshare(_CLONE_FS) == 0
            for kind in ("net", "uts", "mnt"):
                with open(f"/proc/{self._namespace_holders[name]}/ns/{kind}") as namespace:
                    assert libc.setns(namespace.fileno(), 0) == 0
            return call()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(enter_and_call).result()


def _start_outside(directory: Path) -> None:
    """Start the servers of the host `outside`, and install the image's scripts for probes that run on hosts."""
    for path, body in SCRIPTS.items():
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_text(f"#!/bin/busybox sh\n{body}\n")
        (directory / path).chmod(0o755)
    os.environ["PATH"] += f":{directory}/bin"
    (directory / "resolv.conf").write_text(f"nameserver {OUTSIDE}\n")
    subprocess.run(["mount", "--bind", directory / "resolv.conf", "/etc/resolv.conf"], check=True)
    subprocess.run(["ip", "address", "add", f"{CUSTOM_DNS}/24", "dev", "br-faults"], check=True)
    subprocess.run(["env", "SERVICE=outside", "busybox", "httpd", "-h", directory / "www"], check=True)
    for address, names in ((OUTSIDE, "outside.test"), (CUSTOM_DNS, "custom.test,host.custom.test")):
        options = ["--conf-file=/dev/null", "--pid-file=", "--no-resolv", "--no-hosts", "--bind-interfaces"]
        records = [f"--host-record={names},{OUTSIDE}", "--local=/#/", "--local=//"]
        subprocess.run(["dnsmasq", *options, f"--listen-address={address}", *records], check=True)
