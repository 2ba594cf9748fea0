"""The resolver configurations in the names guide, tested with real resolvers in front of our DNS server."""

from __future__ import annotations

import asyncio
import re
import shutil
import socket
import subprocess
from pathlib import Path

import dns.asyncquery
import dns.exception
import dns.message
import pytest

from tests.architecture.tree import ROOT
from tests.free_ports import free_ports
from tests.unit.core.network.service_discovery.dns_fixtures import WEB, Responder
from tests.waiting import DEADLINE_S

GUIDE = (ROOT / "docs/guides/networking.md").read_text(encoding="utf-8")
ADDRESSES = {"10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"}
# Whoever trusts the root's keys asks the root for them: here a port where nobody answers.
UNBOUND = """
server:
  interface: 127.0.0.1
  port: {port}
  do-not-query-localhost: no
  username: ""
  chroot: ""
  directory: "{folder}"
  pidfile: ""
  do-daemonize: no
  use-syslog: no
  trust-anchor: ". IN DS 20326 8 2 E06D44B80B8F1D39A95C0B0D7C65D08458E880409BBC683457104237C7F8EC8D"
stub-zone:
  name: "."
  stub-addr: 127.0.0.1@{nobody}
"""


def recipe(name: str, port: int) -> str:
    """Return the lines of the guide for the resolver of this name, for coordinators of this test."""
    found = re.search(rf"{name}[^`]*```\n(.*?)```", GUIDE, re.DOTALL)
    assert found is not None
    return re.sub(r"10\.0\.0\.\d([@#])8053", rf"127.0.0.1\g<1>{port}", found[1])


def command(name: str, port: int, recipe: str, nobody: int, folder: Path) -> list[str]:
    file = folder / "recipe"
    if name == "unbound":
        file.write_text(UNBOUND.format(port=port, folder=folder, nobody=nobody) + recipe)
        return [name, "-d", "-c", str(file)]
    file.write_text(recipe)
    alone = ["--no-resolv", "--no-hosts", "--user=", "--pid-file=", "--bind-interfaces", "--listen-address=127.0.0.1"]
    return [name, "--keep-in-foreground", f"--port={port}", *alone, f"--conf-file={file}"]


async def ask(port: int) -> set[str]:
    """Return the addresses that a resolver has for a workload, as soon as it answers."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            try:
                said = await dns.asyncquery.udp(dns.message.make_query(WEB, "A"), "127.0.0.1", 0.3, port)
                return {str(record) for records in said.answer for record in records}
            except (dns.exception.Timeout, OSError):
                await asyncio.sleep(0.05)


@pytest.mark.parametrize("name", ["unbound", "dnsmasq"])
async def test_a_resolver_with_the_guides_lines_finds_workloads(name: str, tmp_path: Path) -> None:
    if shutil.which(name) is None:
        pytest.skip(f"needs {name}")
    responder = Responder()
    responder.port = await responder.server.start()
    (port,) = free_ports(1)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as nobody:
        nobody.bind(("127.0.0.1", 0))
        words = command(name, port, recipe(name, responder.port), nobody.getsockname()[1], tmp_path)
        process = subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            assert await ask(port) == ADDRESSES
        finally:
            process.kill()
            process.wait()
            await responder.server.stop()
