"""Request the TLS certificates that are missing or due for renewal, and delete unused certificate records.

Each host name is handled by a separate asyncio task, so a slow request to the certificate authority does not delay the
other hosts.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from cloudless.adapters.acme.session import AcmeSession
from cloudless.coordinator.agents.proxy_secrets import affects_proxy_secrets
from cloudless.coordinator.controllers.certificates.certificate_store import CertificateDependencies, CertificateStore
from cloudless.coordinator.controllers.certificates.issuance import CertificateIssuance, OpenSession, WaitApplied
from cloudless.coordinator.controllers.controller import wait_for_event
from cloudless.coordinator.state.failure_backoff import FailureBackoff
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.keys import Kind
from cloudless.core.network.certificates.renewal_and_cleanup import plan_renewals
from cloudless.core.network.certificates.tls_hosts import TlsHost, map_tls_hosts
from cloudless.core.network.console.publication import CONSOLE_NAMESPACE
from cloudless.core.state import Applied
from cloudless.errors import Fenced

CONCURRENT_ATTEMPTS_MAX = 16
"""Maximum number of concurrent attempts per issuer."""
SCAN_INTERVAL_MIN_S = 0.05
"""Minimum interval between two scans of all hosts, regardless of how often the state changes."""


class _Attempt(NamedTuple):
    issuer: str
    for_console: bool
    task: asyncio.Task[None]


class RouteCertificateController:
    """Leader controller that obtains and renews the certificates of routes."""

    def __init__(
        self,
        dependencies: CertificateDependencies,
        backoff: FailureBackoff,
        wait_applied: WaitApplied,
        open_session: OpenSession = AcmeSession,
    ) -> None:
        self._dependencies = dependencies
        self._backoff = backoff
        self._wait_applied = wait_applied
        self._open_session = open_session
        self._changed = asyncio.Event()
        self._running: dict[str, _Attempt] = {}

    async def run(self, term: int, committer: Committer) -> None:
        replica, clock = self._dependencies.replica, self._dependencies.clock
        certificate_store = CertificateStore(self._dependencies, term, committer)
        issuance = CertificateIssuance(
            replica.machine, certificate_store, clock, self._wait_applied, self._open_session
        )
        stop_listening = replica.listen(self._on_applied)
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    self._changed.clear()
                    await wait_for_event(self._changed, await self._reconcile(group, issuance, committer))
                    await clock.sleep(SCAN_INTERVAL_MIN_S)
        finally:
            stop_listening()

    def _on_applied(self, applied: Applied) -> None:
        settings_changed = not applied.kinds.isdisjoint(
            (Kind.NETWORK, Kind.AUTHORITY, Kind.DNS_ZONE, Kind.DNS_ZONE_STATUS)
        )
        if settings_changed or any(map(affects_proxy_secrets, applied.transitions)):
            self._changed.set()

    async def _reconcile(self, group: asyncio.TaskGroup, issuance: CertificateIssuance, committer: Committer) -> float:
        """Start the certificate requests that are due, and return the seconds until the next check."""
        view, now_ms = self._dependencies.replica.machine, self._dependencies.clock.wall_ms()
        hosts = map_tls_hosts(view)
        self._running = {host: running for host, running in self._running.items() if not running.task.done()}
        for host, attempt in self._running.items():
            # An order is discarded when its host name passes to or from the console.
            is_discarded = attempt.for_console != (host in hosts and hosts[host].namespace == CONSOLE_NAMESPACE)
            if is_discarded or (host in hosts and hosts[host].issuer != attempt.issuer):
                attempt.task.cancel()
        upkeep = plan_renewals(view, hosts, self._running, now_ms)
        delay_s = (upkeep.next_poll_ms - now_ms) / 1000
        for tls_host in upkeep.due:
            if retry_in_s := self._backoff.retry_in_s(f"certificate {tls_host.host}"):
                delay_s = min(delay_s, retry_in_s)
            elif sum(running.issuer == tls_host.issuer for running in self._running.values()) < CONCURRENT_ATTEMPTS_MAX:
                task = group.create_task(self._attempt(issuance, tls_host), name="certificate")
                task.add_done_callback(lambda _: self._changed.set())
                self._running[tls_host.host] = _Attempt(tls_host.issuer, tls_host.namespace == CONSOLE_NAMESPACE, task)
        await commit_changes(committer, self._dependencies.replica, upkeep.changes)
        return delay_s

    async def _attempt(self, issuance: CertificateIssuance, tls_host: TlsHost) -> None:
        try:
            await issuance.attempt(tls_host)
        except Fenced:
            raise
        except Exception as error:
            self._backoff.add(f"certificate {tls_host.host}", error)
        else:
            self._backoff.clear(f"certificate {tls_host.host}")
