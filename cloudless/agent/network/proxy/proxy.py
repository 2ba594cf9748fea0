"""The service network component that manages the reverse proxy.

Task changes, ACME challenges and drains are in effect when `apply` returns. Route and certificate changes require
downloading, starting or reloading Caddy. `run` does that in the background so that the next map is not delayed, and
combines all changes that arrive in the meantime into one reload.

`apply` waits for the reload only when a host name moves to another workload, because the old tasks are needed until
then, and when a maintenance switch allows addresses. While requests are held, most reloads are postponed, because Caddy
does not retry an earlier request after one.
"""

from __future__ import annotations

import asyncio
import os
import re
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING

from loguru import logger

from cloudless.adapters.caddy.proxy_directory import DIRECTORY_NAME, ProxyDirectory
from cloudless.adapters.process.dynamic_users import ID_MAP_PATHS, find_dynamic_uid_range
from cloudless.agent.network.internal_dns.server import NameServer
from cloudless.agent.network.proxy.listen_address import choose_address
from cloudless.agent.network.proxy.maintenance_report import MaintenanceReport
from cloudless.agent.network.proxy.proxy_files import Files, ProxyFiles
from cloudless.agent.network.proxy.request_holder import RequestHolder
from cloudless.agent.network.proxy.request_log_switch import RequestLogSwitch
from cloudless.agent.network.proxy.request_tracker import RequestTracker
from cloudless.agent.network.proxy.supervisor import STOP_GRACE_S, Supervisor
from cloudless.core.backoff import compute_backoff
from cloudless.core.model import NodeCondition, NodeNetwork
from cloudless.core.network.proxy.caddy_config_snippets import (
    CHALLENGES,
    HOLDING,
    LIMITED,
    NODE_UNREADY,
    TOKEN,
    UNREADY,
)
from cloudless.core.network.proxy.error_responses import list_page_files
from cloudless.core.network.proxy.holds import list_gaps, map_maintenance_ranges
from cloudless.core.network.proxy.pile_ups import PileUp
from cloudless.core.network.proxy.plan_changes import (
    can_postpone,
    has_moved_host,
    list_exposed_upstreams,
    list_restricted_upstreams,
    map_renamed_upstreams,
)
from cloudless.core.network.proxy.request_log import find_unlogged_routes
from cloudless.core.network.proxy.reverse_proxy_handlers import MARKER_DELAY_S, UPSTREAM_EXPIRY_S
from cloudless.core.network.proxy.route_digests import digest_plan
from cloudless.core.network.proxy.served_routes import (
    Item,
    ServedRoute,
    has_lost_tasks,
    is_drained,
    list_upstreams,
    plan_proxy,
)
from cloudless.core.network.proxy.task_addresses import TaskAddresses
from cloudless.core.network.service_map import MappedTask, ProxySecrets, ServiceMap
from cloudless.errors import CloudlessError
from cloudless.settings import AgentSettings

if TYPE_CHECKING:
    from cloudless.agent.network.proxy.request_limiter import RequestLimiter

_POLL_S = 1.0
_MOVE_WAIT_S = 4.0
_RETRY_MAX_S = 30.0


class Proxy:
    """The `NetworkPart` for the proxy.

    A Caddy process that a previous agent started is left untouched until the first map is applied.
    """

    def __init__(
        self,
        settings: AgentSettings,
        names: NameServer,
        on_changed: Callable[[], None],
        *,
        kernel_mode: bool,
        hang_timeout_s: float = 20.0,
    ) -> None:
        self._node_id = settings.node_id
        self._names = names
        self._on_changed = on_changed
        self._home = ProxyDirectory(settings.data_dir / DIRECTORY_NAME, _find_user())
        self._supervisor = Supervisor(self._home, choose_address(settings, kernel_mode=kernel_mode), hang_timeout_s)
        self._request_log = RequestLogSwitch(self._home, is_enabled=settings.proxy_request_log)
        self.health = self._supervisor.health
        self.requests = RequestTracker(self._supervisor.list_busy_addresses)
        self._holder = RequestHolder(self._home, self._update_holds, lambda: self._writer.is_writing())
        self._limiter: RequestLimiter | None = None
        self._task_addresses = TaskAddresses()
        self._unlogged_routes: frozenset[tuple[str, str]] = frozenset()
        self._gaps: dict[str, float] = {}
        self._open_upstreams: dict[str, list[MappedTask]] = {}
        self._upstreams_lock = asyncio.Lock()
        self._conditions: list[NodeCondition] = []
        self._close_limit_s: float | None = None
        self._is_shutting_down = False
        self._plan: tuple[Item, ...] | None = None
        self._planned = asyncio.Event()
        self._settled = asyncio.Event()
        self._upstreams: dict[str, list[MappedTask]] = {}
        self._files: Files = {}
        self._page_files: Files = {}
        self._closed_upstreams: set[str] = set()
        self._writer = ProxyFiles(self._home, self._list_wanted_files, self._holder.find_until_ms)
        self._fault = ""
        self._ports = (0, 0)
        self._console_host = ""
        self._reported_plan: tuple[Item, ...] = ()
        self._loaded_digests: str | None = None
        self._maintenance = MaintenanceReport()
        self._maintenance_ranges: dict[str, tuple[str, ...]] = {}

    async def apply(self, services: ServiceMap, secrets: ProxySecrets) -> None:
        before, plan = self._plan or (), plan_proxy(services, secrets, self._node_id)
        page_files, ranges = list_page_files(plan, services, secrets.error_pages), map_maintenance_ranges(services)
        self._task_addresses = self._task_addresses.update(services if plan else ServiceMap(), int(time.time() * 1000))
        self._maintenance.expect(services, plan, page_files)
        # The allowed addresses of a new switch need a reload, and must not see the page in the meantime.
        served = {item.upstream for item in before if isinstance(item, ServedRoute)} - self._maintenance_ranges.keys()
        awaits_ranges = any(ranges.get(upstream) for upstream in served)
        if not awaits_ranges:
            await self._apply_pages(page_files, ranges)
        await self._apply_plan(plan, services, secrets)
        if (awaits_ranges or has_moved_host(before, plan)) and any(self._ports):
            await _wait(self._settled, _MOVE_WAIT_S)
        if awaits_ranges:
            await self._apply_pages(page_files, ranges)

    async def run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._holder.run(), name="proxy-holds")
                await self._run_reconciliation()
        finally:
            if self._limiter is not None:
                self._limiter.close()

    async def _run_reconciliation(self) -> None:
        delay_s = None if self._plan is None else 0.0  # the plan is already set if this loop restarts after a failure
        failures = 0
        while True:
            await _wait(self._planned, delay_s)
            self._planned.clear()
            try:
                self._update_status(await self._reconcile())
                delay_s, failures = (_POLL_S, 1) if self._plan else (None, 0)  # a poll counts as the first delay
            except (CloudlessError, OSError) as error:
                self._request_log.invalidate()
                await self._close_exposed_upstreams()
                self._update_status(str(error))
                failures += 1
                delay_s = compute_backoff(failures, _POLL_S, _RETRY_MAX_S)
            if not self._planned.is_set():
                self._settled.set()

    def describe(self, status: NodeNetwork) -> NodeNetwork:
        return replace(
            status,
            proxy_fault=self._fault,
            http_port=self._ports[0],
            https_port=self._ports[1],
            console_host=self._console_host,
            maintenance_digest=self._maintenance.digest,
            loaded_digests=self._loaded_digests,
        )

    def list_conditions(self) -> list[NodeCondition]:
        return self._conditions

    def list_routes(self) -> list[ServedRoute]:
        return [item for item in self._plan or () if isinstance(item, ServedRoute)]

    def count_held_requests(self) -> Counter[tuple[str, str]]:
        return self._holder.count_requests()

    async def limit_floods(self, pile_ups: Sequence[PileUp]) -> None:
        if self._limiter is None:
            from cloudless.agent.network.proxy.request_limiter import RequestLimiter

            self._limiter = RequestLimiter(self._home, self._writer.request, self._has_tasks)
        await self._limiter.examine(pile_ups)
        self._limiter.update_routes(self.list_routes())  # The routes may have changed during the probes.

    def get_task_addresses(self) -> TaskAddresses:
        return self._task_addresses

    def get_unlogged_routes(self) -> frozenset[tuple[str, str]]:
        return self._unlogged_routes

    def is_logging_requests(self) -> bool:
        return self._supervisor.is_logging_requests

    async def wait_for_request_log(self) -> None:
        """Wait until the log is on or has failed. A restarted agent must first adopt Caddy. Set a timeout."""
        if self.explain_request_log_off():
            await self._settled.wait()

    def explain_request_log_off(self) -> str:
        """Return the reason and the fix if the proxy has routes but no log of their requests, or ""."""
        if not self.list_routes() or self.is_logging_requests():
            return ""
        state = "it has not loaded its configuration" if any(self._supervisor.ports) else "it is not running"
        return self._request_log.explain_off() or f"{state}; run `cloudless doctor`"

    def announce_shutdown(self) -> bool:
        """Make the health endpoint fail, because the host is shutting down. Return whether the proxy is listening."""
        self._is_shutting_down = True
        if self._files:
            self._files = self._files | {UNREADY: self._files[UNREADY] | {NODE_UNREADY: ""}}
            self._writer.request()
        return any(self._ports)

    async def close(self, limit_s: float) -> None:
        """Stop the proxy for a shutdown of the host. Its requests have `limit_s` seconds to finish."""
        self._close_limit_s = limit_s
        self._settled.clear()
        self._planned.set()
        await self._update_holds()
        await _wait(self._settled, limit_s + STOP_GRACE_S)

    async def tear_down(self) -> None:
        await self._supervisor.stop()

    def _has_tasks(self, upstream: str) -> bool:
        return bool(self._open_upstreams.get(upstream))

    async def _apply_pages(self, files: Files, ranges: dict[str, tuple[str, ...]]) -> None:
        """The requests that are held when a maintenance switch changes may come from a client that it excludes."""
        changed = {upstream for upstream, _ in ranges.items() - self._maintenance_ranges.items()}
        self._page_files, self._maintenance_ranges = files, ranges
        if changed and self._files:
            await self._writer.flush()
            self._holder.reject(changed)

    async def _apply_plan(self, plan: tuple[Item, ...], services: ServiceMap, secrets: ProxySecrets) -> None:
        before, unlogged = self._plan or (), find_unlogged_routes(services)
        if plan != self._plan or unlogged != self._unlogged_routes:
            self._holder.reject(list_restricted_upstreams(before, plan))
            self._plan, self._unlogged_routes = plan, unlogged
            self._settled.clear()
            self._planned.set()
            if self._limiter is not None:
                self._limiter.update_routes(self.list_routes())
        if not plan and not self._files:
            return
        async with self._upstreams_lock:
            self._gaps = list_gaps(services) if plan else {}
            await self._holder.prepare(has_gaps=bool(self._gaps))
            if plan != before:  # A request would not wait for a new name whose hold has not started yet.
                self._holder.rename(map_renamed_upstreams((*self._supervisor.loaded, *before), plan))
            drained = is_drained(services, self._node_id)
            self._record_upstreams(list_upstreams(services), secrets.challenges, drained=drained)
            await self._publish_upstreams()

    def _record_upstreams(
        self, upstreams: dict[str, list[MappedTask]], challenges: Mapping[str, str], *, drained: bool
    ) -> None:
        before, self._upstreams = self._upstreams, upstreams
        unready = [name for name, tasks in (before | upstreams).items() if not tasks]
        if drained or self._is_shutting_down:
            unready.append(NODE_UNREADY)
        self._files = {
            UNREADY: dict.fromkeys(unready, ""),
            CHALLENGES: {token: answer for token, answer in challenges.items() if re.fullmatch(TOKEN, token)},
        }

    async def _update_holds(self) -> None:
        async with self._upstreams_lock:
            await self._publish_upstreams()

    async def _publish_upstreams(self) -> None:
        """Put the upstreams and their holds into effect. The tasks of a held upstream count as removed."""
        gaps = self._gaps if self._close_limit_s is None else {}
        with self._holder.changing(gaps, unready=self._files.get(UNREADY, {}).keys()):
            await self._writer.flush()
        held, before = self._holder.holds.held, self._open_upstreams
        self._open_upstreams = {name: tasks for name, tasks in self._upstreams.items() if name not in held}
        if has_lost_tasks(before, self._open_upstreams):
            await asyncio.sleep(self._measure_expiry_s(before))
        if any(self._supervisor.ports):
            await self.requests.update(chain(*before.values()), chain(*self._open_upstreams.values()))

    def _measure_expiry_s(self, before: dict[str, list[MappedTask]]) -> float:
        """Return how long Caddy may still use removed tasks. It checks the markers before its cache of tasks."""
        marked = self._holder.holds.held & self._writer.written.get(UNREADY, {}).keys()
        unmarked = {name: tasks for name, tasks in before.items() if name not in marked}
        return UPSTREAM_EXPIRY_S if has_lost_tasks(unmarked, self._open_upstreams) else MARKER_DELAY_S

    async def _reconcile(self) -> str:
        if self._close_limit_s is not None:
            await self._supervisor.stop_after_requests(self._close_limit_s)
            return ""
        plan = self._plan
        if not plan:
            await self._supervisor.stop(STOP_GRACE_S)
            if not self._plan:
                self._files = {}
                # A stopped proxy never rotates its log, which may contain the paths of such a route.
                await self._request_log.delete_unwanted_files(is_obsolete=bool(self._unlogged_routes))
            return ""
        self._holder.retry_setup()
        await self._names.ensure_running()
        if logging := await self._request_log.plan_logging():
            plan = (*plan, logging)
        before = self._supervisor.loaded
        rejections = await self._supervisor.serve(plan, self._names.port, self._should_postpone)
        if self._supervisor.loaded is not before:
            self._holder.reject(list_restricted_upstreams(before, plan))
            self._holder.rename(map_renamed_upstreams(self._supervisor.loaded, self._plan or ()))
        if not self._supervisor.is_postponing:
            self._holder.record_reload()
            await self._request_log.delete_unwanted_files()
        self._closed_upstreams = set()
        await self._writer.flush()
        return self._writer.error or self._names.fault or rejections

    def _should_postpone(self, plan: tuple[Item, ...]) -> bool:
        is_harmless = can_postpone(self._supervisor.loaded, plan, self._holder.holds.held)
        return is_harmless and self._holder.may_postpone_reload()

    async def _close_exposed_upstreams(self) -> None:
        """After a failed reload, Caddy would keep serving a route without its new restriction."""
        self._closed_upstreams = list_exposed_upstreams(self._supervisor.loaded, self._plan or ())
        if not self._closed_upstreams:
            return
        self._holder.reject(self._closed_upstreams)
        await self._writer.flush()
        if not self._closed_upstreams.issubset(self._writer.written.get(UNREADY, ())):
            await self._supervisor.stop()

    def _list_wanted_files(self) -> Files:
        wanted = self._page_files | self._files
        if self._closed_upstreams:
            wanted[UNREADY] = wanted.get(UNREADY, {}) | dict.fromkeys(self._closed_upstreams, "")
        if self._files:
            wanted[HOLDING] = self._holder.list_markers(self._closed_upstreams)
            wanted[LIMITED] = self._limiter.list_markers() if self._limiter is not None else {}
        return wanted

    def _update_status(self, fault: str) -> None:
        self.health.error = "" if any(self._supervisor.ports) else fault  # a running proxy serves the other routes
        if fault and fault != self._fault:
            logger.warning("proxy: {}", fault)
        supervisor = self._supervisor
        status = (fault, supervisor.ports, supervisor.conditions, supervisor.console_host, self._digest_loaded_plan())
        if status != (self._fault, self._ports, self._conditions, self._console_host, self._loaded_digests):
            self._fault, self._ports, self._conditions, self._console_host, self._loaded_digests = status
            self._on_changed()
        if self._maintenance.update(
            self._supervisor.loaded, self._writer.written, lacks_pages=self._writer.lacks_pages
        ):
            self._on_changed()

    def _digest_loaded_plan(self) -> str | None:
        """The status is updated every second, so the digests are computed only after a reload."""
        applied = self._supervisor.applied if any(self._supervisor.ports) else ()
        if applied == self._reported_plan:
            return self._loaded_digests
        self._reported_plan = applied
        return digest_plan(applied) if applied else None


async def _wait(event: asyncio.Event, timeout_s: float | None) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()


def _find_user() -> int | None:
    """Choose the UID that Caddy runs as. Return None if the agent is not root or has no range of UIDs to allocate from.

    The UID is the one immediately below the range that is allocated to tasks.
    """
    if os.geteuid() != 0:
        return None
    uids = find_dynamic_uid_range(*(path.read_text(encoding="ascii") for path in ID_MAP_PATHS if path.exists()))
    return uids.start - 1 if uids else None
