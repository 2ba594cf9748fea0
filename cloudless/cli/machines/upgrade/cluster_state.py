"""Decide in which order services restart, and whether the next restart is safe."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cloudless.cli.install.service_paths import AGENT, COORDINATOR
from cloudless.cli.machines.cluster_hosts import ClusterHost, list_hosts
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.tasks.queries import list_tasks
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.transport.level_guard import require_supported_level
from cloudless.client.transport.sync_client import Client
from cloudless.core.model.container import is_preview
from cloudless.core.monitoring.doctor.member_rules import STANDBY
from cloudless.core.monitoring.doctor.upgrade_check import VOTERS_MIN
from cloudless.core.versions import has_reached, level_of
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING, FAILOVER_MODE_AUTO
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import Task


@dataclass(frozen=True, slots=True)
class Service:
    """The coordinator or the agent of a host."""

    host: str
    role: str

    def __str__(self) -> str:
        return f"the {self.role} on {self.host}"

    @property
    def program(self) -> str:
        """The server that this service supervises."""
        return "etcd" if self.role == COORDINATOR else "Caddy"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterState:
    """The cluster at one point in time. `versions` omits spares and stopped coordinators, which report no version."""

    hosts: Mapping[str, ClusterHost]
    versions: Mapping[Service, str]
    leader_id: str
    feature_level: str
    volumes: Sequence[PersistentVolume] = ()
    tasks: Sequence[Task] = ()

    @property
    def voters(self) -> list[Service]:
        members = ((name, host.member) for name, host in self.hosts.items())
        return [Service(name, COORDINATOR) for name, member in members if member and not member.learner]

    @property
    def spares(self) -> list[Service]:
        return [Service(name, COORDINATOR) for name, host in self.hosts.items() if host.member and host.member.learner]

    def can_roll_back(self, service: Service) -> bool:
        """Return whether the service's current version can read the data that a newer version would write.

        The feature level limits what is written. Only an agent can be older than that level.
        """
        return service.role == COORDINATOR or has_reached(level_of(self.versions.get(service, "")), self.feature_level)

    def sort(self, services: Iterable[Service]) -> list[Service]:
        """Return the restart order: followers, leaders, spares, agents, and finally the agents of fenced tasks."""

        def rank(service: Service) -> tuple[bool, ...]:
            member = self.hosts[service.host].member if service.host in self.hosts else None
            if service.role == AGENT or member is None:
                return True, bool(self.list_fences(service))
            return False, member.learner, member.name == self.leader_id, member.raft_leader

        return sorted(services, key=lambda service: (rank(service), service.host))

    def pauses_writes(self, service: Service) -> bool:
        return service in self.voters and len(self.voters) < VOTERS_MIN

    def list_fences(self, service: Service) -> list[tuple[str, float]]:
        """Return the volumes and workloads whose tasks stop if a service is away, and after how many seconds."""
        fences = [
            (volume.node_id, f"{volume.namespace}/{volume.name}", volume.protection.stop_after_s)
            for volume in self.volumes
            if volume.task_ids and volume.protection.failover == FAILOVER_MODE_AUTO
        ]
        fences += [
            (task.node_id, f"{task.namespace}/{task.workload}", task.spec.stop_after_s)
            for task in (task.desired for task in self.tasks)
            if task.spec.stop_after_s
        ]
        return [
            (name, duration_s)
            for node_id, name, duration_s in fences
            if service == Service(node_id, AGENT) or self.pauses_writes(service)
        ]

    def get_fence_s(self, service: Service) -> float:
        return min((duration_s for _, duration_s in self.list_fences(service)), default=math.inf)

    def list_blockers(self, selected: Collection[str]) -> Iterator[str]:
        """Yield the reasons to postpone a restart. Every voter and every service of the selected hosts must work."""
        if not self.leader_id:
            yield "the cluster has no leader"
        for name in self.hosts:
            yield from self.list_host_faults(name, is_selected=name in selected)

    def list_host_faults(self, name: str, *, is_selected: bool) -> Iterator[str]:
        member, node = self.hosts[name].member, self.hosts[name].node
        if member and (is_selected or not member.learner):
            if member.health not in ("healthy", STANDBY):
                yield f"coordinator {member.name} is {member.health}"
            elif not member.learner and Service(name, COORDINATOR) not in self.versions:
                yield f"coordinator {member.name} is not running"
        if node and is_selected and (node.phase in ("OFFLINE", "ENROLLING") or node.info.restarting):
            yield f"the agent on {name} is not connected"

    def list_regressions(self, before: ClusterState) -> list[str]:
        """Describe the workloads and network components that worked `before`, and now exist but do not work."""
        earlier = before._check_health()
        return [f"{name} {fault}" for name, fault in self._check_health().items() if fault and earlier.get(name) == ""]

    def _check_health(self) -> dict[str, str]:
        """Return the fault of each workload and network component, or "" if it works."""
        faults: dict[str, str] = {}
        for task in (task for task in self.tasks if not is_preview(task.desired.spec.container)):
            desired, observed = task.desired, task.observed
            if desired.desired == DESIRED_RUNNING and not desired.run and task.state != "COMPLETED":
                name = f"workload {desired.namespace}/{desired.workload}"
                faults.setdefault(name, "")
                if task.state != "RUNNING" or (observed.HasField("ready") and not observed.ready):
                    faults[name] = f"is no longer ready on {desired.node_id}"
        for node in (host.node for host in self.hosts.values() if host.node):
            network = node.info.network
            parts = {"proxy": network.proxy_fault, "name server": network.names_fault, "network": network.kernel_fault}
            parts["tunnel"] = network.tunnel.error
            faults |= {f"the {part} on {node.id}": fault and f"has failed: {fault}" for part, fault in parts.items()}
        return faults


def observe_cluster(client: Client) -> ClusterState:
    """Raises VersionRefused for an unsupported feature level, whose coordinators may lack the other calls."""
    status = get_status(client)
    require_supported_level(status.feature_level)
    hosts = list_hosts(client)
    running = {coordinator.record.id: coordinator.record.version for coordinator in status.coordinators}
    versions = {Service(name, AGENT): host.node.info.version for name, host in hosts.items() if host.node}
    for name, host in hosts.items():
        if host.member and host.member.name in running:
            versions[Service(name, COORDINATOR)] = running[host.member.name]
    return ClusterState(
        hosts=hosts,
        versions=versions,
        leader_id=status.header.leader_id,
        feature_level=status.feature_level,
        volumes=list_volumes(client),
        tasks=list_tasks(client),
    )
