"""The incident of another project whose containers use all CPUs of all hosts."""

from __future__ import annotations

import os
from collections.abc import Iterator

import psutil
import yaml

from tests.faults.hosts.cluster import IMAGE, HostCluster
from tests.faults.scorecard.shop import Shop

DURATION_S = int(os.environ.get("CLOUDLESS_FAULTS_LOAD_S", "600"))
CONTAINERS_PER_HOST = 20
_BUSY_MIN_PERCENT = 98
_SAMPLE_S = 10
# SIGUSR1 starts one `yes` per CPU, and SIGUSR2 ends them. The load thus starts everywhere at once.
_LOAD = (
    """trap 'for cpu in $$(seq $$(nproc)); do yes >/dev/null & loops="$$loops $$!"; done' USR1; """
    "trap 'kill $$loops' USR2; trap exit TERM; while :; do sleep 9999 & wait; done"
)
_LIST_LOAD_PIDS = f"docker ps -q --filter ancestor={IMAGE} | xargs docker inspect -f '{{{{.State.Pid}}}}'"


class CpuSaturation:
    def prepare(self, shop: Shop) -> None:
        services = {name: _build_service(name) for name in shop.testbed.cluster.hosts}
        (shop.directory / "load.yaml").write_text(yaml.safe_dump({"name": "load", "services": services}))
        _run_compose(shop, "up", "-d")
        shop.wait_for_standbys()

    def run(self, shop: Shop) -> Iterator[str]:
        cluster = shop.testbed.cluster
        try:
            starts, elections = cluster.list_container_starts(), _count_elections(cluster)
            yield from _saturate_cpus(shop)
            leader, etcd = (after - before for before, after in zip(elections, _count_elections(cluster), strict=True))
            shop.notes.append(f"The coordinators held {leader} elections, and etcd held {etcd}.")
            if cluster.list_container_starts() != starts:
                yield "A container was stopped."
            if "VolumeFailedOver" in cluster.cli("-n", shop.name, "events", "-o", "json"):
                yield "A volume failed over."
        finally:
            _run_compose(shop, "down", "--yes")

    def find_expected_notification(self, shop: Shop) -> str | None:
        return None


def _saturate_cpus(shop: Shop) -> Iterator[str]:
    hosts = shop.testbed.cluster.hosts.values()
    pids = {host: " ".join(host.run(_LIST_LOAD_PIDS).split()) for host in hosts}
    try:
        for host in hosts:
            host.run(f"kill -USR1 {pids[host]}")
        busy_percent = min(min(psutil.cpu_percent(_SAMPLE_S, percpu=True)) for _ in range(DURATION_S // _SAMPLE_S))
        loops = min(int(host.run("pgrep -cx yes", check=False)) for host in hosts)
    finally:
        for host in hosts:
            host.run(f"kill -USR2 {pids[host]}", check=False)
    shop.notes.append(
        f"For {DURATION_S} s, each host ran {loops} busy processes. Every CPU was at least {busy_percent:.0f}% busy."
    )
    if busy_percent < _BUSY_MIN_PERCENT or loops < CONTAINERS_PER_HOST * len(os.sched_getaffinity(0)):
        yield "The measurement is invalid, because the containers did not saturate the CPUs."


def _build_service(node: str) -> dict[str, object]:
    deploy = {
        "replicas": CONTAINERS_PER_HOST,
        "placement": {"constraints": [f"node.hostname == {node}"]},
        "resources": {"reservations": {"memory": "6M"}},
    }
    return {"image": IMAGE, "pull_policy": "never", "command": ["sh", "-c", _LOAD], "deploy": deploy}


def _run_compose(shop: Shop, *arguments: str) -> None:
    shop.testbed.cluster.cli("compose", "-f", str(shop.directory / "load.yaml"), *arguments)


def _count_elections(cluster: HostCluster) -> tuple[int, int]:
    """Return how often a coordinator has become the leader, and etcd's Raft term."""
    journals = "".join(host.run("journalctl -u cloudless-coordinator -o cat") for host in cluster.hosts.values())
    return journals.count("became the leader"), int(cluster.find_json("cluster", "status")["etcdRaftTerm"])
