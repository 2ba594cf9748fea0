"""A leader with the real scheduler and standby controller, and three nodes whose pools exist in memory."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import count

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.controllers.standbys import StandbyController
from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, FailoverMode, HeldVolume, TaskState, VolumeProtection
from cloudless.core.model.node_condition import POOL_BROKEN, POOL_FULL, RUNTIME_DOWN, SHUTTING_DOWN, NodeCondition
from cloudless.core.standbys.groups import find_complete_standby, find_volume_group, list_volume_records
from cloudless.core.standbys.standby_status import list_standby_statuses
from cloudless.core.tasks.node_features import PROTECT_VOLUMES
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.status import find_tasks_using
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import AgentUnreachable, Conflict
from tests.harness.builders import build_node
from tests.harness.virtual_time import eventually, running
from tests.unit.coordinator.api.rollouts_fixtures import Serving
from tests.unit.coordinator.leading import CLOCK, leading, report
from tests.unit.core.orchestration.prefetch_fixtures import build_download_report

ZONES = {"n1": "a", "n2": "a", "n3": "b"}
NAME = "web.data.0"
DATA = {"name": "data", "mountPath": "/data", "persistent": True}
LOG = {"name": "log", "mountPath": "/log", "persistent": True}
AUTO, MANUAL = VolumeProtection(failover=FailoverMode.AUTO), VolumeProtection()


class Pools:
    """Implements `StandbyStorage`. `failing` contains operation names, volume IDs and the IDs of target nodes."""

    def __init__(self, view):
        self.view = view
        self.directories = {node_id: {} for node_id in ZONES}
        self.snapshots = {node_id: {} for node_id in ZONES}
        self.origins = {}
        self.idle_ids = set()
        self.downloading = set()
        self.captures_s = []
        self.offline, self.failing = set(), set()
        self.delay_s = 0.2
        self.transfer_ends_s = {}
        self.full_copy_s = 0
        self.full_copy_targets = []

    def _check(self, disk, *subjects):
        if disk.node_id in self.offline:
            raise AgentUnreachable(f"node {disk.node_id} does not respond")
        if self.failing.intersection(subjects):
            raise Conflict("the pool is full")

    async def convert(self, disk, volume_id, *, final):
        self._check(disk, "final" if final else "convert")
        if final:
            assert not find_tasks_using(self.view, volume_id, disk.node_id)
            directories = self.directories[disk.node_id]
            directories[volume_id] = replace(directories[volume_id], pooled=True)

    async def capture(self, disk, snapshots, *, final=False):
        self._check(disk, "capture")
        self.captures_s.append(CLOCK.monotonic_s())
        self.snapshots[disk.node_id].update({(snapshot.volume_id, snapshot.id): snapshot for snapshot in snapshots})

    async def transfer(self, source, target, snapshot, on_copied, base_volume_id=""):
        common = self.snapshots[source.node_id].keys() & self.snapshots[target.node_id].keys()
        if not any(volume_id in (snapshot.volume_id, base_volume_id) for volume_id, _ in common):
            self.full_copy_targets.append(target.node_id)
            on_copied(5_000_000)
            await CLOCK.sleep(self.full_copy_s)
        transfer, now_s = (target.node_id, snapshot.volume_id, snapshot.id), CLOCK.monotonic_s()
        await CLOCK.sleep(max(0, self.transfer_ends_s.setdefault(transfer, now_s + self.delay_s) - now_s))
        self._check(source)
        self._check(target, "transfer", target.node_id, snapshot.volume_id)
        key = (snapshot.volume_id, snapshot.id)
        self.snapshots[target.node_id][key] = self.snapshots[source.node_id][key]

    async def clone(self, disk, volume_id, snapshot_id, directory):
        await CLOCK.sleep(self.delay_s)
        self._check(disk, "clone")
        self.origins[directory.id] = self.snapshots[disk.node_id][volume_id, snapshot_id].id
        self.directories[disk.node_id][directory.id] = directory

    async def list_snapshots(self, disk, compared_ids=()):
        idle_ids = self.idle_ids.intersection(compared_ids)
        self._check(disk)
        snapshots = self.snapshots[disk.node_id].values()
        return [
            replace(found, age_ms=CLOCK.wall_ms() - found.captured_at_ms, is_current=found.volume_id in idle_ids)
            for found in snapshots
        ]

    async def is_downloading(self, disk):
        return disk.node_id in self.downloading

    async def delete_snapshots(self, disk, snapshot_ids):
        self._check(disk)
        for volume_id, ids in snapshot_ids.items():
            for snapshot_id in ids:
                self.snapshots[disk.node_id].pop((volume_id, snapshot_id), None)

    def count_snapshots(self):
        return [len(snapshots) for snapshots in self.snapshots.values()]


class ProtectedCluster(Serving):
    def __init__(self, cluster, build_pools=Pools):
        super().__init__(cluster)
        self.view = cluster.replica.machine
        self.pools = build_pools(self.view)
        self.leader = None
        self.shutting_down, self.full_pools = set(), set()
        self.without_docker = {}
        """Maps a node to the state of its containers: "exited", "serving" or "hung"."""
        self.broken_pools = {}
        """Maps a node to the `unwritable_ms` of its pool."""
        self.downloads = {}
        """Maps a node that reports its downloads to their state: "pending", "failed" or "completed"."""
        self.wanted_state = TaskState.RUNNING
        self.stop_reason = None
        """If set, stopped tasks stay STOPPING with this reason code."""
        self._terms, self._sequences = count(1), count(1)

    @property
    def volume(self):
        return find_volume(self.view, "default", NAME).record

    @property
    def group(self):
        return find_volume_group(self.view, "default", NAME)

    @property
    def standby(self):
        return find_standby(self.view, self.volume)

    @property
    def status(self):
        return list_standby_statuses(self.view, CLOCK.wall_ms())[0]

    async def restart_leader(self):
        """Start a new term without any of the measurements of the previous leader."""
        await self.stop_leader()
        self.heartbeats = HeartbeatTable(CLOCK)
        self._controller = StandbyController(self.cluster.replica, self.heartbeats, self.pools, CLOCK)
        await self.transfer_leadership()

    async def transfer_leadership(self):
        """Start a new term on a coordinator that has been following the cluster state."""
        await self.stop_leader()
        self.leader = asyncio.create_task(self._controller.run(next(self._terms), self.cluster.committer))

    async def stop_leader(self):
        if self.leader is not None:
            self.leader.cancel()
            (result,) = await asyncio.gather(self.leader, return_exceptions=True)
            if isinstance(result, Exception):
                raise result

    async def protect(self, protection):
        await self.cluster.put(keys.volume("default", NAME), replace(self.volume, protection=protection))

    async def commit(self, change):
        assert not await commit_changes(self.cluster.committer, self.cluster.replica, [change])

    async def set_online(self, node_id, is_online):
        (self.pools.offline.discard if is_online else self.pools.offline.add)(node_id)
        await self.cluster.set_reachable(node_id, is_online)
        await eventually(lambda: self.view.nodes[node_id].reachable == is_online)

    async def wait_for_standby(self, node_id, within_s=30):
        def is_complete():
            standby = find_complete_standby(self.view, self.group)
            return standby is not None and standby.node_id == node_id

        await eventually(is_complete, within_s=within_s)

    async def wait_for_task(self, node_id, within_s=30):
        await eventually(lambda: list(self.cluster.wanted().values()) == [node_id], within_s=within_s)

    async def run_agents(self):
        while True:
            for node_id in sorted(ZONES.keys() - self.pools.offline):
                self.heartbeats.record_heartbeat(node_id, own=True)
                await self._report_tasks(node_id)
                await self._report_node(node_id)
            await CLOCK.sleep(0.5)

    async def _report_tasks(self, node_id):
        for task in [self.view.tasks[task_id] for task_id in self.view.tasks_on(node_id)]:
            state = self.wanted_state if task.wanted else TaskState.STOPPED
            state = TaskState.BACKOFF if task.wanted and node_id in self.shutting_down else state
            containers = self.without_docker.get(node_id, "serving")
            if (containers == "hung" or self.stop_reason is not None) and not task.wanted and not task.ended:
                state = TaskState.STOPPING
            is_ready = state is TaskState.RUNNING and containers == "serving"
            if task.state is state and task.observed.ready == is_ready:
                continue
            for record in list_volume_records(self.view):
                if record.id in task.desired.volume_ids.values():
                    pooled = record.id in task.desired.protected_volume_ids
                    directory = HeldVolume(id=record.id, namespace="default", name=record.name, pooled=pooled)
                    self.pools.directories[node_id].setdefault(record.id, directory)
            observed = replace(report(task.id, next(self._sequences), state, node_id), started_at_ms=1, ready=is_ready)
            if state is TaskState.STOPPING:
                observed = replace(observed, reason_code=self.stop_reason or "")
            await self.cluster.put(keys.task_observed(task.id), observed)

    async def _report_node(self, node_id):
        node, info, directories = self.view.nodes[node_id], build_node(node_id), self.pools.directories[node_id]
        for volume_id in node.spec.deleted_volumes:
            directories.pop(volume_id, None)
        volumes = tuple(directories.values())
        info = replace(info, agent_id=f"disk-{node_id}", zone=ZONES[node_id], volumes=volumes)
        if node_id in self.shutting_down:
            info = replace(info, conditions=(NodeCondition(kind=SHUTTING_DOWN, message="rebooting"),))
        if node_id in self.full_pools:
            info = replace(info, conditions=(NodeCondition(kind=POOL_FULL, message="full"),))
        if node_id in self.without_docker:
            info = replace(info, conditions=(NodeCondition(kind=RUNTIME_DOWN, message="Docker is not running"),))
        if node_id in self.broken_pools:
            condition = NodeCondition(kind=POOL_BROKEN, unwritable_ms=self.broken_pools[node_id])
            capabilities = tuple(name for name in info.capabilities if name != PROTECT_VOLUMES)
            info = replace(info, conditions=(*info.conditions, condition), capabilities=capabilities)
        if node_id in self.downloads:
            info = replace(info, downloads=build_download_report(self.view, node_id, self.downloads[node_id]))
        if info != node.info:
            await self.cluster.put(keys.node_info(node_id), info)


@asynccontextmanager
async def protected_cluster(protection=AUTO, volumes=(DATA,), build_pools=Pools, **spec):
    """Yield a cluster whose task runs on n1. With a protection, the standby on n3 is complete."""
    async with leading() as store:
        cluster = ProtectedCluster(store, build_pools)
        await store.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
        for node_id in ZONES:
            await store.set_reachable(node_id, node_id == "n1")
        await eventually(lambda: len(cluster.view.nodes) == len(ZONES))
        await cluster.restart_leader()
        try:
            async with running(WorkloadScheduler(store.replica, CLOCK).run(1, store.committer), cluster.run_agents()):
                await cluster.apply("v1", volumes=list(volumes), **spec)
                await eventually(lambda: cluster.pools.directories["n1"])
                for node_id in ZONES:
                    await cluster.set_online(node_id, True)
                if protection is not None:
                    await cluster.protect(protection)
                    await cluster.wait_for_standby("n3")
                    await CLOCK.sleep(3)
                yield cluster
        finally:
            await cluster.stop_leader()
