"""An asynchronous Docker engine client with timeouts, streaming responses and a health probe.

Calls to the Docker library block, and they block forever if the engine is stopped or stuck. Each call therefore runs in
its own thread, and `call_limiter` limits the concurrency. The caller abandons a call after `call_timeout_s`, and the
thread exits when its socket times out. A probe pings the engine on request, and every `probe_period_s` while a call is
pending or the engine is unavailable. When a probe fails, all pending calls fail, and new calls fail immediately until
the engine responds again. This prevents calls from piling up. An idle engine is not pinged.

Frequent queries use `get` instead, which has the same limits but needs neither a thread nor the library.

The threads are daemon threads, so a hung engine does not prevent the agent from exiting. The library is imported on the
first call, so nodes without Docker do not pay for the import.
"""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Iterable, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

from cloudless.adapters.docker.call_limiter import CallLimiter, CallPermit
from cloudless.adapters.docker.engine_errors import EngineUnavailableError, translate_error
from cloudless.adapters.docker.json_query import query_json
from cloudless.adapters.docker.ping import ping_engine
from cloudless.adapters.docker.response_stream import StreamReaderThread
from cloudless.adapters.docker.single_flight import SingleFlight
from cloudless.errors import TemporaryError

T = TypeVar("T")
Slots = asyncio.Semaphore | CallPermit


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineLimits:
    """Timeouts and concurrency limits for requests to the Docker engine.

    Names that end in `_s` are in seconds.

    - `list_period_s`: the interval for listing all containers, in case an event was missed.
    - `pull_silence_s`: a pull is aborted if it makes no progress for this long.
    - `retry_s`: the delay before a retry.
    - `follow_margin_s`: how far in the past an event subscription starts.
    - `slow_call_s`: a container call that takes longer counts toward `slow_calls_max` instead of `calls_max`.
    """

    call_timeout_s: float = 30.0
    calls_max: int = 8
    slow_call_s: float = 2.0
    slow_calls_max: int = 32
    streams_max: int = 72
    probe_period_s: float = 2.0
    probe_timeout_s: float = 2.0
    retry_s: float = 1.0
    list_period_s: float = 30.0
    follow_margin_s: float = 5.0
    pulls_max: int = 2
    pull_silence_s: float = 120.0
    progress_period_s: float = 2.0


class Engine:
    """A client for the Docker engine at `host` (`unix://PATH`).

    `run` monitors whether the engine responds. `connection_error` is the reason why it does not, or "" if it does. The
    `on_slow` callbacks receive the name of a container when a call for that container is slow.
    """

    def __init__(self, host: str, limits: EngineLimits | None = None) -> None:
        self.host = host
        self.limits = limits or EngineLimits()
        self.connection_error = ""
        self.on_change: list[Callable[[], None]] = []
        self.last_pushed_image: tuple[str, dict[str, Any]] = ("", {})
        self.on_image_added: Callable[[], object] = lambda: None
        self.on_slow: list[Callable[[str], None]] = []
        self._limiter = CallLimiter(
            self.limits.calls_max, self.limits.slow_calls_max, self.limits.slow_call_s, self._notify_slow_call
        )
        self._streams = asyncio.Semaphore(self.limits.streams_max)
        self._ping_thread = asyncio.Semaphore(1)
        self._connect_thread = asyncio.Semaphore(1)
        self._pings = SingleFlight(self._ping)
        self._pending: set[asyncio.Future[Any]] = set()
        self._probe_requested = asyncio.Event()
        self._client: Any = None
        self._connecting = threading.Lock()

    # --- requests -------------------------------------------------------------------------------

    async def call(self, work: Callable[[Any], T], about: str = "") -> T:
        """Run a blocking Docker API call in a thread and return its result. `work` receives the Docker client as its
        argument.

        `about` is the name of the container or volume that the call concerns. Raises EngineApiError if the engine
        rejects the call, and EngineUnavailableError if it does not respond. In the second case the operation may have
        been executed, or may still be executed later.
        """
        return await self._request(
            lambda permit, future: self._start_thread(permit, future, lambda: work(self._get_client())), about
        )

    async def get(self, path: str, about: str = "", params: Mapping[str, object] | None = None) -> Any:
        """Return the JSON document at an API path, such as `/containers/json`. The values of `params` are encoded as
        JSON. See `call` for `about` and the errors.
        """
        query = urlencode({name: json.dumps(value) for name, value in (params or {}).items()})
        target = quote(path, safe="/:") + (f"?{query}" if query else "")

        async def send(permit: CallPermit, future: asyncio.Future[Any]) -> None:
            await permit.acquire()
            try:
                _complete(future, await query_json(self.host, target), None)
            except Exception as error:
                _complete(future, None, error)
            finally:
                permit.release()

        return await self._request(send, about)

    async def _request(
        self, send: Callable[[CallPermit, asyncio.Future[T]], Coroutine[Any, Any, None]], about: str
    ) -> T:
        """Run `send`, which acquires the permit and completes the future, and wait for the result."""
        self._require_available()
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._pending.add(future)
        # Use a separate task, so that a caller that is still waiting for a thread fails as soon as the engine is down.
        starting = asyncio.create_task(send(self._limiter.create_permit(about), future))
        try:
            async with asyncio.timeout(self.limits.call_timeout_s):
                return await future
        except TimeoutError as error:
            self.request_probe()
            detail = f" to a request for {about}" if about else ""
            raise EngineUnavailableError(f"the Docker engine at {self.host} is not responding{detail}") from error
        except EngineUnavailableError:
            self.request_probe()
            raise
        finally:
            starting.cancel()
            self._pending.discard(future)

    @asynccontextmanager
    async def stream(
        self, send: Callable[[Any], Any], parse: Callable[[Any], Iterable[T]]
    ) -> AsyncIterator[AsyncGenerator[T, None]]:
        """Open a streaming response from the Docker engine.

        `send(client)` returns the response and `parse(response)` yields its items. Both run in a thread. The context is
        entered once the engine has started to respond. Entering and iterating can raise EngineUnavailableError or
        EngineApiError.
        """
        self._require_available()
        reader = StreamReaderThread(send, parse, lambda error: translate_error(error, self.host))
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        try:
            try:
                async with asyncio.timeout(self.limits.call_timeout_s):
                    await self._start_thread(self._streams, ended, lambda: reader.run(self._get_client))
                    await reader.opened()
            except TimeoutError as error:
                raise EngineUnavailableError(f"the Docker engine at {self.host} is not responding") from error
            async with aclosing(reader.items()) as items:
                yield items
        except EngineUnavailableError:
            self.request_probe()
            raise
        finally:
            reader.close()

    def request_probe(self) -> None:
        """Trigger an immediate health probe of the engine."""
        self._probe_requested.set()

    # --- health probes --------------------------------------------------------------------------

    async def run(self) -> None:
        """Probe the health of the Docker engine until this coroutine is canceled. The `on_change` callbacks run
        whenever the engine goes up or down.
        """
        while True:
            self._probe_requested.clear()
            await self.probe()
            await self._wait_until_probe_is_due()
            # Always wait briefly, because callers may request probes in a loop.
            await asyncio.sleep(self.limits.probe_period_s / 10)

    async def _wait_until_probe_is_due(self) -> None:
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self.limits.probe_period_s):
                    await self._probe_requested.wait()
            if self._probe_requested.is_set() or self._pending or self.connection_error:
                return

    async def probe(self) -> bool:
        """Ping the Docker engine and return whether it responds. The result of an earlier ping is not reused."""
        await self._pings.run()
        return not self.connection_error

    async def is_listening(self) -> bool:
        """Return whether the engine's socket accepts connections. This uses no thread and no Docker library."""
        try:
            async with asyncio.timeout(self.limits.probe_timeout_s):
                _, writer = await asyncio.open_unix_connection(self.host.removeprefix("unix://"))
        except (OSError, TimeoutError):
            return False
        writer.close()
        return True

    async def _ping(self) -> None:
        result: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        try:
            await self._start_thread(
                self._ping_thread, result, lambda: ping_engine(self.host, self.limits.probe_timeout_s)
            )
        except RuntimeError:  # The thread limit is reached, so the engine's state is unknown.
            return
        problem = await result
        if problem:
            self._client = None  # renegotiate the API version later, because the engine may have been upgraded
            self._set_connection_error(problem)
        elif problem is not None and self.connection_error:
            self._set_connection_error(await self._reconnect())

    async def _reconnect(self) -> str:
        """Reconnect to the Docker engine. Return "" on success, or an error message on failure.

        The connection succeeds once the engine has reported its version. A late response is used by the next attempt.
        """
        connected: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(self.limits.probe_timeout_s):
                await self._start_thread(self._connect_thread, connected, self._get_client)
                await connected
        except TimeoutError:
            return f"the Docker engine at {self.host} is not responding"
        except TemporaryError as error:
            return error.message
        return ""

    def _notify_slow_call(self, container: str) -> None:
        for call in self.on_slow:
            call(container)

    def _require_available(self) -> None:
        if self.connection_error:
            raise EngineUnavailableError(self.connection_error)

    def _set_connection_error(self, problem: str) -> None:
        changed = bool(problem) != bool(self.connection_error)
        self.connection_error = problem
        if problem:
            for future in self._pending:
                if not future.done():
                    future.set_exception(EngineUnavailableError(problem))
        if changed:
            for call in self.on_change:
                call()

    # --- threads --------------------------------------------------------------------------------

    async def _start_thread(self, slots: Slots, future: asyncio.Future[Any], work: Callable[[], Any]) -> None:
        """Start a thread for a Docker API call as soon as the concurrency limit allows it. The call `work` occupies one
        slot of `slots`. The thread releases the slot when it exits.
        """
        await slots.acquire()
        if future.done():
            slots.release()
            return
        loop = asyncio.get_running_loop()
        try:
            threading.Thread(target=self._work, args=(loop, slots, future, work), name="docker", daemon=True).start()
        except RuntimeError:  # the thread limit is reached
            slots.release()
            raise

    def _work(self, loop: asyncio.AbstractEventLoop, slots: Slots, future: asyncio.Future[Any], work: Any) -> None:
        result, error = None, None
        try:
            result = work()
        except Exception as caught:
            error = translate_error(caught, self.host)
        with suppress(RuntimeError):  # the loop is closed, so no caller is waiting
            loop.call_soon_threadsafe(_finish, slots, future, result, error)

    def _get_client(self) -> Any:
        client = self._client
        if client is not None:
            return client
        import docker

        with self._connecting:
            if self._client is None:
                client = docker.APIClient(
                    base_url=self.host,
                    version="auto",
                    timeout=self.limits.call_timeout_s,
                    max_pool_size=self.limits.calls_max + self.limits.slow_calls_max,
                )
                # A Unix socket needs no proxy, and the proxy lookup takes a third of the time of a call.
                client.trust_env = False
                self._client = client
            return self._client


def _finish(slots: Slots, future: asyncio.Future[Any], result: Any, error: BaseException | None) -> None:
    slots.release()
    _complete(future, result, error)


def _complete(future: asyncio.Future[Any], result: Any, error: BaseException | None) -> None:
    if future.done():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
