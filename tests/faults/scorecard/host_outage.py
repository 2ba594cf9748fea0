"""The incident of losing the database's host, which is also the leader, to a power cut or a reboot."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from dataclasses import dataclass

from tests.faults.hosts.host import Host
from tests.faults.scorecard.shop import Shop
from tests.faults.scorecard.testbed import POLL_S
from tests.waiting import wait_until

OFF_S = 90
"""How long the host stays off. A test host boots in seconds, but a server's firmware needs much longer."""
_WARM_UP_S = 25
"""The visitor writes for several replication intervals first, so that the standby must contain some of the writes."""


@dataclass(frozen=True)
class HostOutage:
    is_reboot: bool

    def prepare(self, shop: Shop) -> None:
        loss_limit_s = prepare_database_host(shop)
        if not self.is_reboot:
            shop.loss_limit_s = loss_limit_s

    def run(self, shop: Shop) -> Iterator[str]:
        host = find_database_host(shop)
        if shop.testbed.cluster.find_json("cluster", "leader")["leaderId"] != host.name:
            yield "The measurement is invalid, because the database's host was not the leader."
        try:
            if self.is_reboot:
                host.power_off("reboot")
            else:
                host.cut_power()
            time.sleep(OFF_S)
            if shop.visitor.writes[-1].error:
                yield "The site did not recover while the host was off."
        finally:
            host.cut_power()
            host.switch_on()
        host.wait_until_booted()
        shop.testbed.wait_for_nodes()
        wait_until(lambda: not shop.visitor.writes[-1].error, POLL_S)

    def find_expected_notification(self, shop: Shop) -> str | None:
        return None if self.is_reboot else "failed over"


def prepare_database_host(shop: Shop) -> float:
    """Make the database's host the leader, send the visitor to the other hosts, and return the printed loss limit."""
    guarantees = shop.wait_for_standbys()
    host = find_database_host(shop)
    shop.testbed.cluster.cli("cluster", "transfer-leader", host.name)
    shop.visitor.use_addresses([address for address in shop.testbed.addresses if address != host.address])
    shop.warm_up_s = _WARM_UP_S
    return float(re.findall(r"The worst case is ([\d.]+) s", guarantees)[0])


def find_database_host(shop: Shop) -> Host:
    hosts = shop.testbed.cluster.hosts.values()
    (host,) = (host for host in hosts if host.run("pgrep -x postgres", check=False))
    return host
