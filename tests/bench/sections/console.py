"""How soon the web console loads its home page, and shows a failed leader and the next leader. Needs Chromium.

For the failover, the console is connected to the leader, so it also has to switch to another coordinator.
"""

from __future__ import annotations

import asyncio
import shutil
import signal
import time
from typing import Any

from tests.bench.bench import Bench, Lacking
from tests.bench.figures import Figure, at_most
from tests.bench.fleet import trusted_cluster
from tests.bench.sections.console_home import measure_home_page
from tests.integration.cluster import LocalCluster
from tests.integration.console_page import BROWSERS, OBSERVE, chromium, console, open_page, wait_seen

FAULTS = {"killed": (signal.SIGKILL, 2.0), "frozen": (signal.SIGSTOP, 8.0)}
"""The signal for the leader, and the goal in seconds."""
_ROUNDS_MAX = 3


async def measure(bench: Bench) -> list[Figure]:
    if not any(map(shutil.which, BROWSERS)):
        raise Lacking("needs Chromium (Debian: apt-get install chromium-headless-shell)")
    return await asyncio.to_thread(_measure, bench)


def _measure(bench: Bench) -> list[Figure]:
    figures = [measure_home_page(bench)] if bench.wants("home") else []
    for name, (number, goal_s) in FAULTS.items():
        if not bench.wants(name):
            continue
        times_s = []
        for _ in range(min(bench.rounds, _ROUNDS_MAX)):
            # The browser starts last, because its thread cannot start another event loop while it runs.
            with trusted_cluster() as cluster, chromium() as browser:
                times_s.append(_fail_leader(cluster, browser, number))
        text = f"time until the console shows the failure and the new leader after the leader is {name}"
        figures.append(Figure(name, text, "s", tuple(times_s), at_most(goal_s)))
    return figures


def _fail_leader(cluster: LocalCluster, browser: Any, number: signal.Signals) -> float:
    leader = cluster.leader()
    with console(cluster, leader, *cluster.followers()) as address:
        page = open_page(browser, address, "topology")
        page.wait_for_selector(f"#link-facts >> text=via {leader}")
        page.wait_for_function("() => document.querySelectorAll('[data-state=healthy]').length === 3")
        page.evaluate(OBSERVE, leader)
        started_s = time.time()  # the page records wall-clock times
        if number is signal.SIGKILL:
            cluster.kill(leader)
        else:
            cluster.signal(leader, number)
        wait_seen(page, "dead", "next")
        seen_ms = page.evaluate("window.seen")
        return max(seen_ms["dead"], seen_ms["next"]) / 1000 - started_s
