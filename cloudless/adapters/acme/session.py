"""Request a certificate from an ACME server without blocking the event loop. Each step of the ACME order runs in a
background thread and has a timeout.

Every step raises AcmeFailed on failure.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, TypeVar

from cloudless.adapters.acme.models import Account, AcmeFailed, Order, OrderStatus
from cloudless.core.backoff import compute_backoff

if TYPE_CHECKING:
    from cloudless.adapters.acme.client import AcmeClient

STEP_TIMEOUT_S = 90.0
POLL_TIMEOUT_S = 120.0
"""The timeout for the CA to validate the challenge. The same timeout applies separately to issuing the certificate."""
POLL_DELAY_INITIAL_S = 0.25
POLL_DELAY_MAX_S = 5.0
RETRY_AFTER_MAX_S = POLL_TIMEOUT_S / 2 - 5.0
"""The upper limit for a Retry-After delay, which ensures that the order is polled again before it times out."""

T = TypeVar("T")


class AcmeSession:
    """One attempt to obtain a certificate. Do not reuse a session after a failure or a cancellation."""

    def __init__(self, account: Account) -> None:
        self._account = account
        self._client: AcmeClient | None = None

    async def sign_in(self) -> None:
        await self._call(lambda client: client.sign_in())

    async def open_order(self, host: str, url: str) -> Order:
        """Fetch the existing ACME order at `url`, or create a new order for the host name `host` if `url` is empty."""
        return await self._call(lambda client: client.fetch_order(url) if url else client.place_order(host))

    async def finish_order(self, order: Order, request_pem: bytes) -> bytes:
        """Complete the remaining steps of an ACME order and return the certificate chain.

        The challenge response must already be published.
        """
        if order.challenge_url:
            await self._call(lambda client: client.request_validation(order))
        validated = await self._poll_while(order.url, OrderStatus.PENDING)
        if validated.status is OrderStatus.READY:
            await self._call(lambda client: client.finalize(validated, request_pem))
        signed = await self._poll_while(order.url, OrderStatus.READY, OrderStatus.PROCESSING)
        return await self._call(lambda client: client.fetch_chain(signed))

    async def _poll_while(self, url: str, *waiting: OrderStatus) -> Order:
        polls = 0
        try:
            async with asyncio.timeout(POLL_TIMEOUT_S):
                while (order := await self._call(lambda client: client.fetch_order(url))).status in waiting:
                    polls += 1
                    delay_s = compute_backoff(polls, POLL_DELAY_INITIAL_S, POLL_DELAY_MAX_S)
                    await asyncio.sleep(max(delay_s, min(order.pause_s, RETRY_AFTER_MAX_S)))
        except TimeoutError as error:
            message = f"the ACME order still has the status {waiting[-1].value} after {POLL_TIMEOUT_S:g} s"
            raise AcmeFailed(message, refused=OrderStatus.PENDING in waiting) from error
        return order

    async def _call(self, step: Callable[[AcmeClient], T]) -> T:
        """Run an ACME request in a dedicated daemon thread, with a timeout.

        In the event loop's default pool, an unresponsive CA would block disk I/O and process exit.
        """
        done: Future[T] = Future()
        threading.Thread(target=self._work, args=(step, done), name="acme", daemon=True).start()
        try:
            async with asyncio.timeout(STEP_TIMEOUT_S):
                return await asyncio.wrap_future(done)
        except TimeoutError as error:
            raise AcmeFailed(
                f"the ACME server {self._account.directory} did not respond within {STEP_TIMEOUT_S:g} s"
            ) from error

    def _work(self, step: Callable[[AcmeClient], T], done: Future[T]) -> None:
        if not done.set_running_or_notify_cancel():
            return
        try:
            from cloudless.adapters.acme.client import AcmeClient

            self._client = self._client or AcmeClient(self._account)
            with self._client.translate_errors():
                result = step(self._client)
        except Exception as error:  # pass every exception to the caller
            done.set_exception(error)
        else:
            done.set_result(result)
