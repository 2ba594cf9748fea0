"""A full store is emptied by deleting workloads, on an etcd that takes no put meanwhile, and with its leader dead."""

from __future__ import annotations

import os
import secrets
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from cloudless.client.transport.rpc_catalog import DELETE_WORKLOAD, LIST_WORKLOADS
from cloudless.core import keys
from cloudless.errors import NoSpace
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.ports import Put
from cloudless.rpc.codec import encode_record
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.workload_pb2 import DeleteWorkloadRequest, ListWorkloadsRequest
from tests.architecture.tree import ROOT
from tests.free_ports import free_ports
from tests.harness.builders import build_workload
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, start_cluster

QUOTA_MB = 16
LARGE_BYTES = 1_000_000
LARGE_COUNT = 9


@pytest.fixture(scope="module")
def strict_cluster(tmp_path_factory: pytest.TempPathFactory, binary: EtcdBinary) -> Iterator[LocalCluster]:
    """Start a cluster whose coordinators reach their etcd only past `strict_quota`."""
    root = tmp_path_factory.mktemp("strict")
    with declare_cluster(ClusterSpec(agents=("agent-1",)), root) as cluster:
        pairs = []
        for process, port in zip(cluster.coordinators, free_ports(3), strict=True):
            wrapper = move_client_port(root / process.name / "etcd", binary.path, process.ports["etcd"], port)
            process.settings |= {"ETCD_QUOTA_MB": str(QUOTA_MB), "ETCD_BIN": str(wrapper)}
            pairs.append(f"{process.ports['etcd']}:{port}")
        proxy = subprocess.Popen([sys.executable, "-m", "tests.integration.strict_quota", *pairs], cwd=ROOT)
        try:
            start_cluster(cluster)
            yield cluster
        finally:
            proxy.kill()
            proxy.wait()


def move_client_port(path: Path, etcd: Path, port: int, to: int) -> Path:
    """Write an `etcd` wrapper script that overrides the client port."""
    path.write_text(
        "#!/bin/sh\n"
        "for word; do\n"
        f'  case $word in --listen-client-urls=*) word="--listen-client-urls=http://127.0.0.1:{to}" ;; esac\n'
        '  shift; set -- "$@" "$word"\n'
        "done\n"
        f'exec {etcd} "$@"\n'
    )
    path.chmod(0o755)
    return path


def fill(cluster: LocalCluster) -> list[str]:
    """Fill the store until etcd raises its alarm: with large workloads, and then with what is not of cloudless.

    How much fits depends on how etcd's writes fall together, so the alarm may come before the last large workload.
    """
    names: list[str] = []
    try:
        for name in (f"large-{number}" for number in range(LARGE_COUNT)):
            filling = {"filling": secrets.token_hex(LARGE_BYTES // 2)}
            record = replace(build_workload(name, uid=name, replicas=0), annotations=filling)
            write(cluster, Put(keys.workload("default", name), encode_record(record)))
            names.append(name)
        for number in range(4 * QUOTA_MB):
            write(cluster, Put(f"/foreign/{number}", os.urandom(LARGE_BYTES // 2)))
    except NoSpace:
        return names
    raise AssertionError("etcd never refused")


def write(cluster: LocalCluster, put: Put) -> None:
    cluster.write_raw(cluster.coordinators[0].name, put)


def delete(cluster: LocalCluster, name: str, request_id: str, *via: str) -> None:
    request = DeleteWorkloadRequest(namespace="default", name=name, options=WriteOptions(request_id=request_id))
    cluster.until(lambda: bool(cluster.call(DELETE_WORKLOAD, request, *via)), f"{name} is deleted")


def names_of(cluster: LocalCluster, *via: str) -> set[str]:
    listed = cluster.call(LIST_WORKLOADS, ListWorkloadsRequest(namespace="default"), *via)
    return {workload.record.name for workload in listed.workloads}


def test_a_full_store_is_emptied_although_it_takes_no_put_and_its_leader_dies(strict_cluster: LocalCluster) -> None:
    cluster = strict_cluster
    cluster.apply(manifest_of("web", replicas=2))
    cluster.until(lambda: len(cluster.task_pids("agent-1")) >= 4, "both tasks run")
    names = fill(cluster)
    cluster.until(lambda: "user writes are rejected" in " ".join(cluster.status().problems), "the alarm is known")
    with pytest.raises(NoSpace):
        cluster.apply(manifest_of("more"))

    delete(cluster, "web", "delete-web")
    delete(cluster, "web", "delete-web")
    cluster.until(lambda: not cluster.task_pids("agent-1"), "its tasks end")

    leader = cluster.leader()
    cluster.kill(leader, etcd=True)
    others = [process.name for process in cluster.coordinators if process.name != leader]
    for name in names:
        delete(cluster, name, f"delete-{name}", *others)
    assert not names_of(cluster, *others)
    cluster.until(lambda: cluster.status(*others).header.leader_id in others, "another leads")

    cluster.until(lambda: takes_writes(cluster, *others), "writes go on")
    delete(cluster, "web", "delete-web", *others)
    assert "web" in names_of(cluster, *others), "a request that is repeated has one effect"
    cluster.until(lambda: len(cluster.task_pids("agent-1")) >= 2, "the new one runs")


def takes_writes(cluster: LocalCluster, *via: str) -> bool:
    try:
        return bool(cluster.apply(manifest_of("web"), *via))
    except NoSpace:
        return False
