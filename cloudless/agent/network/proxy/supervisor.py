"""Keep the node's Caddy process running with the desired proxy configuration.

The supervisor starts Caddy if it is not running, adopts a process from a previous agent, and replaces a process that
hangs. On request, it switches to a newer Caddy.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from loguru import logger

from cloudless.adapters.caddy.admin_client import list_busy_addresses
from cloudless.adapters.caddy.binary_lookup import find_caddy, read_binary_version
from cloudless.adapters.caddy.handover import (
    Predecessor,
    SocketsUnavailable,
    hand_over,
    list_draining_addresses,
    require_stable,
)
from cloudless.adapters.caddy.process import CaddyProcess, find_process, list_processes
from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.adapters.caddy.server import Caddy, CaddyMetadata
from cloudless.adapters.caddy.update_request import (
    UpdateMethod,
    UpdateOutcome,
    has_request,
    report_result,
    take_request,
)
from cloudless.adapters.host.programs.lookup import is_newer
from cloudless.agent.network.proxy.config_validation import PlanValidator
from cloudless.agent.network.proxy.listen_address import ProxyAddress
from cloudless.agent.network.proxy.version_check import check_version
from cloudless.agent.network.server_outages import ServerHealth
from cloudless.core.model import NodeCondition
from cloudless.core.network.proxy.caddy_config_snippets import Json, ProxyPorts
from cloudless.core.network.proxy.config import HANDOVER_S, build_apps
from cloudless.core.network.proxy.served_routes import Item, find_console_host, find_request_logging
from cloudless.errors import HostNotReady

STOP_GRACE_S = 5.0
_LAST_RESPONSES_S = 1.0
"""The time for Caddy to send responses that it has already received from tasks."""
_POLL_S = 0.05


class Supervisor:
    """Starts, reloads and stops the Caddy process.

    Caddy is considered hung if it does not respond within `hang_timeout_s`. Methods raise StartupError and OSError, and
    must not be called concurrently. `conditions` contains the warnings about the running process.
    """

    def __init__(self, home: ProxyDirectory, address: ProxyAddress, hang_timeout_s: float) -> None:
        self.health = ServerHealth()
        self.conditions: list[NodeCondition] = []
        self._checked_process: CaddyProcess | None = None
        self._home = home
        self._address = address
        self._hang_timeout_s = hang_timeout_s
        self._validator = PlanValidator(home)
        self._caddy: Caddy | None = None
        self._predecessors: list[Predecessor] = []
        self._served: tuple[tuple[Item, ...], int] | None = None
        self.loaded: tuple[Item, ...] = ()
        self.is_postponing = False

    @property
    def ports(self) -> tuple[int, int]:
        return (self._caddy.metadata.http_port, self._caddy.metadata.https_port) if self._caddy else (0, 0)

    @property
    def applied(self) -> tuple[Item, ...]:
        """The latest plan that is in effect. Unlike `loaded`, it includes the items that Caddy has rejected."""
        return self._served[0] if self._served else ()

    @property
    def console_host(self) -> str:
        return find_console_host(self.loaded) if self._caddy else ""

    @property
    def is_logging_requests(self) -> bool:
        return self._caddy is not None and find_request_logging(self.loaded) is not None

    async def serve(
        self, plan: tuple[Item, ...], names_port: int, should_postpone: Callable[[tuple[Item, ...]], bool]
    ) -> str:
        """Load the proxy configuration into Caddy. Return a message that describes any rejected items.

        This call is cheap if Caddy already serves the plan. `should_postpone` is called before a reload or an update.
        """
        with self.health.awaiting_response():
            await self._check_process()
        is_outdated = self._served != (plan, names_port) or self._validator.is_due(plan)
        is_working = self._caddy is not None and self._served is not None and self._served[1] == names_port
        self.is_postponing = is_working and (is_outdated or has_request(self._home)) and should_postpone(plan)
        if not self.is_postponing:
            await self._apply(plan, names_port, is_outdated=is_outdated)
        await self._remove_finished_predecessors()
        await self._check_version()
        return self._validator.describe(plan)

    async def stop(self, grace_s: float = 0.0) -> None:
        process = self._caddy.process if self._caddy else find_process(self._home)
        if process is not None:
            await process.stop(grace_s)
        self._caddy, self.conditions = None, []
        await self._kill_predecessors()

    async def stop_after_requests(self, limit_s: float) -> None:
        """Close Caddy's ports, wait up to `limit_s` for its requests to finish, and stop it. Streams are cut off."""
        if self._caddy is not None:
            process, handover_end_s = self._caddy.process, time.monotonic() + HANDOVER_S
            self._caddy.request_stop()
            with suppress(TimeoutError):
                async with asyncio.timeout(HANDOVER_S + limit_s):
                    while process.is_alive() and (time.monotonic() < handover_end_s or await self._may_be_busy()):
                        await asyncio.sleep(_POLL_S)
        await self.stop(_LAST_RESPONSES_S)

    async def list_busy_addresses(self) -> set[str]:
        """Return the upstream addresses that have requests in flight. This may run beside the other methods."""
        addresses = await list_busy_addresses(self._home)
        if self._predecessors:
            addresses |= await list_draining_addresses(self._home)
        return addresses

    async def _apply(self, plan: tuple[Item, ...], names_port: int, *, is_outdated: bool) -> None:
        if self._caddy is None:
            await self._start(await self._validator.get_binary(), plan, names_port)
        elif is_outdated:
            await self._reload(self._caddy, plan, names_port)
        self._served = (plan, names_port)
        if method := take_request(self._home):
            outcome, message = await self._update(method, names_port)
            logger.info("{}", message)
            report_result(self._home, outcome, message)

    async def _may_be_busy(self) -> bool:
        try:
            return bool(await self.list_busy_addresses())
        except HostNotReady:
            return True

    async def _check_version(self) -> None:
        if self._caddy is not None and (process := self._caddy.process) is not self._checked_process:
            self._checked_process = process
            version = await asyncio.to_thread(process.read_version, self._home.user)
            self.conditions = check_version(version, process.pid, int(time.time() * 1000))
            if version and version == self._home.load_failed_version():  # An agent restart interrupted the update.
                await asyncio.to_thread(self._home.save_failed_version, "")

    async def _check_process(self) -> None:
        if self._caddy is None:
            self._served, self.loaded = None, ()
            self._caddy = await Caddy.adopt(self._home, self._hang_timeout_s)
            await self._adopt_predecessors()
        elif not await self._caddy.is_responsive(self._hang_timeout_s):
            logger.warning("the proxy {}", "is not responding" if self._caddy.process.is_alive() else "has exited")
            self.health.restarts += 1
            await self.stop()
        if self._caddy and not self._address.matches(self._caddy.metadata):
            await self.stop(STOP_GRACE_S)

    async def _update(self, method: UpdateMethod, names_port: int) -> tuple[UpdateOutcome, str]:
        assert self._caddy is not None
        running = await asyncio.to_thread(self._caddy.process.read_version, self._home.user)
        binary = await asyncio.to_thread(find_caddy, releases=())
        version = await asyncio.to_thread(read_binary_version, binary)
        if not is_newer(version, running):
            return UpdateOutcome.KEPT, f"Caddy {running} keeps running, because the agent finds no newer binary"
        # The version counts as failed until it has worked, so a crash or a full disk also leads back to the old one.
        await asyncio.to_thread(self._home.save_failed_version, version)
        try:
            if method is UpdateMethod.HANDOVER:
                await self._hand_over(self._caddy, binary, names_port)
            else:
                await self._restart(binary, names_port)
        except SocketsUnavailable as error:
            message = f"Caddy {running} cannot pass its ports to Caddy {version} on this host ({error})"
            result = UpdateOutcome.NEEDS_RESTART, message
        except (HostNotReady, OSError) as error:
            self._validator.use_binary(None)
            state = "was rolled back" if self._caddy else "the proxy is down"
            return UpdateOutcome.FAILED, f"Caddy {version} failed and {state}: {error}"
        else:
            self._validator.use_binary(binary)
            result = UpdateOutcome.UPDATED, f"Caddy {version} has replaced Caddy {running}"
        await asyncio.to_thread(self._home.save_failed_version, "")
        return result

    async def _hand_over(self, old: Caddy, binary: Path, names_port: int) -> None:
        self._caddy = await hand_over(old, binary, self._home, _build(self.loaded, old.metadata, names_port))
        await self._drain(old.process)

    async def _restart(self, binary: Path, names_port: int) -> None:
        old_binary = await asyncio.to_thread(find_caddy, releases=(), failed_version=self._home.load_failed_version())
        self._validator.use_binary(old_binary)
        await self.stop_after_requests(STOP_GRACE_S)
        try:
            caddy = await self._start(binary, self.loaded, names_port)
            await require_stable(caddy, self._home)
        except (HostNotReady, OSError):
            self._caddy = None
            await self._start(old_binary, self.loaded, names_port)
            raise

    async def _drain(self, process: CaddyProcess) -> None:
        self._predecessors.append(Predecessor(process))
        await self._predecessors[-1].drain(self._home)

    async def _adopt_predecessors(self) -> None:
        if self._caddy is None:
            await self._kill_predecessors()
            return
        for process in list_processes(self._home):
            if process.pid == self._caddy.process.pid:
                process.release()
            else:
                await self._drain(process)

    async def _remove_finished_predecessors(self) -> None:
        for predecessor in list(self._predecessors):
            if await asyncio.to_thread(predecessor.is_finished, self.ports):
                self._predecessors.remove(predecessor)
                await asyncio.to_thread(predecessor.process.kill)

    async def _kill_predecessors(self) -> None:
        """They hold the listening sockets, so the ports cannot be opened again while they run."""
        while self._predecessors:
            await asyncio.to_thread(self._predecessors.pop().process.kill)
        for process in list_processes(self._home):
            await asyncio.to_thread(process.kill)

    async def _start(self, binary: Path, plan: tuple[Item, ...], names_port: int) -> Caddy:
        await asyncio.to_thread(self._home.prepare)
        with ExitStack() as sockets:
            note = self._address.listen(self._home, sockets)
            checked = await self._validator.check(plan)
            self._caddy = await Caddy.start(binary, self._home, _build(checked, note, names_port), note)
        self.loaded = checked
        logger.info("the proxy listens on ports {} and {}", *self.ports)
        return self._caddy

    async def _reload(self, caddy: Caddy, plan: tuple[Item, ...], names_port: int) -> None:
        if caddy.serves(_build(plan, caddy.metadata, names_port)):
            self.loaded = plan
            return
        checked = await self._validator.check(plan, self.loaded)
        apps = _build(checked, caddy.metadata, names_port)
        try:
            if not caddy.serves(apps):
                with self.health.awaiting_response():
                    await caddy.reload(apps)
        except HostNotReady:
            # the configuration is valid, so the process is broken, and new connections are waiting on it
            await self.stop()
            raise
        self.loaded = checked


def _build(plan: tuple[Item, ...], note: CaddyMetadata, names_port: int) -> Json:
    return build_apps(plan, ProxyPorts(http=note.http_port, https=note.https_port, names=names_port))
