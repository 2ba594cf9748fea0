"""The incidents in which the database's host, which is also the leader, has a fault but stays online."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass

from tests.faults.scorecard.host_outage import find_database_host, prepare_database_host
from tests.faults.scorecard.shop import Shop
from tests.faults.scorecard.testbed import POLL_S
from tests.waiting import wait_until

_SETTLING_S = 20
"""The time after the repair in which a late move or a second database would appear."""


@dataclass(frozen=True)
class HostFault:
    """`cause` and `repair` are shell commands for the host."""

    cause: str
    repair: str
    duration_s: float
    moves_database: bool

    def prepare(self, shop: Shop) -> None:
        prepare_database_host(shop)

    def run(self, shop: Shop) -> Iterator[str]:
        host = find_database_host(shop)
        try:
            host.run(self.cause)
            time.sleep(self.duration_s)
        finally:
            host.run(self.repair)
        time.sleep(_SETTLING_S)
        shop.testbed.wait_for_nodes()
        wait_until(lambda: not shop.visitor.writes[-1].error, POLL_S)
        has_moved = find_database_host(shop) is not host
        if has_moved != self.moves_database:
            yield "The database left its host." if has_moved else "The database stayed on its host."

    def find_expected_notification(self, shop: Shop) -> str | None:
        return None


DOCKER_DOWN = HostFault(
    cause="systemctl mask --now docker.socket docker",
    repair="systemctl unmask docker.socket docker; systemctl start docker",
    duration_s=90,
    moves_database=True,
)
DOCKER_RESTART = HostFault(
    cause="systemctl stop docker.socket docker", repair="systemctl start docker", duration_s=20, moves_database=False
)
DISK_STALL = HostFault(
    cause="fsfreeze --freeze /var/lib", repair="fsfreeze --unfreeze /var/lib", duration_s=30, moves_database=False
)
