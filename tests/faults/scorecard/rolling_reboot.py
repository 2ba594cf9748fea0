"""The incident of rebooting every host with `cloudless node reboot --all`."""

from __future__ import annotations

import socket
import subprocess
import time
from collections.abc import Iterator

from tests.faults.hosts.cluster import SSH_OPTIONS
from tests.faults.hosts.host import Host
from tests.faults.scorecard.shop import OLD_VERSION, Shop

BOOT_DELAY_S = 60
"""How long each host stays off."""
REBOOT_TIMEOUT_S = 1200
_HEALTH_CHECK_S = 0.5


class RollingReboot:
    def prepare(self, shop: Shop) -> None:
        shop.wait_for_standbys()

    def run(self, shop: Shop) -> Iterator[str]:
        cluster = shop.testbed.cluster
        client = cluster.spawn("node", "reboot", "--all", "-y", *SSH_OPTIONS, log=shop.directory / "reboot.log")
        try:
            yield from supervise_hosts(shop, client, list(cluster.hosts))
        finally:
            client.kill()
        if exit_code := client.wait():
            yield f"`node reboot` exited with {exit_code}."
        shop.visitor.use_addresses(shop.testbed.addresses)
        if not shop.visitor.sees_version(OLD_VERSION):
            yield "A host did not serve the site when the command ended."
        if cluster.find_json("cluster", "status")["nodesCordoned"]:
            yield "A node is still cordoned."

    def find_expected_notification(self, shop: Shop) -> str | None:
        return None


def supervise_hosts(shop: Shop, client: subprocess.Popen[bytes], expected: list[str]) -> Iterator[str]:
    """Until the client exits, boot each host that has shut down. Each `expected` host must reboot once.

    If all hosts reboot, the visitor is sent to those that listen.
    """
    hosts, addresses = shop.testbed.cluster.hosts, shop.testbed.addresses
    boot_times_s: dict[Host, float] = {}
    rebooted = []
    deadline_s = time.monotonic() + REBOOT_TIMEOUT_S
    while boot_times_s or (client.poll() is None and time.monotonic() < deadline_s):
        for host in hosts.values():
            if host.has_shut_down():
                if boot_times_s:
                    yield f"{host.name} shut down while another host was off."
                host.cut_power()
                boot_times_s[host] = time.monotonic() + BOOT_DELAY_S
            elif host in boot_times_s and time.monotonic() > boot_times_s[host]:
                del boot_times_s[host]
                host.switch_on()
                rebooted.append(host.name)
        if len(expected) == len(hosts):
            shop.visitor.use_addresses(list(filter(_is_listening, addresses)) or addresses)
        time.sleep(_HEALTH_CHECK_S)
    if sorted(rebooted) != sorted(expected):
        yield f"The hosts {expected} should reboot once, but the reboots were {rebooted}."


def _is_listening(address: str) -> bool:
    with socket.socket() as connection:
        connection.settimeout(_HEALTH_CHECK_S)
        return connection.connect_ex((address, 443)) == 0
