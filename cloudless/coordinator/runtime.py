"""Start, run and shut down a coordinator process.

Startup locks the data directory, opens the listeners, bootstraps or joins the cluster and loads the state. The
coordinator then serves requests and runs for leader.

Shutdown resigns the leadership, redirects agents to other coordinators, transfers the etcd leadership, finishes running
RPCs and stops the etcd member.

If a background task fails and is not restarted (see `background_tasks`), the whole coordinator stops with that error.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from loguru import logger

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.log_forwarder import EtcdLine, LogTail
from cloudless.adapters.etcd_process.supervisor import Phase
from cloudless.adapters.etcd_process.wal_recovery import find_log_end
from cloudless.adapters.grpc.server import GrpcServer
from cloudless.adapters.http.server import HttpServer
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.api.identity.sign_in.browser import BrowserSignIn
from cloudless.coordinator.background_tasks import run_background_tasks, run_term
from cloudless.coordinator.cluster.bootstrap.startup_mode import Formation
from cloudless.coordinator.cluster.election.leadership import RESIGN_TIMEOUT_S
from cloudless.coordinator.cluster.membership.port_move import LocalPorts, PortMover, PortsChanged
from cloudless.coordinator.cluster.membership.self_removal import REMOVED_HINT
from cloudless.coordinator.components import Components
from cloudless.coordinator.diagnostic_report import Inspector
from cloudless.coordinator.httpapi.api_builder import build_api
from cloudless.coordinator.httpapi.health import build_pages
from cloudless.coordinator.identity.authorizer import Authorizer
from cloudless.coordinator.identity.credentials import CoordinatorCredentials, load_credentials
from cloudless.coordinator.metrics_collector import collect_metrics
from cloudless.coordinator.watchdog.process_restart import RestartRequired
from cloudless.coordinator.workers.manifest_cache import ManifestReader
from cloudless.core.cluster.membership.bootstrap import BootstrapStanding
from cloudless.core.cluster.membership.membership_queries import autopilot_status_of, replacements_of
from cloudless.core.network.console.publication import list_proxy_hosts
from cloudless.core.state import View
from cloudless.errors import CloudlessError, MemberRemoved, PortInUse, StoreTimeout, Unavailable
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.observability.logs import KIND
from cloudless.observability.metrics import COORDINATOR, COORDINATOR_PREFIX
from cloudless.observability.metrics_registry import ProcessMetrics
from cloudless.observability.request_metrics import RequestMetrics
from cloudless.rpc.v1 import cluster_pb2, maintenance_pb2
from cloudless.settings import CoordinatorSettings

STOP_GRACE_S = 0.3
MEMBER_STOP_GRACE_S = 3.0


class Coordinator:
    """Manages the lifecycle of a coordinator process."""

    def __init__(self, settings: CoordinatorSettings, binary: EtcdBinary) -> None:
        self._settings = settings
        self._binary = binary
        self._datadir = DataDir(settings.data_dir)
        self._components: Components | None = None
        self._formation: Formation | None = None
        self._inspector: Inspector | None = None
        self._metrics = ProcessMetrics(COORDINATOR_PREFIX, COORDINATOR, lambda: collect_metrics(self._components))
        self._credentials = CoordinatorCredentials()
        self._manifests = ManifestReader()
        self._ports = LocalPorts(settings)
        self._server: GrpcServer | None = None
        self._leave_etcd_running = False

    async def run(self, stop: asyncio.Event) -> None:
        """Run the coordinator until `stop` is set.

        Raises StartupError, or the error of a component that failed.
        """
        self._datadir.lock()
        if not await _run_until_stopped(stop, self._obtain_credentials()):
            return
        async with contextlib.AsyncExitStack() as stack:
            self._formation = Formation(self._settings, self._datadir, self._binary, self._credentials, self._ports)
            self._inspector = Inspector(self._settings, str(self._binary.version), self._formation)
            stack.callback(self._formation.admin.close)
            stack.push_async_callback(self._manifests.stop)
            stack.push_async_callback(self._stop_member)
            tail = LogTail(
                self._datadir.log_file, _forward_etcd_log
            )  # stopped before etcd, to skip etcd's shutdown messages
            stack.push_async_callback(_cancel_and_wait, asyncio.create_task(tail.run(), name="etcd-log"))
            try:
                await self._listen(stack)
                if not await _run_until_stopped(stop, self._bootstrap_or_join()):
                    return
            except PortInUse:
                # A workload may have taken a common port while this coordinator was down.
                await self._formation.member.move_if_left_behind(moved_min=1)
                raise
            components = Components(
                self._settings,
                self._formation,
                self._credentials,
                self._metrics,
                inspect=self._inspector.inspect,
                read_manifests=self._manifests.read,
                run_term=run_term,
            )
            self._inspector.components = components
            stack.push_async_callback(components.store.close)
            try:
                await self._serve(components, stop)
            except (RestartRequired, PortsChanged):
                self._leave_etcd_running = True  # the restarted process adopts the running etcd member
                raise
            except MemberRemoved:
                if not components.departure.in_progress:
                    raise
                self._formation.archive_departed_member(
                    f"{components.members.status.cluster_id:x}" if components.members.status else ""
                )
                logger.warning(
                    "coordinator {} has left the cluster permanently; {}", self._settings.node_id, REMOVED_HINT
                )

    async def _obtain_credentials(self) -> None:
        self._credentials = await load_credentials(self._settings, SystemClock())

    async def _bootstrap_or_join(self) -> None:
        """Create a new etcd cluster or join an existing cluster, and wait until the local member is a voter.

        This can take weeks, so the coordinator's certificates are renewed in the meantime.
        """
        assert self._formation is not None
        renewal = asyncio.create_task(
            self._credentials.renew_until_joined(self._formation.list_peers), name="own-credentials-while-forming"
        )
        try:
            await self._formation.form()
        except PortsChanged:
            self._leave_etcd_running = True  # the member may have become a voter a moment ago
            raise
        finally:
            renewal.cancel()
            await asyncio.wait([renewal])

    async def _listen(self, stack: contextlib.AsyncExitStack) -> None:
        authorizer = Authorizer(
            self._find_view,
            lambda: self._credentials.cluster_id,
            on_denied=self._audit_denied_call,
            on_ci_use=self._record_ci_use,
            auth_disabled=not self._credentials.api,
            read_manifests=self._manifests.read,
            get_staleness_s=lambda: self._components.replica.staleness_s if self._components else float("inf"),
            describe_startup=self._describe_startup,
        )
        await self._listen_http(stack, authorizer)
        await self._start_dns_server(stack)
        self._server = server = GrpcServer(
            self._settings.bind_address,
            self._settings.node_id,
            observe=RequestMetrics(self._metrics).observe,
            credentials=self._credentials.api,
            authorizer=authorizer,
            open_address=self._settings.enrol_address,
            coordinators=lambda: self._components.directory.addresses() if self._components else {},
        )
        for service, descriptor in SERVICES.items():
            server.add(descriptor, self._resolver(service))
        await server.set_serving(False)
        stack.push_async_callback(server.stop, STOP_GRACE_S)
        await server.start()
        logger.info(
            "coordinator {} is listening on API address {} and HTTP address {}",
            self._settings.node_id,
            self._settings.bind_address,
            self._settings.http_address,
        )

    async def _listen_http(self, stack: contextlib.AsyncExitStack, authorizer: Authorizer) -> None:
        """Start the HTTP listeners. Both ports serve the health and metrics pages, and only the main port serves the
        REST API.
        """
        assert self._formation is not None
        formation, settings = self._formation, self._settings
        pages = build_pages(
            lambda: self._components, lambda: formation.waiting_for, self._metrics.render, formation.admin
        )
        api = build_api(
            settings,
            SERVICES,
            lambda service, method: self._resolver(service)(method),
            authorizer,
            RequestMetrics(self._metrics).observe,
            lambda: self._components.replica.machine.revision if self._components else 0,
            self._get_sign_in,
        )
        for address in dict.fromkeys((settings.http_address, settings.metrics_address)):
            rest = api.handle if address == settings.http_address else None
            http = HttpServer(
                address,
                pages,
                rest,
                tls=self._credentials.http,
                check_access=api.check_page_access,
                list_proxies=lambda: list_proxy_hosts(self._components.replica.machine) if self._components else (),
            )
            stack.push_async_callback(http.stop)
            await http.start()

    async def _start_dns_server(self, stack: contextlib.AsyncExitStack) -> None:
        settings = self._settings
        if not settings.dns_address:
            return
        # Imported lazily, so that a coordinator without a DNS server saves the 3 MB that dnspython needs.
        from cloudless.adapters.dns.server import DnsServer
        from cloudless.coordinator.api.network.service_discovery.dns import DnsResponder

        responder = DnsResponder(
            lambda: self._components.replica if self._components else None,
            settings.dns_domain,
            settings.dns_ttl_s,
            settings.dns_stale_max_s,
            lambda: self._components is not None and self._components.peers.has_healthy_peer(),
        )
        server = DnsServer(settings.dns_address, responder.respond, SystemClock())
        stack.push_async_callback(server.stop)
        await server.start()
        logger.info(
            "coordinator {} is serving DNS for the domain {} at address {}",
            settings.node_id,
            settings.dns_domain,
            settings.dns_address,
        )

    def _audit_denied_call(self, subject: str, actor: str, method: str, reason: str) -> None:
        if self._components is not None:
            self._components.auditor.record_denial(subject, actor, method, reason)
        else:
            logger.warning(
                "denied a call to method {} by caller {} (source {}): {}", method, actor or "unknown", subject, reason
            )

    def _record_ci_use(self, name: str) -> None:
        if self._components is not None:
            self._components.last_use_recorder.record_use(name)

    def _get_sign_in(self) -> BrowserSignIn:
        if self._components is None or self._find_view() is None:
            raise Unavailable("this coordinator has not loaded the cluster state yet", hint="try again shortly")
        return self._components.handlers.browser_sign_in

    def _describe_startup(self) -> str:
        """Return what the startup is waiting for as the suffix of a message, or ""."""
        assert self._formation is not None
        reason = "" if self._formation.done else self._formation.waiting_for
        return f" ({reason})" if reason else ""

    def _find_view(self) -> View | None:
        components = self._components
        return components.replica.machine if components is not None and components.replica.loaded.is_set() else None

    def _resolver(self, service: str) -> Callable[[str], Callable[..., Any]]:
        def resolve(method: str) -> Callable[..., Any]:
            if method == "GetFormation":
                return self._get_formation
            if method == "InspectCoordinator":
                return self._inspect
            if method == "OpenTrialPorts":
                return self._ports.OpenTrialPorts
            if method == "ProbeTrialPorts":
                return self._ports.ProbeTrialPorts
            if self._components is None:
                raise Unavailable(
                    f"coordinator {self._settings.node_id} does not serve requests yet{self._describe_startup()}",
                    hint="use another coordinator, or check the logs; this coordinator may be starting, "
                    "waiting for its peers, or running as a standby learner",
                )
            return self._components.handlers.get(service, method)

        return resolve

    async def _get_formation(
        self, request: cluster_pb2.GetFormationRequest, context: object
    ) -> cluster_pb2.GetFormationResponse:
        assert self._formation is not None
        response = self._formation.standing()
        if request.with_log and response.phase == BootstrapStanding.MEMBER.value:
            end = await asyncio.to_thread(find_log_end, self._datadir.etcd_dir)
            response.log_term, response.log_index = (end.term, end.index) if end else (0, 0)
        if self._components is not None:
            machine = self._components.replica.machine
            response.awaited.extend(
                sorted({replacement.record.new_id for replacement in replacements_of(machine).values()} - {""})
            )
            response.dropped_member_ids.extend(autopilot_status_of(machine).dropped_member_ids)
            response.common_ports_freed = machine.cluster is not None and machine.cluster.common_ports_freed
        return response

    async def _inspect(self, request: object, context: object) -> maintenance_pb2.InspectCoordinatorResponse:
        assert self._inspector is not None
        return await self._inspector.inspect()

    async def _serve(self, components: Components, stop: asyncio.Event) -> None:
        assert self._server is not None
        running = asyncio.create_task(run_background_tasks(components), name="coordinator")
        mover = PortMover(
            self._ports, components.replica, components.members, self._credentials.dialler, components.clock
        )
        moving = asyncio.create_task(mover.wait_for_restart(), name="port-move")
        try:
            self._components = components
            await _wait_for_first(
                running, asyncio.create_task(components.replica.loaded.wait()), asyncio.create_task(stop.wait())
            )
            if not running.done() and not stop.is_set():
                await self._server.set_serving(True)
                logger.info("coordinator {} is ready to serve requests", self._settings.node_id)
                await _wait_for_first(running, moving, asyncio.create_task(stop.wait()))
            await self._server.set_serving(False)
            if not running.done():
                logger.info("{} is stopping", self._settings.node_id)
                await _hand_over(components)
        finally:
            await self._server.stop(STOP_GRACE_S)
            running.cancel()
            moving.cancel()
            await asyncio.wait([running, moving])
        _raise_task_error(running)
        _raise_task_error(moving)
        if not moving.cancelled() and not stop.is_set():
            raise PortsChanged

    async def _stop_member(self) -> None:
        supervisor = self._formation.supervisor if self._formation else None
        if supervisor is not None and not self._leave_etcd_running and supervisor.state.phase is not Phase.REMOVED:
            with contextlib.suppress(StoreTimeout):
                await supervisor.stop(MEMBER_STOP_GRACE_S)


async def _hand_over(components: Components) -> None:
    """Hand over the agent sessions, the coordinator leadership and the etcd leadership before a graceful shutdown."""
    components.sessions.shed_all("this coordinator is stopping")
    await components.leadership.step_down()
    with contextlib.suppress(CloudlessError, TimeoutError):
        async with asyncio.timeout(RESIGN_TIMEOUT_S):
            await components.members.transfer_raft_leadership()


async def _run_until_stopped(stop: asyncio.Event, work: Any) -> bool:
    """Run the coroutine `work` until it completes or the `stop` event is set. Return True if `work` completed."""
    task, stopped = asyncio.create_task(work), asyncio.create_task(stop.wait())
    await _wait_for_first(task, stopped)
    if not task.done():
        task.cancel()
        await asyncio.wait([task])
        return False
    task.result()
    return True


def _forward_etcd_log(line: EtcdLine) -> None:
    """Forward a line of etcd's log to the coordinator's log.

    Lines of the same kind are aggregated, even if they contain different values.
    """
    logger.bind(**{"source": "etcd", KIND: line.kind}).log(line.level, "{}", line.text)


async def _cancel_and_wait(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait([task])


async def _wait_for_first(keep: asyncio.Task[Any], *others: asyncio.Task[Any]) -> None:
    """Wait for the first asyncio task to finish, then cancel the remaining tasks except `keep`."""
    await asyncio.wait([keep, *others], return_when=asyncio.FIRST_COMPLETED)
    for task in others:
        task.cancel()


def _raise_task_error(task: asyncio.Task[Any]) -> None:
    """Re-raise the exception that terminated `task`.

    Exception groups are unwrapped, and a CloudlessError is preferred over other exceptions in the group.
    """
    if task.cancelled():
        return
    error = task.exception()
    while isinstance(error, BaseExceptionGroup):
        typed, rest = error.split(CloudlessError)
        error = (typed or rest or error).exceptions[0]
    if error is not None:
        raise error
