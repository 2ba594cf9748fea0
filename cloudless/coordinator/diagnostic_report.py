"""Build a coordinator's diagnostic report. The report covers the host, the etcd member, the settings and the startup
progress.

The report is meant for troubleshooting, so it is available as long as the process runs: before the cluster is
bootstrapped, without a quorum, and while the local etcd member is unresponsive (which the report then states). It is
used by `cluster doctor` and by store maintenance.
"""

from __future__ import annotations

import asyncio
import dataclasses
import time

from cloudless import __version__
from cloudless.adapters.etcd.admin_client import Member, MemberStatus
from cloudless.adapters.host.disk_stats import FsyncTimes, measure_space
from cloudless.adapters.host.system_stats import open_files_max
from cloudless.coordinator.cluster.bootstrap.startup_mode import Formation
from cloudless.coordinator.components import Components
from cloudless.core.redaction import redact_mapping
from cloudless.errors import CloudlessError
from cloudless.rpc.v1 import cluster_pb2
from cloudless.rpc.v1 import maintenance_pb2 as pb
from cloudless.settings import CoordinatorSettings

STORE_TIMEOUT_S = 1.5
DISK_TIMEOUT_S = 1.0


class Inspector:
    """Serves the InspectCoordinator RPC for this process.

    `components` is set once the local etcd member is a voter.
    """

    def __init__(self, settings: CoordinatorSettings, etcd_version: str, formation: Formation) -> None:
        self._settings = settings
        self._etcd_version = etcd_version
        self._formation = formation
        self._started_ms = int(time.time() * 1000)
        self.components: Components | None = None

    async def inspect(self) -> pb.InspectCoordinatorResponse:
        """Return the complete diagnostic report of this coordinator."""
        formation, settings = self._formation, self._settings
        response = pb.InspectCoordinatorResponse(
            coordinator_id=settings.node_id,
            version=__version__,
            etcd_version=self._etcd_version,
            phase=formation.standing().phase,
            waiting_for="" if formation.done else formation.waiting_for,
            profile=settings.profile,
            started_at_ms=self._started_ms,
            open_files_max=max(0, open_files_max()),
            quota_hours_left=-1.0,
            settings=_redact_settings(settings),
        )
        await asyncio.gather(self._add_store(response), self._add_disk(response, formation.disk_speed))
        self._add_process(response)
        if self.components is not None:
            _add_components(response, self.components)
        # set last, so that callers can measure clock skew against the response time
        response.wall_ms = int(time.time() * 1000)
        return response

    async def _add_store(self, response: pb.InspectCoordinatorResponse) -> None:
        if self._formation.supervisor is None:
            response.store_error = "etcd has not been started yet"
            return
        try:
            async with asyncio.timeout(STORE_TIMEOUT_S):
                status = await self._formation.admin.status()
        except TimeoutError:
            response.store_error = f"etcd did not respond within {STORE_TIMEOUT_S:g} s"
        except CloudlessError as error:
            response.store_error = error.message
        else:
            response.store.CopyFrom(to_store_report(status, self._settings.etcd_quota_mb << 20))

    async def _add_disk(self, response: pb.InspectCoordinatorResponse, speed: FsyncTimes | None) -> None:
        try:
            async with asyncio.timeout(DISK_TIMEOUT_S):
                space = await asyncio.to_thread(measure_space, self._formation.datadir.path)
        except (OSError, TimeoutError):
            return
        response.disk.CopyFrom(
            pb.DiskReport(
                free_bytes=space.free_bytes,
                total_bytes=space.total_bytes,
                free_inodes=space.free_inodes,
                total_inodes=space.total_inodes,
                fsync_p50_ms=speed.median_ms if speed else 0.0,
                fsync_p99_ms=speed.worst_ms if speed else 0.0,
            )
        )

    def _add_process(self, response: pb.InspectCoordinatorResponse) -> None:
        if self._formation.supervisor is not None:
            state = self._formation.supervisor.state
            response.etcd_phase = state.phase.value
            response.etcd_restarts = state.restarts
            response.etcd_last_exit = state.last_exit
            response.etcd_last_words = state.last_words


def _add_components(response: pb.InspectCoordinatorResponse, components: Components) -> None:
    hours_left = components.quota.hours_left
    response.quota_hours_left = -1.0 if hours_left is None else hours_left
    response.refuses_writes = components.quota.shortage
    response.hygiene = components.maintenance.last_status
    others = sorted(id for id in components.replica.machine.coordinators if id != components.settings.node_id)
    response.linked.extend(id for id in others if components.peers.linked(id))
    response.ailments.update(components.peers.health_problems())
    response.set_aside.update({**components.replica.listener_failures, **components.backoff.describe()})
    response.self_restarts = components.replica_watchdog.restarts.total
    response.self_restart_reason = components.replica_watchdog.restarts.reason
    leader_id = components.members.status.leader_id if components.members.status else 0
    response.members.extend(to_member(member, leader_id) for member in components.members.list)


def to_store_report(status: MemberStatus, quota_bytes: int) -> pb.StoreReport:
    return pb.StoreReport(
        member_id=status.member_id,
        cluster_id=status.cluster_id,
        version=status.version,
        size_bytes=status.db_size_bytes,
        in_use_bytes=status.db_in_use_bytes,
        quota_bytes=quota_bytes,
        leader_id=status.leader_id,
        raft_term=status.raft_term,
        raft_index=status.raft_index,
        applied_index=status.raft_applied_index,
        learner=status.is_learner,
        revision=status.revision,
        alarms=[f"{alarm.kind} of {alarm.member_id:x}" for alarm in status.alarms],
    )


def to_member(member: Member, raft_leader_id: int) -> cluster_pb2.Member:
    return cluster_pb2.Member(
        id=member.id,
        name=member.name,
        peer_urls=member.peer_urls,
        client_urls=member.client_urls,
        learner=member.is_learner,
        started=bool(member.client_urls),
        raft_leader=member.id == raft_leader_id,
    )


def _redact_settings(settings: CoordinatorSettings) -> dict[str, str]:
    values = {field.name: str(getattr(settings, field.name)) for field in dataclasses.fields(settings)}
    return redact_mapping(values)
