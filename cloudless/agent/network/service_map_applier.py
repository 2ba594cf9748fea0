"""Apply the latest service map to the kernel rules, the name server and the proxy.

Each component has its own loop, so a slow component skips intermediate maps and does not block the others. A component
waits briefly for the components that precede it.

An exception from a component indicates a bug that the same map would trigger on every node and after every restart. The
agent therefore keeps running, reports the exception as the component's error and retries.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Mapping

from loguru import logger

from cloudless.agent.network.change_notifier import ChangeNotifier
from cloudless.agent.network.component_interface import NetworkPart
from cloudless.agent.network.local_service_map import LocalMap
from cloudless.core.network.service_map import ProxySecrets, ServiceMap
from cloudless.ports import Clock

ORDER_WAIT_S = 1.0
APPLY_DELAY_S = 0.02
RETRY_S = 5.0
PENDING_CHANGES_MAX = 1_024


class MapApplier:
    """Runs the loops that apply the service map to each network component.

    `version` counts the changes to the local map. `faults` maps component names to error messages. `before_apply` is
    called before a component receives the map.
    """

    def __init__(self, local_map: LocalMap, changes: ChangeNotifier, clock: Clock) -> None:
        self.parts: Mapping[str, NetworkPart] = {}
        self.before_apply: Callable[[], None] = lambda: None
        self.version = 0
        self.faults: dict[str, str] = {}
        self._local_map = local_map
        self._changes = changes
        self._clock = clock
        self._applied: dict[str, int] = {}
        self._last_input: dict[str, tuple[ServiceMap, ProxySecrets]] = {}
        self._pending: deque[tuple[int, float]] = deque()

    def record_change(self) -> None:
        if self._local_map.revision:
            self.version += 1
            if len(self._pending) < PENDING_CHANGES_MAX:
                self._pending.append((self.version, self._clock.monotonic_s()))
            self._changes.notify()

    def has_applied(self, version: int, names: Iterable[str] | None = None) -> bool:
        """Return whether the network components have applied at least version `version` of the service map. By default,
        all components are checked.
        """
        selected = self.parts if names is None else names
        return all(self._applied.get(name, 0) >= version for name in selected if name in self.parts)

    async def wait_for(self, names: Iterable[str], timeout_s: float) -> None:
        """Wait up to `timeout_s` seconds until the network components listed in `names` have applied the current
        service map.

        Components that have failed are not waited for.
        """
        version, selected = self.version, set(names)
        await self._changes.until(lambda: self.has_applied(version, selected - self.faults.keys()), timeout_s)

    async def wait_for_first_map(self, name: str) -> None:
        """Wait until a component has applied a service map, or has failed. The caller must set a timeout."""
        await self._changes.until(lambda: self.version > 0 and (name in self.faults or self.has_applied(1, [name])))

    def find_lag_s(self) -> float:
        """Return the age in seconds of the oldest service map change that is not yet fully applied."""
        self._prune_applied()
        return self._clock.monotonic_s() - self._pending[0][1] if self._pending else 0.0

    async def run(self) -> None:
        names = list(self.parts)
        async with asyncio.TaskGroup() as group:
            for index, name in enumerate(names):
                group.create_task(self._keep_running(name), name=f"network-{name}")
                group.create_task(self._run_apply_loop(name, names[:index]), name=f"network-{name}-apply")

    async def _keep_running(self, name: str) -> None:
        while True:
            try:
                return await self.parts[name].run()
            except Exception as error:
                self._record_failure(name, error)
            await self._clock.sleep(RETRY_S)

    async def _run_apply_loop(self, name: str, earlier: list[str]) -> None:
        while True:
            await self._changes.until(lambda: name in self.faults or not self.has_applied(self.version, [name]))
            try:
                await self._apply(name, earlier)
            except Exception as error:
                self._record_failure(name, error)
                await self._wait_for_next_version()
            await self._clock.sleep(APPLY_DELAY_S)

    async def _wait_for_next_version(self) -> None:
        failed = self.version
        await self._changes.until(lambda: self.version > failed, RETRY_S)

    async def _apply(self, name: str, earlier: list[str]) -> None:
        version = self.version
        desired = (self._local_map.assembly.build(self._local_map.revision), self._local_map.secrets)
        if version and desired != self._last_input.get(name):
            self.before_apply()
            await self.wait_for(earlier, ORDER_WAIT_S)
            await self.parts[name].apply(*desired)
            self._last_input[name] = desired
        self._applied[name] = version
        self.faults.pop(name, None)
        self._prune_applied()
        self._changes.notify()

    def _prune_applied(self) -> None:
        while self._pending and self.has_applied(self._pending[0][0]):
            self._pending.popleft()

    def _record_failure(self, name: str, error: Exception) -> None:
        # Report only the exception type, because all users can read this status and the component has access to private
        # keys.
        fault = f"an internal error occurred ({type(error).__name__}); see the agent's log"
        if self.faults.get(name) != fault:
            logger.opt(exception=error).error(
                "cannot apply the service routing configuration to the {} component; the agent will retry", name
            )
        self.faults[name] = fault
        self._last_input.pop(name, None)
        self._changes.notify()
