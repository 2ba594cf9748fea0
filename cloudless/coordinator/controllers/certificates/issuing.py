"""One attempt to get a host's certificate, from the internal authority or by ACME."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import replace

from cloudless.adapters.acme.session import AcmeSession
from cloudless.adapters.acme.values import Account, AcmeFailed, Order
from cloudless.adapters.pki.certificate_files import read_certificate_files
from cloudless.adapters.pki.server_certificates import build_signing_request, new_key_pem, sign_host
from cloudless.coordinator.controllers.certificates.ledger import Event, Ledger
from cloudless.core import keys
from cloudless.core.model import CertificateChain, CertificateOrder, Severity
from cloudless.core.network.certificates.orders import (
    RESUMPTIONS_MAX,
    Failure,
    begin_attempt,
    complete_order,
    fail_attempt,
    open_order,
    resume_order,
)
from cloudless.core.network.certificates.records import INTERNAL, account_id, find_issued
from cloudless.core.network.certificates.requests import format_time
from cloudless.core.network.certificates.sources import TlsHost
from cloudless.core.network.settings import network_of
from cloudless.core.state import View
from cloudless.errors import InvalidSpec
from cloudless.ports import Clock

PROXIES_TIMEOUT_S = 30.0

WaitApplied = Callable[[int, float], Awaitable[bool]]
"""Returns whether all reachable nodes serve the state of a revision within so many seconds."""
OpenSession = Callable[[Account], AcmeSession]


class Issuing:
    """The attempts of one term; those for different hosts run side by side."""

    def __init__(
        self, view: View, ledger: Ledger, clock: Clock, wait_applied: WaitApplied, open_session: OpenSession
    ) -> None:
        self._view = view
        self._ledger = ledger
        self._now_ms = clock.wall_ms
        self._wait_applied = wait_applied
        self._open_session = open_session
        self._signing_in: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def attempt(self, wanted: TlsHost) -> None:
        """Store a new certificate, or why there is none. Raises what `Ledger` does."""
        if wanted.issuer == INTERNAL:
            await self._sign(wanted.host)
            return
        try:
            chain = await self._order(wanted.host, wanted.issuer)
        except AcmeFailed as error:
            await self._store_failure(wanted.host, error.failure)
        else:
            await self._ledger.store(
                wanted.host, lambda held: complete_order(held, wanted.issuer, chain, self._now_ms()), _issued(chain)
            )

    async def _sign(self, host: str) -> None:
        root_pem, root_key_pem = await self._ledger.require_issuer(INTERNAL)
        key_pem, now_ms = new_key_pem(), self._now_ms()
        before = find_issued(self._view, host)
        replaced = before.chain if before is not None and before.issuer == INTERNAL else None
        chain = sign_host(host, key_pem, root_pem, root_key_pem, now_ms, replaced)
        key = self._ledger.seal(key_pem, keys.issued_certificate(host))
        await self._ledger.store(
            host, lambda held: complete_order(replace(held, next_key=key), INTERNAL, chain, now_ms), _issued(chain)
        )

    async def _order(self, host: str, directory: str) -> CertificateChain:
        label = keys.issued_certificate(host)
        fresh = self._ledger.seal(new_key_pem(), label)
        begun = await self._ledger.store(host, lambda held: begin_attempt(held, directory, fresh, self._now_ms()))
        assert begun.order is not None
        assert begun.next_key is not None
        session = await self._sign_in(directory)
        if begun.order.url:
            await self._resume(host, begun.order)
        key_pem = self._ledger.open(begun.next_key, label)
        order = await session.open_order(host, begun.order.url)
        await self._ledger.store(
            host, lambda held: open_order(held, order.url, order.token, order.answer, self._now_ms())
        )
        chain_pem = await self._finish(session, order, build_signing_request(host, key_pem))
        return _read_chain(host, chain_pem, key_pem, self._now_ms())

    async def _resume(self, host: str, order: CertificateOrder) -> None:
        """Count another go at an open order. Raises AcmeFailed if it has had its share."""
        if order.resumptions >= RESUMPTIONS_MAX:
            words = f"the order got no verdict in {order.resumptions + 1} attempts, and is given up"
            raise AcmeFailed(f"{words}: {order.error}" if order.error else words, refused=True)
        await self._ledger.store(host, resume_order)

    async def _finish(self, session: AcmeSession, order: Order, request_pem: bytes) -> bytes:
        """Go on without a node that is late with the challenge: the host's name need not lead to it."""
        taken = not order.challenge_url or await self._wait_applied(self._view.revision, PROXIES_TIMEOUT_S)
        try:
            return await session.finish_order(order, request_pem)
        except AcmeFailed as error:
            if taken or not error.failure.refused:
                raise
            words = f"{error}; not every node took the challenge within {PROXIES_TIMEOUT_S:g} s: see `cloudless doctor`"
            raise AcmeFailed(words, refused=True, retry_after_ms=error.failure.retry_after_ms) from error

    async def _sign_in(self, directory: str) -> AcmeSession:
        _, key_pem = await self._ledger.require_issuer(account_id(directory))
        async with self._signing_in[directory]:  # two at once may make two accounts of one key
            settings = network_of(self._view)
            session = self._open_session(Account(directory, key_pem, settings.acme_email, settings.acme_roots))
            await session.sign_in()
        return session

    async def _store_failure(self, host: str, failure: Failure) -> None:
        event = Event("CertificateFailed", failure.error, Severity.WARNING)
        await self._ledger.store(host, lambda held: fail_attempt(held, failure, self._now_ms()), event)


def _read_chain(host: str, chain_pem: bytes, key_pem: bytes, now_ms: int) -> CertificateChain:
    """Raise AcmeFailed for what must not take the place of the certificate that there is."""
    try:
        chain = read_certificate_files({"chain": chain_pem, "key": key_pem}).chain
    except InvalidSpec as error:
        raise AcmeFailed(f"what the authority issued cannot be used: {error.message}", refused=True) from error
    if host not in chain.hosts:
        raise AcmeFailed("the authority issued a certificate for other hosts", refused=True)
    if chain.not_after_ms <= now_ms:
        words = f"the new certificate expired at {format_time(chain.not_after_ms)}: is the leader's clock right?"
        raise AcmeFailed(words, refused=True)
    return chain


def _issued(chain: CertificateChain) -> Event:
    return Event("CertificateIssued", f"issued by {chain.issuer_name}, valid until {format_time(chain.not_after_ms)}")
