"""The incidents in which the database's host, which is also the leader, has a fault but stays online."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from tests.faults.hosts import faults
from tests.faults.scorecard.host_outage import find_database_host, prepare_database_host
from tests.faults.scorecard.shop import Shop
from tests.faults.scorecard.testbed import POLL_S
from tests.faults.scorecard.visitor import list_lost_writes
from tests.waiting import wait_until

_LIST_CONNECTIONS = """
for pid in $(pgrep -x postgres); do
    nsenter -t $pid -n ss -Htn state established || test ! -e /proc/$pid/ns/net || exit 1
done"""
_SETTLING_S = 20
"""The time after the repair in which a late move or a second database would appear."""


@dataclass(frozen=True)
class HostFault:
    fault: faults.Fault
    duration_s: float
    outcome: Literal["stays", "moves", "fails over"]
    cause: str = ""
    """A regular expression for the cause that the notification must name."""

    def prepare(self, shop: Shop) -> None:
        loss_limit_s = prepare_database_host(shop)
        if self.outcome == "fails over":
            shop.loss_limit_s = loss_limit_s

    def run(self, shop: Shop) -> Iterator[str]:
        host = find_database_host(shop)
        with self.fault(host):
            time.sleep(self.duration_s)
            if self.outcome != "stays":
                shop.save_diagnostics("during-fault.log")
                if shop.visitor.writes[-1].error:
                    yield "The site did not recover during the fault."
                if host.run(_LIST_CONNECTIONS):
                    yield "The old database still has a connection."
                if self.fault is faults.agent_down and host.run("pgrep -x postgres", check=False):
                    yield "The old database is still running."
            repaired_s = shop.visitor.writes[-1].ended_s
        time.sleep(_SETTLING_S)
        shop.testbed.wait_for_nodes()
        wait_until(lambda: not shop.visitor.writes[-1].error, POLL_S)
        acknowledged = shop.visitor.acknowledged.copy()
        lost = list_lost_writes(acknowledged, shop.visitor.find_stored_orders() or acknowledged)
        if any(write.ended_s >= repaired_s for write in lost):
            yield "A write was lost after the repair."
        has_stayed = find_database_host(shop) is host
        if has_stayed != (self.outcome == "stays"):
            yield "The database stayed on its host." if has_stayed else "The database left its host."

    def find_expected_notification(self, shop: Shop) -> str | None:
        return f"down.*{self.cause}" if self.cause else None


DOCKER_DOWN = HostFault(faults.docker_down, 90, "moves", "Docker is not running")
DOCKER_RESTART = HostFault(faults.docker_down, 20, "stays")
DISK_STALL = HostFault(faults.disk_hang, 30, "stays")
DISK_ERRORS = HostFault(faults.disk_errors, 90, "fails over", "disk.*rejects writes")
DISK_HANG = HostFault(faults.disk_hang, 300, "fails over", "disk.*has not completed a write")
SYSTEM_HANG = HostFault(faults.system_hang, 75, "fails over", "is offline")
AGENT_DOWN = HostFault(faults.agent_down, 120, "fails over", "(is|went) offline")
"""The node counts as offline only after the minute that an agent has for a restart.

The agent therefore returns just when the notification is due, which then reports either the node or the failover.
"""
