"""Construct the components of a coordinator, after the local etcd member has become a voter.

`background_tasks` runs the components, and `api.handler_table` lists the RPC handlers. `runtime` covers shutdown and
everything that happens before the etcd member becomes a voter.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from functools import partial

from cloudless import __version__
from cloudless.adapters.clock_and_ids import RandomIds, SystemClock
from cloudless.adapters.etcd.store import EtcdStore
from cloudless.adapters.pki.cluster_key_store import Vault
from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.reachability import ReachabilityProber
from cloudless.coordinator.agents.resource_usage import UsageCollector
from cloudless.coordinator.agents.secrets import DecryptSecret
from cloudless.coordinator.agents.sessions import Sessions, SessionSettings
from cloudless.coordinator.agents.volume_purge_events import PurgeEvents
from cloudless.coordinator.api.artifacts.artifact_transfers import ArtifactTransfers
from cloudless.coordinator.api.backups.volumes.node_storage import NodeStorage
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.handler_table import HandlerTable
from cloudless.coordinator.api.logs.recent_output import read_recent_output
from cloudless.coordinator.api.registry_images.node_images import NodeImages
from cloudless.coordinator.api.registry_images.resolver import ImageResolver
from cloudless.coordinator.api.standbys.standby_storage import AgentStandbyStorage
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.api.volumes.volume_transfers import VolumeTransfers
from cloudless.coordinator.backups.recovery.state_backups import StateBackups
from cloudless.coordinator.backups.recovery.state_uploader import StateUploader
from cloudless.coordinator.backups.state.backups import BackupCreator
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.coordinator.cluster.bootstrap.startup_mode import Formation
from cloudless.coordinator.cluster.election.failover_trace import FailoverTrace
from cloudless.coordinator.cluster.election.leadership import Lead, Leadership, LeadershipSettings
from cloudless.coordinator.cluster.etcd_maintenance.compaction import EtcdMaintenance
from cloudless.coordinator.cluster.etcd_maintenance.quota import QuotaMonitor
from cloudless.coordinator.cluster.membership.address_book import AddressBook
from cloudless.coordinator.cluster.membership.member_restart import MemberRestarter
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.membership.raft_progress_log import ProgressRecorder
from cloudless.coordinator.cluster.membership.registration import build_coordinator_record, register
from cloudless.coordinator.cluster.membership.self_removal import Departure
from cloudless.coordinator.cluster.peers.heartbeat_connections import Peers
from cloudless.coordinator.cluster.peers.heartbeat_stream import grpc_dial
from cloudless.coordinator.cluster.peers.one_shot_rpc import query_bootstrap_status
from cloudless.coordinator.cluster.peers.store_health import describe_health_problem
from cloudless.coordinator.controllers.autopilot import Autopilot
from cloudless.coordinator.controllers.standbys import StandbyController
from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler
from cloudless.coordinator.identity.audit import Auditor
from cloudless.coordinator.identity.audit_trail import AuditTrail
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.identity.cluster_keys import ClusterKeySync, fetch_over_grpc
from cloudless.coordinator.identity.credentials import CoordinatorCredentials
from cloudless.coordinator.identity.last_use_recorder import LastUseRecorder
from cloudless.coordinator.identity.secret_encryption import decrypt_value
from cloudless.coordinator.monitoring.notifications.dependencies import NotifierDependencies
from cloudless.coordinator.monitoring.problems.backup_presence import BackupPresence
from cloudless.coordinator.monitoring.problems.cause_check import CauseCheck
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.coordinator.monitoring.problems.observations import observe_cluster
from cloudless.coordinator.monitoring.problems.proxy_port_check import ProxyPortCheck
from cloudless.coordinator.monitoring.problems.route_dns_check import RouteDnsCheck
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.expiry_leases import RecordLeases
from cloudless.coordinator.state.failure_backoff import FailureBackoff
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.idempotency_record_buffer import UnrecordedRequests
from cloudless.coordinator.state.metric_counters import TaskCounters, build_commit_counters
from cloudless.coordinator.watchdog.process_restart import SHUTDOWN_TIMEOUT_S, read_restarts, schedule_restart
from cloudless.coordinator.watchdog.replica_watchdog import ReplicaWatchdog
from cloudless.coordinator.workers.manifest_cache import ReadManifests
from cloudless.coordinator.workers.planner_thread import RequestPlanner, plan_in_background
from cloudless.etcd.timing_profiles import PROFILES
from cloudless.observability.metrics_registry import ProcessMetrics
from cloudless.rpc.v1 import maintenance_pb2 as pb
from cloudless.settings import CoordinatorSettings

Inspect = Callable[[], Awaitable[pb.InspectCoordinatorResponse]]


class Components:
    """All components of a coordinator whose etcd member is a voter.

    `inspect` returns this coordinator's diagnostic report. `run_term` runs while this coordinator is the leader.
    """

    def __init__(
        self,
        settings: CoordinatorSettings,
        formation: Formation,
        own: CoordinatorCredentials,
        metrics: ProcessMetrics,
        inspect: Inspect,
        read_manifests: ReadManifests,
        run_term: Callable[[Components, int, Committer], Awaitable[None]],
    ) -> None:
        assert formation.supervisor is not None
        self.settings = settings
        self.credentials = own
        self.admin = formation.admin
        self.supervisor = formation.supervisor
        self.clock = SystemClock()
        self.ids = RandomIds()
        self._describe = partial(
            build_coordinator_record, settings, self.admin, str(formation.binary.version), self.clock.wall_ms()
        )
        self._build_state(metrics)
        self._build_sessions()
        self._build_election_and_links(formation, metrics, partial(run_term, self))
        self._build_etcd_management(formation, inspect)
        self._build_identity()
        self._build_problem_detection()
        self.backups = BackupCreator(
            settings,
            self.store,
            self.replica,
            self.members,
            self.clock,
            binary=formation.binary,
            version=__version__,
            key_names=self.issuer.key_names,
            dialer=own.dialler,
        )
        self.backoff = FailureBackoff(self.clock)
        self.workload_scheduler = WorkloadScheduler(
            self.replica,
            self.clock,
            backoff=self.backoff,
            make_plan=plan_in_background,
            on_planned=metrics.observer("planning_seconds"),
            on_placed=metrics.observer("placing_seconds"),
        )
        self.transfers = VolumeTransfers(self.replica.machine, own.dialler)
        self.artifact_transfers = ArtifactTransfers(self.replica.machine, own.dialler, self._fetch_etcd_cluster_id)
        self._build_volume_backups()
        self.node_images = NodeImages(own.dialler, partial(decrypt_value, self.issuer))
        self.handlers = self._build_handlers(read_manifests)

    def _build_state(self, metrics: ProcessMetrics) -> None:
        self.store = EtcdStore(self.settings.etcd_client_address, self.credentials.etcd_client)
        self.replica = Replica(self.store, self.clock, on_catch_up=metrics.observer("state_catch_up_seconds"))
        self.committer = Committer(self.store, self.clock, counters=build_commit_counters(metrics, "users"))
        self.leases = RecordLeases.of(self.store, self.clock)
        self.unrecorded = UnrecordedRequests(self.committer, self.leases, self.clock)
        self.task_counters = TaskCounters()
        self.replica.listen(self.task_counters.on_applied)

    def _build_election_and_links(self, formation: Formation, metrics: ProcessMetrics, lead: Lead) -> None:
        self.failover = FailoverTrace()
        self.leadership = Leadership(
            self.settings.node_id,
            self.store,
            self.replica,
            self.clock,
            lead,
            on_lease=self._register,
            is_only_member=lambda: len(self.members.list) == 1,
            settings=LeadershipSettings(lease_ttl_s=max(4, 2 * PROFILES[self.settings.profile].lease_ttl_min_s)),
            counters=build_commit_counters(metrics, "leader"),
            failover=self.failover,
        )
        self.peers = Peers(
            self.settings.node_id,
            self.store,
            self.replica,
            self.heartbeats,
            self.clock,
            lease_id=lambda: self.leadership.lease_id,
            voters=lambda: self.members.voters(),
            progress=formation.progress,
            health_problem=lambda: describe_health_problem(self.supervisor.state, self.replica.staleness_s),
            count_unplaced=lambda: self.workload_scheduler.unplaced_total if self.leadership.leading_term else 0,
            dial=grpc_dial(self.credentials.dialler),
            on_suspicion=self.failover.record_suspicion,
            unrecorded=self.unrecorded,
            maps=self.map_progress,
            missing_backup=lambda: self.backup_presence.missing,
        )

    def _build_etcd_management(self, formation: Formation, inspect: Inspect) -> None:
        """Construct the components that manage etcd membership and etcd disk usage."""
        own, own_id = self.credentials, self.settings.node_id
        hand_over = partial(self.leadership.hand_over, self.peers.linked)
        self.members = Members(
            self.admin,
            self.replica,
            self.clock,
            self.peers.linked,
            health_problems=self.peers.health_problems,
            find_progress=formation.progress.reached.get,
            own=own,
            poll_status=self.store.read_member_status,
        )
        self.departure = Departure(own_id, self.replica, self.leadership, self.members, self.clock)
        self.replica_watchdog = ReplicaWatchdog(
            own_id,
            self.replica,
            self.clock,
            connect=lambda: EtcdStore(self.settings.etcd_client_address, self.credentials.etcd_client),
            voters=self.members.voters,
            before_restart=partial(schedule_restart, SHUTDOWN_TIMEOUT_S),
            restarts=read_restarts(os.environ),
        )
        self.directory = AddressBook(formation.datadir.coordinators, self.replica, self.members, self.clock)
        self.directory.on_change = self.sessions.broadcast_coordinators
        self.progress_log = ProgressRecorder(
            own_id, formation.datadir.progress, formation.progress, self.members, self.replica
        )
        self.autopilot = Autopilot(
            self.members,
            self.admin,
            self.replica,
            self.clock,
            query_status=partial(query_bootstrap_status, own.dialler),
        )
        self.member_restart = MemberRestarter(own_id, self.supervisor, self.members, hand_over, self.clock)
        self.quota = QuotaMonitor(self.members, self.clock, self.settings.etcd_quota_mb << 20)
        self.maintenance = EtcdMaintenance(
            own_id,
            self.store,
            self.admin,
            self.members,
            self.replica,
            self.committer,
            self.clock,
            inspect=inspect,
            hand_over=hand_over,
            dialler=own.dialler,
        )

    def _build_problem_detection(self) -> None:
        self.backup_presence: BackupPresence = BackupPresence(
            self.settings.node_id,
            self.replica,
            self.clock,
            self.settings.data_dir,
            is_leader=lambda: bool(self.leadership.leading_term),
        )
        self.port_check = ProxyPortCheck(
            own_id=self.settings.node_id,
            clock=self.clock,
            get_view=lambda: self.replica.machine,
            is_linked=self.peers.linked,
        )
        self.dns_check = RouteDnsCheck(clock=self.clock, get_view=lambda: self.replica.machine)
        observe = partial(observe_cluster, self.replica, self.members, self.peers, self.quota)
        self._usage = UsageCollector(
            self.settings.node_id,
            self.replica,
            self.sessions.usage,
            self.sessions.request_usage,
            self.credentials.dialler,
        )
        self.cause_check = CauseCheck(
            self.clock,
            lambda: self.replica.machine,
            lambda *request: read_recent_output(self.replica.machine, self.credentials.dialler, *request),
            self._usage.collect,
        )
        self.problems = ProblemMonitor(self.replica, self.clock, observe, self.cause_check)
        self.notifier_dependencies = NotifierDependencies(
            self.settings.node_id,
            self.replica,
            self.committer,
            self.issuer,
            self.problems,
            observe,
            self.clock,
            check_images=lambda: self.handlers.tag_checker.check(),
        )

    def _build_sessions(self) -> None:
        self.heartbeats = HeartbeatTable(self.clock)
        storage = AgentStandbyStorage(self.replica.machine, self.credentials.dialler)
        self.standbys = StandbyController(self.replica, self.heartbeats, storage, self.clock)
        self.sessions = Sessions(
            self.replica,
            self.committer,
            self.heartbeats,
            self.clock,
            SessionSettings(
                coordinator_id=self.settings.node_id,
                heartbeat_period_s=self.settings.heartbeat_period_s,
                dns_domain=self.settings.dns_domain,
            ),
            lambda: self.directory.addresses(),
            on_duplicate=lambda node_id, message: self.auditor.record_duplicate_agent(node_id, message),
            prober=ReachabilityProber(),
            decrypt_secret=self._decrypt_secret,
            purge_events=PurgeEvents(self.settings.node_id, self.clock),
        )
        self.map_progress = self.sessions.maps.progress

    @property
    def _decrypt_secret(self) -> DecryptSecret | None:
        """Return the function that decrypts secrets for agents.

        Return None if TLS is disabled, because without certificates a caller cannot prove that it is an agent.
        """
        return (lambda *sealed: decrypt_value(self.issuer, *sealed)) if self.credentials.api else None

    def _build_identity(self) -> None:
        own_id, machine = self.settings.node_id, self.replica.machine
        self.issuer = Issuer(Vault(self.settings.identity_dir), machine, self.clock)
        self.audit_trail = AuditTrail(self.store, self.replica, self.clock, self.settings.etcd_quota_mb << 20)
        self.auditor = Auditor(own_id, self.committer, self.leases.events, self.clock, self.ids)
        self.last_use_recorder = LastUseRecorder(machine, self.committer, self.clock)
        self.key_keeper = ClusterKeySync(
            own_id, machine, self.issuer, fetch_over_grpc(self.credentials.dialler), self.clock
        )
        for part in (self.issuer, self.key_keeper, self.credentials):
            self.replica.listen(part.on_applied)

    def _build_volume_backups(self) -> None:
        view = self.replica.machine
        self._node_storage = NodeStorage(view, self.credentials.dialler, self.settings.advertise_address)
        self.backup_repositories = Repositories(view, self.issuer, self._node_storage)
        uploader = StateUploader(view, self.backups, self.backup_repositories, self.artifact_transfers.read)
        self.state_backups = StateBackups(self.replica, self.committer, uploader, self.clock, self.settings.data_dir)

    def _build_handlers(self, read_manifests: ReadManifests) -> HandlerTable:
        access = StateAccess(
            self.settings.node_id,
            self.replica,
            self.committer,
            self.leases,
            self.clock,
            self.ids,
            self.quota.require_free_space,
            self.unrecorded,
        )
        context = HandlerContext(
            access=access,
            problems=self.problems,
            dns_check=self.dns_check,
            settings=self.settings,
            dialer=self.credentials.dialler,
            issuer=self.issuer,
            members=self.members,
            read_manifests=read_manifests,
            planner=RequestPlanner(),
            artifact_transfers=self.artifact_transfers,
            backup_repositories=self.backup_repositories,
            image_resolver=ImageResolver(access, self.node_images),
        )
        return HandlerTable(
            context=context,
            admin=self.admin,
            audit_trail=self.audit_trail,
            auditor=self.auditor,
            backups=self.backups,
            decrypt_secret=self._decrypt_secret,
            departure=self.departure,
            directory=self.directory,
            heartbeats=self.heartbeats,
            leadership=self.leadership,
            maintenance=self.maintenance,
            node_storage=self._node_storage,
            peers=self.peers,
            quota=self.quota,
            sessions=self.sessions,
            transfers=self.transfers,
            usage=self._usage,
        )

    async def _register(self, lease_id: int) -> None:
        """Register this coordinator's addresses in etcd. The record is deleted when the coordinator's lease expires.
        Raises LeaseLost.
        """
        await register(
            self.store, self.clock, self._describe, lease_id, is_held=lambda: self.leadership.lease_id == lease_id
        )

    async def _fetch_etcd_cluster_id(self) -> str:
        return f"{(await self.admin.status()).cluster_id:x}"
