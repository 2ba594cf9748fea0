"""cloudless on the engines as users run it: with TLS, signed in, and default settings but for the capacity."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from cloudless.cli.dev.processes import rss_mb
from tests.architecture.tree import ROOT
from tests.bench.peers.engines import COMMAND, LABEL, NODES, OF_DOCKER, Engines
from tests.bench.peers.rounds import Command
from tests.docker_engine import IMAGE
from tests.faults.rig.members import raft_leader
from tests.integration.cluster import COORDINATORS, LocalCluster


class Ours:
    """A `Peer`. Its processes are declared, and run from `start` on.

    `calm_s` is waited after a coordinator's start, until agents and the others have their links to it.
    `tree` contains the release that the servers and the CLI run.
    """

    name = "cloudless"

    def __init__(
        self,
        engines: Engines,
        cluster: LocalCluster,
        calm_s: float,
        tree: Path = ROOT,
        coordinators: Sequence[str] = COORDINATORS,
        nodes: Sequence[str] = NODES,
    ) -> None:
        self._tree = tree
        self._calm_s = calm_s
        self._engines = engines
        self._cluster = cluster
        cluster.add_coordinators(coordinators)
        cluster.found_together()
        for node in nodes:
            cluster.add_agent(node, cpu_cores=64)
            engine = {"DOCKER_ENABLED": "true", "DOCKER_HOST": engines.daemons[node].host}
            cluster.processes[node].settings |= {"MEMORY_MB": "65536", "CGROUP_PARENT": "none", **engine}
        for process in cluster.processes.values():
            del process.settings["LOG_LEVEL"]
            process.tree = tree

    def start(self) -> None:
        self._cluster.start(*self._cluster.processes)
        self._cluster.wait_ready()
        time.sleep(self._calm_s)

    def deploy(self, workload: str, replicas: int) -> Command:
        spec = {
            "executor": "docker",
            "image": IMAGE,
            "command": COMMAND,
            "replicas": replicas,
            "containerLabels": {LABEL: workload},
            "placement": {"spreadTopology": "node"},
            "stopGrace": "0s",
        }
        document = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": workload}, "spec": spec}
        file = self._cluster.root / f"{workload}.json"
        file.write_text(json.dumps(document))
        return self.command("workload", "apply", "-f", str(file), "--no-wait")

    def remove(self, workload: str) -> Command:
        return self.command("workload", "delete", workload, "--no-wait")

    def listing(self) -> Command:
        return self.command("workload", "list")

    def find_leader(self) -> str:
        self._cluster.wait_ready()
        return self._cluster.leader()

    def find_raft_leader(self) -> str:
        """Return the coordinator whose etcd leads: as a rule another than the one that leads itself."""
        self._cluster.wait_ready()
        return self._cluster.until(lambda: raft_leader(self._cluster), "a leader of etcd")

    def kill(self, leader: str) -> None:
        self._cluster.kill(leader, etcd=True)

    def write_without(self, leader: str, number: int) -> Command:
        others = ",".join(one.address() for one in self._cluster.coordinators if one.name != leader)
        return self.command("node", "label", NODES[0], f"round={number}", CLOUDLESS_COORDINATORS=others)

    def revive(self, leader: str) -> None:
        self._cluster.start(leader)
        self._cluster.wait_ready()
        time.sleep(self._calm_s)

    def weigh(self) -> dict[str, float]:
        """Everything on a host counts that is not Docker's: `coordinator` and `agent` with all that they start."""
        cluster, hosts = self._cluster, []
        for process in cluster.processes.values():
            etcd = cluster.etcd_of(process.name) if process.role == "coordinator" else None
            sizes = self._weigh_host(process.name)
            hosts += [{"etcd": sizes.pop(etcd.pid)}] if etcd else []
            hosts.append({process.role: sum(sizes.values())})
        hosts += [{"dockerd": rss_mb(pid)} for pid in self._engines.pids()]
        return {kind: max(other.get(kind, 0.0) for other in hosts) for host in hosts for kind in host}

    def _weigh_host(self, name: str) -> dict[int, float]:
        sizes = {}
        for pid in self._engines.net.pids_at(name):
            with suppress(psutil.NoSuchProcess):
                if not psutil.Process(pid).name().startswith(OF_DOCKER):
                    sizes[pid] = rss_mb(pid)
        return sizes

    def command(self, *words: str, **more: str) -> Command:
        """Return a `cloudless` command of the administrator. `more` contains additional environment variables."""
        signed_in = {f"CLOUDLESS_{name}": value for name, value in self._cluster.trust.cli_settings().items()}
        environment = {"PATH": os.environ["PATH"], "HOME": str(self._cluster.root), **signed_in, **more}
        environment["PYTHONPATH"] = str(self._tree)
        return Command([str(Path(sys.executable).with_name("cloudless")), *words], environment)
