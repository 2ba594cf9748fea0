"""Build the agent's components and start them in dependency order.

Ports are bound before anything else starts, and existing tasks are recovered before the agent accepts assignments from
a coordinator.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AsyncExitStack
from functools import partial
from random import SystemRandom
from typing import Any

from loguru import logger

from cloudless.adapters.caddy import proxy_directory
from cloudless.adapters.caddy.request_log import RequestLog
from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.discovery.dns_lookup import NetworkLookup
from cloudless.adapters.discovery.seed_resolver import SeedResolver
from cloudless.adapters.docker.images.pulled_image_ledger import PulledImageLedger
from cloudless.adapters.docker.running_container import container_id_files
from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.host.system_stats import raise_open_files_limit
from cloudless.adapters.host.tmpfs_files import find_memory_dir
from cloudless.adapters.process import ProcessExecutor
from cloudless.adapters.watchdog import FenceWatchdog, Watchdog
from cloudless.agent.api import artifacts, node_storage, snapshots, usage_history, volume_backups, volumes
from cloudless.agent.api.authorizer import CoordinatorAuthorizer
from cloudless.agent.api.server import Service, start_server
from cloudless.agent.config import AgentLimits, build_node_info, read_boot_id, with_bound_port
from cloudless.agent.coordinators.artifacts import ArtifactFetcher, ArtifactReporter
from cloudless.agent.coordinators.assignments import AssignmentGate
from cloudless.agent.coordinators.cluster_id_check import require_single_cluster
from cloudless.agent.coordinators.contact_monitor import ContactMonitor
from cloudless.agent.coordinators.fence_monitor import FenceMonitor
from cloudless.agent.coordinators.session_dependencies import SessionDependencies
from cloudless.agent.coordinators.session_pool import SessionPool
from cloudless.agent.coordinators.session_stream import grpc_dial
from cloudless.agent.coordinators.task_start_guard import StartGuard, get_location_id
from cloudless.agent.credentials import NodeCredentials
from cloudless.agent.host_shutdown import HostShutdown
from cloudless.agent.logs.archive import LogArchive
from cloudless.agent.logs.retention import LogRetention
from cloudless.agent.memory_reserve import MemoryReserve
from cloudless.agent.metrics import AgentMetrics
from cloudless.agent.metrics_sampler import MetricsSampler
from cloudless.agent.network.component_factory import build_parts
from cloudless.agent.network.service_faults.monitor import ServiceFaultMonitor
from cloudless.agent.network.service_map_disk_cache import MapFiles
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.agent.node_description import NodeDescription, detect_features
from cloudless.agent.pool.loader import PoolLoader
from cloudless.agent.snapshots.final_replication import wait_for_replication
from cloudless.agent.snapshots.space_guard import SpaceGuard
from cloudless.agent.snapshots.store import SnapshotStore
from cloudless.agent.state.artifacts import ArtifactStore
from cloudless.agent.state.database_file_detection import inspect_claim
from cloudless.agent.state.devices import DeviceMonitor
from cloudless.agent.state.disk_space import DiskMonitor
from cloudless.agent.state.docker_snap_warning import DockerSnapWarning
from cloudless.agent.state.journal import AgentState, Journal, start_incarnation
from cloudless.agent.state.memory_pressure import MemoryMonitor
from cloudless.agent.state.network_drives import DriveMonitor
from cloudless.agent.state.node_availability import Reachability
from cloudless.agent.state.registry_logins import RegistryLogins
from cloudless.agent.state.secrets import SecretStore
from cloudless.agent.state.self_check import SelfCheck
from cloudless.agent.state.volume_trash import VolumeTrash
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.container_checks import ContainerChecks
from cloudless.agent.tasks.docker_health import DockerHealth
from cloudless.agent.tasks.docker_monitor import DockerMonitor
from cloudless.agent.tasks.executor_request_builder import get_probe_address
from cloudless.agent.tasks.file_injection import TaskFiles
from cloudless.agent.tasks.folder_downloads import TaskFolders
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.image_volumes.docker_volume_ledger import Ledger
from cloudless.agent.tasks.image_volumes.local_volume_store import ImageVolumeStore
from cloudless.agent.tasks.image_volumes.mounts import ImageVolumeMounts
from cloudless.agent.tasks.image_volumes.reconciler import ImageVolumeReconciler
from cloudless.agent.tasks.images.collector import ImageCollector
from cloudless.agent.tasks.images.standby_downloader import StandbyDownloader
from cloudless.agent.tasks.mount_sources import TaskMounts
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.agent.tasks.resource_usage import UsageMeter, measure_tasks
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.agent.usage_history.recorder import UsageRecorder
from cloudless.agent.usage_history.resource_sampler import ResourceSampler
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.agent.volume_backups.crash_recovery import clean_up_capture
from cloudless.agent.volume_backups.storage_relay import RenewableGrants, open_repository
from cloudless.core.discovery.addresses import split_address
from cloudless.core.discovery.seeds import parse_seed
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.settings import DETECT, AgentSettings

SERVER_STOP_S = 0.2


class Components:
    """The components of a running agent.

    The data directory must already be locked. Call `open`, then run the coroutines that `loops` returns. `stack` closes
    the components.
    """

    def __init__(
        self, settings: AgentSettings, limits: AgentLimits, credentials: NodeCredentials | None, stack: AsyncExitStack
    ) -> None:
        self._settings = settings
        self._limits = limits
        self._credentials = credentials
        self._stack = stack
        self._clock = SystemClock()
        self._reports = ReportBuffer()
        self._on_changed = self._reports.changed.set
        self._start_hold = StartGuard()
        self._authorizer = CoordinatorAuthorizer()
        self._agent_id = ""
        self._metrics = AgentMetrics()
        self._reachability = Reachability(settings.node_id, self._on_changed)
        seeds = [parse_seed(seed) for seed in settings.coordinators]
        self._seeds = SeedResolver(seeds, NetworkLookup(settings.dns_servers), self._clock)
        host = settings.advertise_address.rpartition(":")[0]
        self.network = ServiceNetwork(host, self._clock, self._on_changed, lambda: self._contact.unanswered_s())
        self._self_check = SelfCheck(
            self._clock,
            find_certificate=lambda: credentials().validity if credentials else None,
            find_map_lag_s=lambda: self.network.applier.find_lag_s(),
            on_changed=self._on_changed,
        )
        self._build_stores()
        self._build_runner()
        self._build_pool()
        self._service_faults = ServiceFaultMonitor(settings, self.network, self.runner, self._clock, self._on_changed)
        self._build_usage_recorder()

    async def open(self) -> None:
        """Start the servers, recover the existing tasks, and prepare the coordinator sessions. Raises StartupError."""
        clean_up_capture(self._settings.data_dir)
        await self._usage.load()
        await self._service_faults.load()
        await self._serve()
        head, tasks = await self._load()
        await self._recover(head, tasks)
        await self._disk_space.check()  # the first report must not clear a condition that still applies
        self._memory.check()
        self.node = await self._describe(head)
        snap = DockerSnapWarning(self._settings.data_dir, lambda: self._docker.engine_info.snap, self._clock.wall_ms)
        monitors = self._docker_health, self.network, self._pool, self._self_check, snap, self._standby_downloader
        self.node.condition_sources.extend(monitor.list_conditions for monitor in monitors)
        self._build_links()
        self._stack.push_async_callback(self._backups.close)  # registered late, so that it is closed early
        logger.info("agent {} is listening on {}", self._settings.node_id, self._settings.listen_address)
        if self._credentials is not None:
            renewal = self._credentials.run(
                self.links.addresses, self._metrics.renew, self._start_hold.on_identity_rejected
            )
            self._stack.callback(asyncio.create_task(renewal, name="credentials").cancel)

    def loops(self) -> list[Coroutine[Any, Any, None]]:
        """Return the background loops that must run for the lifetime of the agent. These loops never exit normally."""
        return [
            self.runner.run(),
            self.network.run(),
            self.links.run(),
            self._docker.run(),
            self._docker_health.run(),
            self._contact.run(self.links.send_heartbeats),
            self._fences.run(self.links.send_heartbeats),
            self._disk_space.run(),
            self._memory.run(),
            self._self_check.run(),
            self._build_image_collector().run(),
            self._logs.run(),
            self._usage.run(),
            self._service_faults.run(),
            self._trash.run(),
            self._pool.run(),
            SpaceGuard(self._snapshots, self._volumes).run(self._clock, self._pool.used),
            self._image_upkeep.run(),
            self._devices.run(),
            self._drives.run(),
            self._artifact_reporter.run(),
        ]

    def build_host_shutdown(self, report_progress: Callable[[], None]) -> HostShutdown:
        return HostShutdown(
            runner=self.runner,
            network=self.network,
            reports=self._reports,
            clock=self._clock,
            report_condition=partial(self.node.announce_shutdown, self.links, self._gate),
            has_runtime_failed=self._docker_health.has_runtime_failed,
            report_progress=report_progress,
            wait_for_standbys=lambda: wait_for_replication(
                self._snapshots, [volume.id for volume in self._volumes.volumes if volume.pooled], self._clock
            ),
        )

    def _build_stores(self) -> None:
        data_dir = self._settings.data_dir
        self._journal = Journal(data_dir, threads_max=self._limits.journal_threads_max)
        self._stack.callback(self._journal.close)
        self._disk_space = DiskMonitor(data_dir, self._settings.disk_reserve_mb, self._clock, self._on_changed)
        self._stack.callback(self._disk_space.close)
        self._memory = MemoryMonitor(self._clock, self._on_changed)
        self._pulled_images = PulledImageLedger(data_dir / "pulled-images.json", self._clock)
        self._devices = DeviceMonitor(self._on_changed)
        self._drives = DriveMonitor([data_dir], self._on_changed)
        self._files = TaskFiles(SecretStore(data_dir / "secrets", self._on_changed), data_dir)
        self._volumes = VolumeStore(data_dir, self._on_changed)
        self._trash = VolumeTrash(
            data_dir, self._volumes, self._settings.disk_reserve_mb, self._clock, self._on_changed
        )
        self._logs = self._build_log_retention()
        self._trash.release_space = self._logs.release_space
        self._artifacts = ArtifactStore(data_dir, self._settings.disk_reserve_mb)
        folders = TaskFolders(data_dir, self._artifacts, lambda: [task.desired for task in self.runner.tasks.values()])
        self._mounts: TaskMounts = TaskMounts(data_dir, folders, self._build_image_volumes())
        self._logins = RegistryLogins(data_dir / "registry-logins")

    def _build_log_retention(self) -> LogRetention:
        archive = LogArchive(
            self._settings.data_dir / "retained-logs",
            bytes_max=self._settings.log_retention_mb << 20,
            age_max_s=self._settings.log_retention_days * 86_400,
            reserve_bytes=self._settings.disk_reserve_mb << 20,
        )
        return LogRetention(archive, lambda: self.runner, self._clock)

    def _build_image_volumes(self) -> ImageVolumeMounts:
        data_dir = self._settings.data_dir
        store = ImageVolumeStore(data_dir, self._volumes)
        state = self._image_volumes = ImageVolumeState(Ledger(data_dir), store, lambda: self.runner.tasks)
        self._image_upkeep = ImageVolumeReconciler(
            state, self._volumes, lambda task_id: self.runner.report_again(task_id)
        )
        reserve_bytes = self._settings.disk_reserve_mb << 20
        return ImageVolumeMounts(
            state,
            reserve_bytes,
            lambda *note: self.runner.set_note(*note),
            lambda *note: self._mounts.add_warning(*note),
        )

    def _build_runner(self) -> None:
        settings = self._settings
        # Each running task uses two of the agent's file descriptors, so the agent raises its own limit. Tasks keep the
        # default limit because they may use select().
        self._process = ProcessExecutor(
            settings.data_dir / "tasks",
            cgroup_parent=settings.cgroup_parent,
            open_files=raise_open_files_limit(),
            find_namespace=self._find_namespace,
            log_links=settings.data_dir / "process-logs",
        )
        self._stack.callback(self._process.close)
        self.runner = TaskRunner(
            settings,
            self._limits,
            {self._process.name: self._process},
            self._journal,
            self._reports,
            self._clock,
            self._find_start_blocker,
            self._files,
            self._volumes,
            self._drives,
            self._logins,
            find_gpus=lambda: self._devices.gpus,
            hooks=self.network,
            mounts=self._mounts,
            inspect_claim=partial(inspect_claim, settings.data_dir),
            trash=self._trash,
            logs=self._logs,
        )

    def _build_pool(self) -> None:
        data_dir, reserve_mb = self._settings.data_dir, self._settings.disk_reserve_mb
        self._pool = PoolLoader(
            data_dir, reserve_mb, self._volumes, self.runner, self._image_volumes, self._clock, self._on_changed
        )
        self._volumes.pool = self._pool
        self._snapshots = SnapshotStore(self._pool.load().pool)

    def _build_usage_recorder(self) -> None:
        data_dir = self._settings.data_dir
        log = RequestLog(data_dir / proxy_directory.DIRECTORY_NAME)
        self._stack.callback(log.close)
        routes = RouteSampler(log, self.network.list_routes, self.network.is_logging_requests)
        routes.on_responses = self._service_faults.routes.add_responses
        self._usage = UsageRecorder(data_dir, ResourceSampler(self.runner, self._clock), routes, self._clock)
        self._stack.push_async_callback(self._usage.save)

    def _find_namespace(self, task_id: str) -> str | None:
        task = self.runner.tasks.get(task_id)
        return task.desired.namespace if task is not None else None

    async def _find_start_blocker(self) -> str:
        hold_reason = self._start_hold.find_start_blocker(self._clock.monotonic_s())
        return hold_reason or await self._contact.find_start_blocker() or await self._disk_space.check()

    async def _serve(self) -> None:
        settings, credentials = self._settings, self._credentials
        server, port = await start_server(
            settings.listen_address,
            settings.node_id,
            self.runner,
            self._limits,
            credentials,
            self._authorizer,
            self._logs,
            self._build_services(),
        )
        self._settings = with_bound_port(settings, port)
        self._stack.push_async_callback(server.stop, SERVER_STOP_S)
        if settings.metrics_address:
            directory = credentials.directory if credentials else None
            self._stack.callback(self._metrics.serve(settings.metrics_address, directory))

    def _build_services(self) -> list[Service]:
        node_id, data_dir, reserve_mb = self._settings.node_id, self._settings.data_dir, self._settings.disk_reserve_mb
        store, runner, images = self._volumes, self.runner, self._image_volumes
        get_agent_id, dialer, grants = lambda: self._agent_id, Dialer(self._credentials), RenewableGrants()
        connect = partial(open_repository, dialer=dialer, grants=grants)
        self._backups = volume_backups.AgentBackups(data_dir, reserve_mb, store, runner, images, connect, grants)
        host, _ = split_address(self._settings.listen_address)
        snapshot_service = snapshots.AgentSnapshots(
            node_id, get_agent_id, self._snapshots, self._pool.load(), store, runner, dialer, host
        )
        self._authorizer.has_snapshot_offer = snapshot_service.sender.has_offer
        copies_max = self._limits.artifact_copies_max
        return [
            (volumes.SERVICE, volumes.AgentVolumes(data_dir, reserve_mb, store, runner, self._trash, images)),
            (artifacts.SERVICE, artifacts.AgentArtifacts(self._artifacts, get_agent_id, copies_max)),
            (volume_backups.SERVICE, self._backups),
            (node_storage.SERVICE, node_storage.AgentStorage(node_id, data_dir, reserve_mb, get_agent_id)),
            (snapshots.SERVICE, snapshot_service),
            (usage_history.SERVICE, usage_history.AgentUsage(self._usage.history)),
        ]

    async def _load(self) -> tuple[AgentState, Sequence[LocalTask]]:
        """Load the agent's state from disk, and increment its restart counter (the incarnation number)."""
        head, tasks = await self._journal.load()
        await self._files.store.load()
        await self._logins.load()
        if not head.cluster_id and self._credentials is None:  # a certificate already identifies one cluster
            await require_single_cluster(self._seeds)
        self._start_hold.compare_host(
            head.place, get_location_id(self._settings.data_dir, read_boot_id()), self._clock.monotonic_s()
        )
        head = await start_incarnation(head, self._journal, self._clock.wall_ms(), secrets.token_hex(8))
        await self._pool.open()
        await self._volumes.load(head.agent_id)
        await self._trash.load()
        await self._logs.load()
        await self._mounts.load()
        await self._image_volumes.ledger.load()
        await self._artifacts.load()
        await self._pulled_images.load()
        self._agent_id = head.agent_id
        parts = await build_parts(
            self._settings,
            head.agent_id,
            self.runner.tasks,
            self._on_changed,
            lambda: self._gate.head.cluster_id,
            self.runner.interrupt,
        )
        data_dir = self._settings.data_dir
        files = MapFiles(data_dir, find_memory_dir(data_dir), head.agent_id, self.network.local_map, self._clock)
        await self.network.load(parts, files)
        return head, tasks

    async def _recover(self, head: AgentState, tasks: Sequence[LocalTask]) -> None:
        settings = self._settings
        self._docker = DockerMonitor(
            settings,
            head.agent_id,
            self.runner,
            self._on_changed,
            self._artifacts,
            self._image_volumes,
            self._pulled_images,
        )
        self._docker.add_warning = self._mounts.add_warning
        self._disk_space.list_docker_dirs = lambda: self._docker.engine_info.data_dirs
        self._gate = AssignmentGate(head, self._journal, settings.node_id)
        self._gate.on_feature_level = self._set_feature_level
        self._gate.delete_volumes = self.runner.volume_deleter.request
        self._standby_downloader = StandbyDownloader(
            self.runner.executors, self._artifacts, self._logins, self._clock, self._disk_space.check, self._on_changed
        )
        self._stack.callback(self._standby_downloader.update, ())
        self._gate.on_standby_downloads = self._standby_downloader.update
        self._authorizer.find_enrolled = lambda: self._gate.head.enrolled
        self._build_contact_monitors(head.agent_id)
        awaited = await self._docker.find_pending_executors(tasks)
        await self.runner.recover(
            tasks, incarnation=head.incarnation, awaited=awaited, on_known=self._contact.stop_overdue_tasks
        )
        await self._files.store.sweep()
        await self._docker.connect_at_startup()
        containers = ContainerChecks(self.runner, get_probe_address(settings))
        self._docker_health = DockerHealth(self._docker, containers, self._clock, self._on_changed)
        await self._docker_health.check_at_startup()
        await self._image_upkeep.databases.scan()  # the first report must not omit a known database

    def _build_contact_monitors(self, agent_id: str) -> None:
        settings, boot_id = self._settings, read_boot_id()
        ids_dir = str(settings.data_dir.resolve() / container_id_files.DIRECTORY)
        targets = settings.data_dir / "tasks", settings.docker_host, agent_id, ids_dir, str(self._process.groups.scope)
        watchdog, fence_watchdog = Watchdog(*targets), FenceWatchdog(*targets)
        self._stack.callback(watchdog.close)
        self._stack.callback(fence_watchdog.close)
        self._contact: ContactMonitor = ContactMonitor(self._gate, self.runner, self._clock, boot_id, watchdog.feed)
        self._fences = FenceMonitor(self._gate, self.runner, self._clock, boot_id, fence_watchdog.send_deadlines)
        self.runner.fences = self._fences

    def _set_feature_level(self, level: str) -> None:
        self._image_upkeep.set_feature_level(level)
        self._logs.set_feature_level(level)
        self._pool.set_feature_level(level)
        self.network.set_feature_level(level)
        self._usage.feature_level = level
        self._service_faults.feature_level = level

    async def _describe(self, head: AgentState) -> NodeDescription:
        features = await detect_features(self._process.features, self._files.fault)
        info = build_node_info(self._settings, (self._process.name,), head.agent_id, features, head.incarnation)
        reserve = MemoryReserve(self._settings, self.runner.tasks)
        return NodeDescription(
            reserve.subtract_from(info, self._clock.wall_ms()),
            self._disk_space,
            self._docker,
            self._reachability,
            self._volumes,
            self._trash,
            self._devices,
            self._drives,
            counts_gpus=self._settings.capacity.gpus == DETECT,
            describe_network=self._service_faults.describe_network,
            describe_pool=self._pool.describe_features,
            condition_sources=[self._disk_space.list_conditions, self._memory.list_conditions, reserve.list_conditions],
        )

    def _build_links(self) -> None:
        settings = self._settings
        meter = UsageMeter(settings.node_id, settings.data_dir, partial(measure_tasks, self.runner), self._clock)
        self.links = SessionPool(self._seeds, self._build_session_parts(meter))
        node_id, store, dialler = settings.node_id, self._artifacts, Dialer(self._credentials)
        store.fetch = ArtifactFetcher(node_id, store, self.links, dialler, self._clock).fetch
        self._artifact_reporter = ArtifactReporter(
            node_id, store, self.links, self._gate, self.runner.tasks, dialler, self._clock
        )
        sources = MetricsSampler(
            self.node.start,
            self.runner,
            self.links,
            self._reports,
            self._contact,
            self._disk_space,
            self._docker,
            meter,
            self._credentials,
            self._reachability,
            self.network,
        )
        self._metrics.watch(sources.sample)

    def _build_image_collector(self) -> ImageCollector:
        return ImageCollector(
            self._pulled_images,
            self._settings.image_retention_s,
            self.runner.tasks,
            self._clock,
            find_engine=self._docker.find_engine,
            fetch_references=self._artifact_reporter.fetch_registry_images,
            is_low_on_space=lambda: bool(self._disk_space.list_conditions()),
        )

    def _build_session_parts(self, meter: UsageMeter) -> SessionDependencies:
        return SessionDependencies(
            info=self.node.read,
            limits=self._limits,
            clock=self._clock,
            random=SystemRandom(),
            dial=grpc_dial(Dialer(self._credentials), self._limits),
            gate=self._gate,
            runner=self.runner,
            reports=self._reports,
            on_round_trip=self._metrics.record_round_trip,
            on_refused=self._metrics.count_refusal,
            on_resent=self._metrics.count_resent,
            on_heard=self._contact.record_message,
            measure=meter.measure,
            start_guard=self._start_hold,
            on_reachability=self._reachability.set_fault,
            secrets=self._files.store,
            on_cordoned=self._reachability.set_cordoned,
            on_coordinator_time=self._self_check.record_coordinator_time,
            logins=self._logins,
            network=self.network,
            fences=self._fences,
        )
