"""Serve the agent's Prometheus metrics.

The HTTP server runs in a separate thread. Values are sampled in the event loop (see `metrics_sampler`).
"""

from __future__ import annotations

import asyncio
import ssl
import threading
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from typing import Any

from prometheus_client import start_http_server

from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.adapters.pki.server_tls_context import ServerContext
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.errors import PortInUse
from cloudless.observability.metrics import AGENT, AGENT_PREFIX
from cloudless.observability.metrics_registry import ProcessMetrics, Value, placeholder_sample

HANDSHAKE_TIMEOUT_S = 5.0
CONNECTIONS_MAX = 32
"""The maximum number of concurrent connections, each of which uses a thread. The limit keeps scrapers from exhausting
resources that tasks need, especially file descriptors.
"""
SAMPLE_TIMEOUT_S = 5.0
"""If the event loop does not respond within this time, it is considered stuck and the scrape fails."""


class AgentMetrics:
    """Records the agent's counters and serves its metrics. Other values are sampled at scrape time (see `watch`)."""

    def __init__(self) -> None:
        self._metrics = ProcessMetrics(AGENT_PREFIX, AGENT, self._take_sample)
        self._tls: ServerContext | None = None
        self._sample: Callable[[], Mapping[str, Value]] = partial(placeholder_sample, AGENT)

    def record_round_trip(self, took_s: float) -> None:
        self._metrics.observer("heartbeat_rtt_seconds")(took_s)

    def count_refusal(self, reason: str) -> None:
        self._metrics.counter("assignments_refused", reason)(1)

    def count_resent(self, reports: int) -> None:
        self._metrics.counter("reports_resent")(reports)

    def watch(self, sample: Callable[[], Coroutine[Any, Any, Mapping[str, Value]]]) -> None:
        """Register the callback that collects the agent's current metric values. Each scrape runs `sample` in the
        current event loop.
        """
        loop = asyncio.get_running_loop()

        def ask() -> Mapping[str, Value]:
            future = asyncio.run_coroutine_threadsafe(sample(), loop)
            try:
                return future.result(SAMPLE_TIMEOUT_S)
            finally:
                future.cancel()

        self._sample = ask

    def _take_sample(self) -> Mapping[str, Value]:
        return self._sample()

    def serve(self, address: str, identity: IdentityDir | None = None) -> Callable[[], None]:
        """Serve /metrics on `address`, and return a function that stops the server. Raises PortInUse.

        If `identity` is set, clients must present a certificate issued by the cluster.
        """
        host, port = split_address(address)
        try:
            server, _ = start_http_server(
                port, addr=host or "0.0.0.0", registry=self._metrics.registry, **_build_tls_options(identity)
            )
        except OSError as error:
            raise PortInUse(
                f"cannot listen on {address} for the agent's metrics: {error.strerror}",
                hint="set CLOUDLESS_METRICS_ADDR to a free port",
            ) from error
        _limit_connections(server)
        if identity is not None:
            self._tls = ServerContext(identity, ssl.CERT_REQUIRED)
            self._tls.attach(server.socket.context)  # type: ignore[attr-defined]
            _defer_handshakes(server)
        # Do not wait for the shutdown: the server polls only every half second, and the agent must stop quickly.
        return threading.Thread(target=server.shutdown, daemon=True).start

    def renew(self) -> None:
        """Reload the server's TLS certificate from disk."""
        if self._tls is not None:
            self._tls.renew()


def _limit_connections(server: Any) -> None:
    """Limit the metrics server to `CONNECTIONS_MAX` concurrent connections. Additional connections are closed
    immediately.
    """
    connections, start_thread, handle_request = (
        threading.BoundedSemaphore(CONNECTIONS_MAX),
        server.process_request,
        server.process_request_thread,
    )

    def take(request: Any, address: Any) -> None:
        if not connections.acquire(blocking=False):
            server.shutdown_request(request)
            return
        try:
            start_thread(request, address)
        except BaseException:  # the thread could not be started
            connections.release()
            raise

    def answer_and_leave(request: Any, address: Any) -> None:
        try:
            handle_request(request, address)
        finally:
            connections.release()

    server.process_request = take
    server.process_request_thread = answer_and_leave


def _defer_handshakes(server: Any) -> None:
    """Move TLS handshakes to the request threads and give them a timeout.

    By default, the library performs handshakes in the thread that accepts connections, so a single idle client would
    block all other clients.
    """
    server.socket.do_handshake_on_connect = False
    server.RequestHandlerClass = type("_Handler", (server.RequestHandlerClass,), {"timeout": HANDSHAKE_TIMEOUT_S})
    server.handle_error = lambda request, address: None  # do not log failed handshakes


def _build_tls_options(identity: IdentityDir | None) -> dict[str, Any]:
    if identity is None:
        return {}
    identity_file = str(identity.identity_file)
    return {
        "certfile": identity_file,
        "keyfile": identity_file,
        "client_cafile": str(identity.roots_file),
        "client_auth_required": True,
    }
