"""Obtain a certificate for a host name from the internal CA or from an ACME server."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from cloudless.adapters.acme.models import Account, AcmeFailed, Order
from cloudless.adapters.acme.session import AcmeSession
from cloudless.adapters.pki.certificate_files import read_certificate_files
from cloudless.adapters.pki.server_certificates import build_signing_request, new_key_pem, sign_host
from cloudless.coordinator.controllers.certificates.certificate_store import CertificateStore, Event
from cloudless.core import keys
from cloudless.core.model import CertificateChain, CertificateOrder, DnsZone, Severity
from cloudless.core.model.network.dns_zone import FOREIGN
from cloudless.core.network.certificates.certificate_catalog import INTERNAL, account_id, find_issued
from cloudless.core.network.certificates.certificate_operations import format_time
from cloudless.core.network.certificates.issuance import (
    RESUMPTIONS_MAX,
    Failure,
    complete_order,
    fail_attempt,
    open_order,
    resume_order,
    start_attempt,
)
from cloudless.core.network.certificates.status import select_challenge_zone
from cloudless.core.network.certificates.tls_hosts import TlsHost
from cloudless.core.network.public_dns.zone_catalog import build_challenge, describe_failure, get_name
from cloudless.core.network.settings import network_of
from cloudless.core.state import View
from cloudless.errors import InvalidSpec
from cloudless.ports import Clock

PROXIES_TIMEOUT_S = 30.0
DNS_TIMEOUT_S = 120.0
DNS_POLL_S = 0.5

WaitApplied = Callable[[int, float], Awaitable[bool]]
"""A function that waits until all reachable nodes have applied a revision, and returns False on timeout."""
OpenSession = Callable[[Account], AcmeSession]


class CertificateIssuance:
    """Runs the certificate requests of one leadership term.

    Requests for different hosts run concurrently.
    """

    def __init__(
        self, view: View, store: CertificateStore, clock: Clock, wait_applied: WaitApplied, open_session: OpenSession
    ) -> None:
        self._view = view
        self._store = store
        self._clock = clock
        self._now_ms = clock.wall_ms
        self._wait_applied = wait_applied
        self._open_session = open_session
        self._login_locks: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def attempt(self, tls_host: TlsHost) -> None:
        """Request a certificate for a host, and store either the certificate or the error.

        Errors raised by `CertificateStore` are propagated.
        """
        if tls_host.issuer == INTERNAL:
            await self._sign(tls_host.host)
            return
        try:
            chain = await self._order(tls_host)
        except AcmeFailed as error:
            await self._store_failure(tls_host.host, error.failure)
        else:
            await self._store.store(
                tls_host.host,
                lambda record: complete_order(record, tls_host.issuer, chain, self._now_ms()),
                _build_issued_event(chain),
            )

    async def _sign(self, host: str) -> None:
        root_pem, root_key_pem = await self._store.ensure_issuer(INTERNAL)
        key_pem, now_ms = new_key_pem(), self._now_ms()
        previous = find_issued(self._view, host)
        replaced = previous.chain if previous is not None and previous.issuer == INTERNAL else None
        chain = sign_host(host, key_pem, root_pem, root_key_pem, now_ms, replaced)
        key = self._store.encrypt(key_pem, keys.issued_certificate(host))
        await self._store.store(
            host,
            lambda record: complete_order(replace(record, next_key=key), INTERNAL, chain, now_ms),
            _build_issued_event(chain),
        )

    async def _order(self, tls_host: TlsHost) -> CertificateChain:
        host, directory = tls_host.host, tls_host.issuer
        label = keys.issued_certificate(host)
        new_key = self._store.encrypt(new_key_pem(), label)
        started = await self._store.store(
            host, lambda record: start_attempt(record, directory, new_key, self._now_ms())
        )
        assert started.order is not None
        assert started.next_key is not None
        zone = select_challenge_zone(self._view, tls_host, started)
        session = await self._sign_in(directory, "dns-01" if zone else "http-01")
        if started.order.url:
            await self._resume(host, started.order)
        key_pem = self._store.decrypt(started.next_key, label)
        order = await session.open_order(host, started.order.url)
        await self._store.store(
            host,
            lambda record: open_order(
                record, order.url, order.token, order.answer, self._now_ms(), uses_dns=bool(zone)
            ),
        )
        if zone and order.challenge_url:
            await self._wait_published(zone, host, order.answer)
        finish = session.finish_order if zone else partial(self._finish, session)
        chain_pem = await finish(order, build_signing_request(host, key_pem))
        return _read_chain(host, chain_pem, key_pem, self._now_ms())

    async def _resume(self, host: str, order: CertificateOrder) -> None:
        """Record another attempt to complete an unfinished ACME order.

        Raises AcmeFailed if the order has reached the maximum number of attempts.
        """
        if order.resumptions >= RESUMPTIONS_MAX:
            message = f"the ACME order did not complete after {order.resumptions + 1} attempts and was abandoned"
            raise AcmeFailed(f"{message}: {order.error}" if order.error else message, refused=True)
        await self._store.store(host, resume_order)

    async def _wait_published(self, zone: DnsZone, host: str, key_authorization: str) -> None:
        """Wait for the zone's controller, which publishes the challenges of stored orders and deletes all others."""
        name, value = build_challenge(host, key_authorization)
        deadline_s = self._clock.monotonic_s() + DNS_TIMEOUT_S
        while value not in (found := get_name(self._view, zone.name, name)).values:
            if found.state == FOREIGN or self._clock.monotonic_s() > deadline_s:
                reason = describe_failure(self._view, zone) or found.message or "the update timed out"
                raise AcmeFailed(f"cannot create the TXT record {name}: {reason}", refused=not host.startswith("*."))
            await self._clock.sleep(DNS_POLL_S)
        await self._clock.sleep(zone.settings.propagation_s)

    async def _finish(self, session: AcmeSession, order: Order, request_pem: bytes) -> bytes:
        """Wait for the nodes to serve the ACME challenge, then finalize the order.

        The order is finalized even if some nodes time out, because the host name may not resolve to those nodes.
        """
        applied = not order.challenge_url or await self._wait_applied(self._view.revision, PROXIES_TIMEOUT_S)
        try:
            return await session.finish_order(order, request_pem)
        except AcmeFailed as error:
            if applied or not error.failure.refused:
                raise
            message = (
                f"{error}; some nodes did not serve the ACME challenge within {PROXIES_TIMEOUT_S:g} s; run "
                "`cloudless cluster doctor` to check the nodes"
            )
            raise AcmeFailed(message, refused=True, retry_after_ms=error.failure.retry_after_ms) from error

    async def _sign_in(self, directory: str, challenge_type: str) -> AcmeSession:
        _, key_pem = await self._store.ensure_issuer(account_id(directory))
        async with self._login_locks[directory]:  # concurrent logins could create two accounts for the same key
            settings = network_of(self._view)
            session = self._open_session(
                Account(directory, key_pem, settings.acme_email, settings.acme_roots, challenge_type)
            )
            await session.sign_in()
        return session

    async def _store_failure(self, host: str, failure: Failure) -> None:
        event = Event("CertificateFailed", failure.error, Severity.WARNING)
        await self._store.store(host, lambda record: fail_attempt(record, failure, self._now_ms()), event)


def _read_chain(host: str, chain_pem: bytes, key_pem: bytes, now_ms: int) -> CertificateChain:
    """Parse and validate a newly issued certificate chain.

    Raises AcmeFailed if the chain is unusable, so that it does not replace the current certificate.
    """
    try:
        chain = read_certificate_files({"chain": chain_pem, "key": key_pem}).chain
    except InvalidSpec as error:
        raise AcmeFailed(
            f"the certificate authority issued an unusable certificate: {error.message}", refused=True
        ) from error
    if host not in chain.hosts:
        raise AcmeFailed("the certificate authority issued a certificate for different host names", refused=True)
    if chain.not_after_ms <= now_ms:
        message = (
            f"the new certificate already expired at {format_time(chain.not_after_ms)}; check the clock of the leader"
        )
        raise AcmeFailed(message, refused=True)
    return chain


def _build_issued_event(chain: CertificateChain) -> Event:
    return Event(
        "CertificateIssued",
        f"the certificate was issued by {chain.issuer_name} and is valid until {format_time(chain.not_after_ms)}",
    )
