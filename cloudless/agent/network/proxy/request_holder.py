"""Keep the proxy's held requests waiting, and release them when their hold ends. See `core.network.proxy.holds`."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress

from loguru import logger

from cloudless.adapters.caddy.held_clients import HeldClients
from cloudless.adapters.caddy.hold_markers import load_gap_ages_s, name_markers
from cloudless.adapters.caddy.hold_socket import BACKLOG, HeldRequest, bind_socket, has_hold_socket
from cloudless.adapters.caddy.proxy_directory import ProxyDirectory
from cloudless.agent.state.bounded_writes import CacheWriter
from cloudless.core.network.proxy.hold_handlers import HOLD_SOCKET
from cloudless.core.network.proxy.holds import HELD_BYTES_MAX, POSTPONEMENT_MAX_S, Holds, estimate_memory_bytes

TICK_S = 0.05
RELEASES_PER_STEP = 20
"""The requests for an upstream continue in the order of their arrival, at first one per tick. Every time that this many
have left, one more leaves per tick. A burst would overflow the accept queue of a small server."""
MARKER_WAIT_MAX_S = 10.0
"""After a gap, requests wait up to this long for a slow disk, because Caddy fails them until the markers are gone."""


class RequestHolder:
    """`on_changed` is called in the background if the holds change without a change of the gaps.

    `is_writing` returns whether the markers are being written.
    """

    def __init__(
        self, home: ProxyDirectory, on_changed: Callable[[], Awaitable[None]], is_writing: Callable[[], bool]
    ) -> None:
        self.holds = Holds()
        self._home = home
        self._on_changed = CacheWriter(on_changed)
        self._is_writing = is_writing
        self._setup = CacheWriter(self._set_up)
        self._server: asyncio.Server | None = None
        self._has_bind_error = False
        self._is_restored = False
        self._gaps: Mapping[str, float] = {}
        self._waiting: dict[HeldRequest, int] = {}
        """The estimated memory of each request, in the order of arrival."""
        self._clients = HeldClients()
        self._renamed: Mapping[str, str] = {}
        self._ending: dict[str, float] = {}
        """The time until which the requests of each ended gap may wait for its markers."""
        self._unready: Collection[str] = ()
        self._released = Counter[str]()
        self._has_work = asyncio.Event()
        self._has_changed = asyncio.Event()
        self._postponed_since_s: float | None = None

    async def prepare(self, *, has_gaps: bool) -> None:
        """Continue the holds of the previous agent, and open the socket if it is missing."""
        if has_gaps or not self._is_restored:
            await self._setup.flush()

    def retry_setup(self) -> None:
        """Open the socket in the background if a gap needs it."""
        if self._gaps and self._server is None:
            self._setup.request()

    @contextmanager
    def changing(self, gaps: Mapping[str, float], unready: Collection[str]) -> Iterator[None]:
        """Apply the current gaps. The requests of an ended gap keep waiting while the caller updates the markers.

        A hold starts even if the socket is still being opened, because Caddy retries its connection.
        """
        self._gaps, self._unready = gaps, unready
        self._update_holds()
        self._is_restored = True
        try:
            yield
        finally:
            self._forget_ended_gaps()
            self._has_work.set()
            self._has_changed.set()

    def list_markers(self, closed_upstreams: Collection[str]) -> dict[str, str]:
        return name_markers(self.holds.held.union(self._renamed).difference(closed_upstreams), self.holds.expired)

    def find_until_ms(self) -> int:
        """Return the wall-clock time at which the last hold ends."""
        return round(1000 * (time.time() + max(0.0, self.holds.until_s - time.monotonic())))

    def count_requests(self) -> Counter[tuple[str, str]]:
        """Return the number of waiting requests by the upstream of their route and the upstream that they wait for."""
        return Counter((request.upstream, request.awaited) for request in self._waiting)

    def rename(self, upstreams: Mapping[str, str]) -> None:
        """Redirect the requests for upstreams that only the outdated configuration of Caddy uses."""
        self._renamed = upstreams
        for request in self._waiting:
            self._follow_rename(request)

    def reject(self, upstreams: Collection[str]) -> None:
        for request in [request for request in self._waiting if request.upstream in upstreams]:
            request.reject()

    def may_postpone_reload(self) -> bool:
        """Return whether requests are waiting, and the pending reload has not used up its time."""
        if not self._waiting:
            return False
        if self._postponed_since_s is None:
            self._postponed_since_s = time.monotonic()
        return time.monotonic() - self._postponed_since_s < POSTPONEMENT_MAX_S

    def record_reload(self) -> None:
        self._postponed_since_s = None

    async def run(self) -> None:
        try:
            while True:
                await self._has_work.wait()
                self._has_changed.clear()
                await self._reject_abandoned_requests()
                self._advance()
                if not self._waiting and not self.holds.held and not self._ending:
                    self._has_work.clear()
                await self._wait_for_tick()
        finally:
            self._stop_listening()
            for request in list(self._waiting):
                request.disconnect()  # Caddy asks the next agent.

    async def _wait_for_tick(self) -> None:
        """The first request continues as soon as its gap ends. Only the following requests need the full tick."""
        if self._released:
            await asyncio.sleep(TICK_S)
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(TICK_S):
                await self._has_changed.wait()

    def _update_holds(self) -> None:
        gaps, now_s = {} if self._has_bind_error else self._gaps, time.monotonic()
        self._ending |= dict.fromkeys(self.holds.held - gaps.keys(), now_s + MARKER_WAIT_MAX_S)
        self.holds.update(gaps, now_s)

    def _forget_ended_gaps(self) -> None:
        ending = self._ending if self._is_writing() else {}
        self._ending = {upstream: until_s for upstream, until_s in ending.items() if time.monotonic() < until_s}

    async def _set_up(self) -> None:
        """On a slow disk, `prepare` returns first. The result must then be applied to the current gaps."""
        if not self._is_restored:
            await self._restore()
        if self._server is None or not await asyncio.to_thread(has_hold_socket, self._home):
            await self._listen()

    async def _restore(self) -> None:
        ages_s = await asyncio.to_thread(load_gap_ages_s, self._home)
        self.holds.restore({name: time.monotonic() - age_s for name, age_s in ages_s.items()})
        if self._is_restored:
            self._update_holds()
            self._on_changed.request()

    async def _listen(self) -> None:
        self._stop_listening()
        try:
            listener = await asyncio.to_thread(bind_socket, self._home, HOLD_SOCKET)
        except OSError as error:
            if not self._has_bind_error:
                logger.warning(
                    "the proxy cannot hold requests until {} is writable: {}", self._home.path, error.strerror
                )
                self._has_bind_error = True
                self._on_changed.request()
            return
        if self._has_bind_error:
            self._has_bind_error = False
            self._on_changed.request()
        # `create_unix_server` would try to inspect the path of the socket, which is no longer valid.
        self._server = await asyncio.get_running_loop().create_server(
            lambda: HeldRequest(self._admit, self._forget), sock=listener, backlog=BACKLOG
        )

    def _stop_listening(self) -> None:
        if self._server is not None:
            self._server.close()
            self._server = None

    def _admit(self, request: HeldRequest) -> None:
        self._follow_rename(request)
        if self._must_wait(request) and sum(self._waiting.values()) >= HELD_BYTES_MAX:
            self._end_largest_hold()
        if self._must_wait(request):
            self._waiting[request] = estimate_memory_bytes(request.body_bytes)
            self._has_work.set()
        else:
            request.release()

    def _forget(self, request: HeldRequest) -> None:
        self._waiting.pop(request, None)

    def _follow_rename(self, request: HeldRequest) -> None:
        request.awaited = self._renamed.get(request.awaited, request.awaited)
        request.upstream = self._renamed.get(request.upstream, request.upstream)

    def _must_wait(self, request: HeldRequest) -> bool:
        is_changing = not self._is_restored or request.awaited in self._ending
        return is_changing or self.holds.is_holding(request.awaited, request.timeout_s, time.monotonic())

    def _end_largest_hold(self) -> None:
        memory_bytes: Counter[str] = Counter()
        for request, size_bytes in self._waiting.items():
            memory_bytes[request.awaited] += size_bytes
        ((upstream, _),) = memory_bytes.most_common(1)
        if upstream in self.holds.held:
            logger.warning("the proxy stops holding requests for {}, because too many are waiting", upstream)
            self.holds.end_early(upstream)
            self._on_changed.request()

    async def _reject_abandoned_requests(self) -> None:
        """Check the connections that Caddy does not watch, after their arrival and before their release."""
        unwatched = [request for request in self._waiting if request.ports]
        if not any(self._clients.is_new(request) or not self._must_wait(request) for request in unwatched):
            return
        for request in await asyncio.to_thread(self._clients.list_abandoned, unwatched):
            if request in self._waiting:
                request.reject()

    def _advance(self) -> None:
        held = self.holds.held
        self.holds.expire(time.monotonic())
        if held != self.holds.held:
            self._on_changed.request()
        self._forget_ended_gaps()
        self._release_due_requests()

    def _release_due_requests(self) -> None:
        due: dict[str, list[HeldRequest]] = {}
        for request in self._waiting:
            if not self._must_wait(request):
                due.setdefault(request.awaited, []).append(request)
        earlier, self._released = self._released, Counter()
        for upstream, requests in due.items():
            reaches_no_task = upstream in self._unready  # Further waiting would only occupy memory.
            batch = requests if reaches_no_task else requests[: 1 + earlier[upstream] // RELEASES_PER_STEP]
            for request in batch:
                request.release()
            if len(batch) < len(requests):
                self._released[upstream] = earlier[upstream] + len(batch)
