"""A cluster that several tests use in turn. Every test finds it in the state of a new cluster.

A reset restarts dead coordinators, deletes all workloads, and restores the records that exist only in etcd. It then
compares the whole store and the settings of all processes with their initial state. If anything differs, such as a
volume on a node, the cluster is replaced. A kind of record that is not listed here is therefore isolated too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from cloudless.client.transport.rpc_catalog import DELETE_WORKLOAD, LIST_MEMBERS, LIST_NODES, LIST_WORKLOADS
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import NodeInfo, NodeStatus
from cloudless.ports import Delete, Put
from cloudless.rpc.codec import decode_record
from cloudless.rpc.v1.cluster_pb2 import ListMembersRequest
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.workload_pb2 import DeleteWorkloadRequest, ListWorkloadsRequest
from tests.integration.cluster import LocalCluster, stale
from tests.integration.running_cluster import AGENTS, SettingsByProcess, run_cluster
from tests.integration.timers import GENEROUS, Timers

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
OPERATIONS_PER_TXN = 100

Records = dict[str, bytes]


class SharedCluster:
    """Starts its cluster on first use. `make_root` returns a new directory for each cluster."""

    def __init__(self, make_root: Callable[[], Path], etcd_binary: Path) -> None:
        self._make_root = make_root
        self._etcd_binary = etcd_binary
        self._exit_stack = ExitStack()
        self._cluster: LocalCluster | None = None
        self._options: tuple[Timers, SettingsByProcess | None] | None = None
        self._initial_settings: SettingsByProcess = {}
        self._initial_records: Records = {}

    def acquire(self, timers: Timers = GENEROUS, settings: SettingsByProcess | None = None) -> LocalCluster:
        """Return a ready cluster in its initial state, with these timers and additional settings."""
        # If the reset raises an error, only this test fails: the next test gets a new cluster.
        cluster, self._cluster = self._cluster, None
        if cluster is None or self._options != (timers, settings) or not self._reset(cluster):
            self.close()
            running = run_cluster(self._make_root(), self._etcd_binary, AGENTS, timers=timers, settings=settings)
            cluster = self._exit_stack.enter_context(running)
            self._options = (timers, settings)
            self._initial_settings = _copy_settings(cluster)
            self._initial_records = read_records(cluster)
        self._cluster = cluster
        return cluster

    def close(self) -> None:
        """Stop the cluster. A later `acquire` starts a new cluster."""
        self._cluster = None
        self._exit_stack.close()

    def _reset(self, cluster: LocalCluster) -> bool:
        """Undo what the previous test did. Return whether the cluster is in its initial state again."""
        if _copy_settings(cluster) != self._initial_settings:
            return False
        if not all(process.lives for process in cluster.agents):
            return False
        cluster.start(*(process.name for process in cluster.coordinators if not process.lives))
        members = cluster.until(lambda: cluster.call(LIST_MEMBERS, ListMembersRequest()).members, "members are listed")
        if {member.name for member in members} != {process.name for process in cluster.coordinators}:
            return False
        cluster.wait_formed()
        if cluster.phases().keys() != AGENTS.keys():
            return False
        _delete_workloads(cluster)
        _restore_records(cluster, self._initial_records)
        cluster.wait_ready()
        initial, current = _to_comparable(self._initial_records), _to_comparable(read_records(cluster))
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

    return cluster.until(lambda: asyncio.run(read()), "etcd can be read")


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


def _to_comparable(records: Records) -> dict[str, object]:
    """Leave out what changes when a coordinator restarts or another leader is elected."""
    comparable: dict[str, object] = {key: value for key, value in records.items() if _kind_of(key) not in VOLATILE}
    for key, value in records.items():
        parsed = keys.parse(key)
        if parsed and parsed.kind in (Kind.NODE_INFO, Kind.NODE_STATUS):
            match decode_record(parsed, value):
                case NodeInfo() as info:
                    # An agent restart lowers the reliability of its node, but only some seconds later.
                    comparable[key] = (info.incarnation, info.labels, info.volumes, info.trash)
                case NodeStatus() as status:
                    comparable[key] = (status.reachability, status.reliability)
    return comparable
