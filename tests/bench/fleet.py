"""The stage for simulated agents: three coordinators of real processes over mTLS, and the agents in one process."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.coordinator.cluster.bootstrap.process_tuning import raise_coordinator_priority
from cloudless.etcd.binary_lookup import SearchOptions, find
from cloudless.rpc.v1.node_pb2 import ListNodesRequest, Node
from tests.architecture.tree import ROOT
from tests.bench.bench import Bench
from tests.harness.fleet.messages import FleetConfig, FleetStatus
from tests.integration.cluster import LocalCluster
from tests.integration.timers import PRODUCTION
from tests.integration.trusted import Trusted

PREFIX = "fleet"
_END_S = 30.0
_LOOK_S = 0.1
_COME_LEAST_S, _COME_S_PER_AGENT = 120.0, 0.15
_CALL_S = 60.0


class Fleet:
    """This end of the agents' process. `now` is its newest word.

    It has its turn on the processors with the coordinators, as far as that is allowed: it stands for machines that have
    processors of their own, and left what the control plane leaves, its heartbeats would come late when much is to do.
    """

    def __init__(self, order: FleetConfig) -> None:
        self.now: FleetStatus | None = None
        self._child = subprocess.Popen(
            [sys.executable, "-m", "tests.harness.fleet"],
            cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True,
        )  # fmt: skip
        raise_coordinator_priority(self._child.pid)
        assert self._child.stdin
        self._child.stdin.write(json.dumps(asdict(order)) + "\n")
        self._child.stdin.flush()
        self._reading = threading.Thread(target=self._read, daemon=True)
        self._reading.start()

    def until(self, look: Callable[[FleetStatus], bool], what: str, timeout_s: float) -> FleetStatus:
        """Return the first news for which `look` is true. Raises RuntimeError after `timeout_s`."""
        deadline_s = time.monotonic() + timeout_s
        while (news := self.now) is None or not look(news):
            if self._child.poll() is not None:
                raise RuntimeError("the simulated agents have exited; see the errors above")
            if time.monotonic() > deadline_s:
                raise RuntimeError(f"timed out after {timeout_s:g} s waiting until {what}; last status: {news}")
            time.sleep(_LOOK_S)
        return news

    def close(self) -> None:
        assert self._child.stdin
        self._child.stdin.close()
        try:
            self._child.wait(_END_S)
        except subprocess.TimeoutExpired:
            self._child.kill()
            self._child.wait()
        self._reading.join(_END_S)

    def _read(self) -> None:
        assert self._child.stdout
        for line in self._child.stdout:
            self.now = FleetStatus(**json.loads(line))


@contextmanager
def trusted_cluster() -> Iterator[LocalCluster]:
    """Run three coordinators until the block is left; then everything of them is gone."""
    with tempfile.TemporaryDirectory(prefix="cloudless-bench-") as root:
        cluster = LocalCluster(
            Path(root), Path(find(SearchOptions()).path), trust=Trusted(Path(root)), preloaded=False, timers=PRODUCTION
        )
        try:
            cluster.add_coordinators()
            cluster.found_together()
            for process in cluster.coordinators:
                process.settings["LOG_LEVEL"] = "INFO"
            cluster.start(*cluster.processes)
            cluster.wait_ready()
            cluster.trust.begin(cluster.coordinators)
            yield cluster
        finally:
            cluster.close()


@contextmanager
def fleet_of(cluster: LocalCluster, count: int) -> Iterator[Fleet]:
    """Run `count` agents with certificates of their own until the block is left."""
    invitation = cluster.trust.invitation(f"{PREFIX}-*", count)
    fleet = Fleet(
        FleetConfig(
            count=count, coordinators=cluster.api_addresses(), prefix=PREFIX,
            token=invitation["token"], doors=invitation["doors"], home=invitation["home"],
        )
    )  # fmt: skip
    try:
        yield fleet
    finally:
        fleet.close()


def await_agents(bench: Bench, cluster: LocalCluster, fleet: Fleet, count: int) -> None:
    """Return when every agent has two sessions and its node is READY."""
    timeout_s = _COME_LEAST_S + _COME_S_PER_AGENT * count
    fleet.until(lambda news: news.entered == count, "all agents are enrolled", timeout_s)
    bench.say(f"{count:,} agents are enrolled")
    fleet.until(lambda news: news.primary == news.warm == count, "all agents have two sessions", timeout_s)
    bench.say(f"{count:,} agents have two sessions")

    def ready() -> bool:
        return sum(node.phase == "READY" for node in list_nodes(cluster)) == count

    cluster.until(ready, "all READY", timeout_s)


def list_nodes(cluster: LocalCluster) -> Iterator[Node]:
    client, token = cluster.new_client(), ""
    try:
        while True:
            page = client.call(LIST_NODES, ListNodesRequest(limit=1000, page_token=token), timeout_s=_CALL_S)
            yield from page.nodes
            if not (token := page.next_token):
                return
    finally:
        client.close()
