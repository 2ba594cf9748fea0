"""Reuse a cluster for consecutive tests with the same spec.

A reset restarts dead coordinators, deletes all workloads, and restores the records that exist only in etcd. It then
compares the whole store and the settings of all processes with their initial state. If anything differs, such as a
volume on a node, the cluster is replaced. A kind of record that is not listed here is therefore isolated too.

If the tests are isolated by namespaces, no record is restored, and the comparison covers the cluster-wide records.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from cloudless.client.transport.rpc_catalog import DELETE_WORKLOAD, LIST_MEMBERS, LIST_NODES, LIST_WORKLOADS
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import NodeInfo, NodeSpec, NodeStatus
from cloudless.ports import Delete, Put
from cloudless.rpc.codec import decode_record
from cloudless.rpc.v1.cluster_pb2 import ListMembersRequest
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.workload_pb2 import DeleteWorkloadRequest, ListWorkloadsRequest
from tests.docker_engine import DockerDaemon
from tests.integration.cluster import LocalCluster, stale
from tests.integration.cluster_spec import ClusterSpec, Isolation, run_cluster

VOLATILE = frozenset({
    Kind.COORDINATOR, Kind.ELECTION, Kind.SUSPICION, Kind.AUTOPILOT_STATUS, Kind.EVENT, Kind.REQUEST, Kind.AUDIT_ENTRY,
})  # fmt: skip
"""The cluster writes these by itself at any time, so they are not compared."""
RESTORABLE = frozenset({
    Kind.AUTOPILOT, Kind.BACKUP_SETTINGS, Kind.CLAIMS, Kind.CONFIG, Kind.EVENT, Kind.NAMESPACE, Kind.NETWORK,
    Kind.NODE_SPEC, Kind.REGISTRY_LOGIN, Kind.REQUEST, Kind.REVISION, Kind.ROLLOUT, Kind.SCHEDULER, Kind.SECRET,
    Kind.SERVICE_ADDRESS, Kind.TASK_DESIRED, Kind.TASK_OBSERVED, Kind.TOKEN, Kind.PROJECT, Kind.RELEASE,
})  # fmt: skip
"""Once all workloads are gone, no data outside of etcd belongs to these records."""
NAMESPACED = frozenset({
    Kind.ARTIFACT, Kind.CLAIMS, Kind.CONFIG, Kind.IDENTITY, Kind.NAMESPACE, Kind.PROJECT, Kind.REGISTRY_LOGIN,
    Kind.RELEASE, Kind.REVISION, Kind.ROLLOUT, Kind.RUNS, Kind.SECRET, Kind.SERVICE_ADDRESS, Kind.TASK_DESIRED,
    Kind.TASK_OBSERVED, Kind.TOKEN, Kind.VOLUME,
})  # fmt: skip
"""These do not affect a test that uses another namespace and other user names."""
OPERATIONS_PER_TXN = 100

Records = dict[str, bytes]
SettingsByProcess = dict[str, dict[str, str]]


class ClusterPool:
    """Keeps at most one cluster, because an idle cluster uses a third of a core and 370 MB of disk space.

    `make_root` returns a new directory for each cluster.
    """

    def __init__(self, make_root: Callable[[], Path]) -> None:
        self._make_root = make_root
        self._exit_stack = ExitStack()
        self._cluster: LocalCluster | None = None
        self._root: Path | None = None
        self._spec: ClusterSpec | None = None
        self._docker_daemon: DockerDaemon | None = None
        self._initial_settings: SettingsByProcess = {}
        self._initial_records: Records = {}

    def acquire(self, spec: ClusterSpec, docker_daemon: DockerDaemon | None = None) -> LocalCluster:
        """Return a ready cluster that the previous tests have not affected."""
        # If the reset raises an error, only this test fails: the next test gets a new cluster.
        cluster, self._cluster = self._cluster, None
        if cluster is None or self._spec != spec or not self._reset(cluster, spec):
            self.close()
            cluster = self._exit_stack.enter_context(run_cluster(spec, self._make_root(), docker_daemon))
            self._root = cluster.root
            self._spec = spec
            self._docker_daemon = docker_daemon
            self._initial_settings = _copy_settings(cluster)
            self._initial_records = read_records(cluster)
        self._cluster = cluster
        return cluster

    def release(self) -> None:
        """End a test. Its containers must be gone before `docker_daemon` cleans up, or the agents recreate them."""
        cluster, self._cluster = self._cluster, None
        if cluster is None or self._spec is None or self._spec.isolation is Isolation.NEW_CLUSTER:
            self.close()
            return
        if self._docker_daemon is not None:
            _delete_workloads(cluster)
            cluster.until(lambda: not self._list_task_containers(), "the containers of the tasks are removed")
        self._cluster = cluster

    def keep_files(self) -> None:
        """Keep the directory of the current cluster, so that its logs can be read after a failure."""
        self._root = None

    def close(self) -> None:
        """Stop the cluster, and delete its files."""
        root, self._root = self._root, None
        self._cluster = None
        self._exit_stack.close()
        if root is not None:
            shutil.rmtree(root, ignore_errors=True)

    def _list_task_containers(self) -> list[str]:
        assert self._docker_daemon is not None
        names = [name for container in self._docker_daemon.containers() for name in container["Names"]]
        return [name for name in names if name.startswith("/cloudless-")]

    def _reset(self, cluster: LocalCluster, spec: ClusterSpec) -> bool:
        """Undo what the previous test did. Return whether the next test can use the cluster."""
        if _copy_settings(cluster) != self._initial_settings:
            return False
        if not all(process.lives for process in cluster.agents):
            return False
        cluster.start(*(process.name for process in cluster.coordinators if not process.lives))
        members = cluster.until(lambda: cluster.call(LIST_MEMBERS, ListMembersRequest()).members, "members are listed")
        if {member.name for member in members} != {process.name for process in cluster.coordinators}:
            return False
        cluster.wait_formed()
        if cluster.phases().keys() != set(spec.agents):
            return False
        _delete_workloads(cluster)
        if spec.isolation is Isolation.RESET:
            _restore_records(cluster, self._initial_records)
        elif set(cluster.phases().values()) != {"READY"}:
            return False
        cluster.wait_ready()
        initial = _to_comparable(self._initial_records, spec.isolation)
        current = _to_comparable(read_records(cluster), spec.isolation)
        differences = sorted(key for key in initial.keys() | current.keys() if initial.get(key) != current.get(key))
        if differences:
            print("Replacing the shared cluster because these records have changed:", *differences)
        return not differences


def read_records(cluster: LocalCluster) -> Records:
    """Return all keys and values in etcd."""

    async def read() -> Records:
        store = cluster.store(cluster.coordinators[0].name)
        records: Records = {}
        try:
            while page := (await store.read_page("/", start_after=max(records, default=""))).kvs:
                records |= {entry.key: entry.value for entry in page}
        finally:
            await store.close()
        return records

    # In a browser test, Playwright's event loop occupies the main thread.
    with ThreadPoolExecutor(1) as thread:
        return cluster.until(lambda: thread.submit(asyncio.run, read()).result(), "etcd can be read")


def _copy_settings(cluster: LocalCluster) -> SettingsByProcess:
    return {name: dict(process.settings) for name, process in cluster.processes.items()}


def _delete_workloads(cluster: LocalCluster) -> None:
    for workload in cluster.call(LIST_WORKLOADS, ListWorkloadsRequest()).workloads:
        record = workload.record
        if not record.deleted_at_ms:
            cluster.call(DELETE_WORKLOAD, DeleteWorkloadRequest(namespace=record.namespace, name=record.name))
    cluster.until(lambda: not cluster.call(LIST_WORKLOADS, ListWorkloadsRequest()).workloads, "all workloads are gone")


def _restore_records(cluster: LocalCluster, initial: Records) -> None:
    """Give the restorable records their initial values, and wait until every coordinator has seen that."""
    current = read_records(cluster)
    operations = [
        Put(key, initial[key]) if key in initial else Delete(key)
        for key in initial.keys() | current.keys()
        if initial.get(key) != current.get(key) and _kind_of(key) in RESTORABLE
    ]
    revision = 0
    for start in range(0, len(operations), OPERATIONS_PER_TXN):
        revision = cluster.write_raw(cluster.coordinators[0].name, *operations[start : start + OPERATIONS_PER_TXN])
    for process in cluster.coordinators:
        cluster.call(LIST_NODES, ListNodesRequest(read=stale(revision)), process.name)


def _kind_of(key: str) -> Kind | None:
    parsed = keys.parse(key)
    return parsed.kind if parsed else None


def _to_comparable(records: Records, isolation: Isolation) -> dict[str, object]:
    """Leave out what changes when a coordinator restarts or another leader is elected."""
    is_namespaced = isolation is Isolation.NAMESPACE
    ignored = VOLATILE | NAMESPACED if is_namespaced else VOLATILE
    comparable: dict[str, object] = {key: value for key, value in records.items() if _kind_of(key) not in ignored}
    for key, value in records.items():
        parsed = keys.parse(key)
        if parsed and parsed.kind in (Kind.NODE_INFO, Kind.NODE_SPEC, Kind.NODE_STATUS):
            match decode_record(parsed, value):
                case NodeInfo() as info:
                    # An agent restart lowers the reliability of its node, but only some seconds later.
                    stored_data = None if is_namespaced else (info.volumes, info.trash)
                    comparable[key] = (info.incarnation, info.labels, stored_data)
                case NodeStatus() as status:
                    comparable[key] = (status.reachability, None if is_namespaced else status.reliability)
                case NodeSpec() as node if is_namespaced:
                    # The first deletion of a volume creates this record.
                    comparable[key] = replace(node, deleted_volumes=(), trashed_volumes=(), trashed_hostnames=())
                    if comparable[key] == NodeSpec():
                        del comparable[key]
    return comparable
