"""The steps of one order, beside the event loop and each within a limit. All of them raise AcmeFailed."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, TypeVar

from cloudless.adapters.acme.values import Account, AcmeFailed, Order, OrderStatus

if TYPE_CHECKING:
    from cloudless.adapters.acme.client import AcmeClient

STEP_TIMEOUT_S = 90.0
PATIENCE_S = 120.0
"""For the authority to validate, and as long again to sign."""
FIRST_PAUSE_S = 0.25
PAUSE_MAX_S = 5.0
ASKED_PAUSE_MAX_S = PATIENCE_S / 2 - 5.0
"""However long a pause the authority asks for, it is asked again before the order is taken for stuck."""

T = TypeVar("T")


class AcmeSession:
    """For one attempt: after a failure or a cancellation it is not used again."""

    def __init__(self, account: Account) -> None:
        self._account = account
        self._client: AcmeClient | None = None

    async def sign_in(self) -> None:
        await self._call(lambda client: client.sign_in())

    async def open_order(self, host: str, url: str) -> Order:
        """Return the order at `url`, or with "" a new one."""
        return await self._call(lambda client: client.fetch_order(url) if url else client.place_order(host))

    async def finish_order(self, order: Order, request_pem: bytes) -> bytes:
        """Take whichever steps are left and return the chain. The answer to its challenge is served already."""
        if order.challenge_url:
            await self._call(lambda client: client.ask_validation(order))
        validated = await self._wait_beyond(order.url, OrderStatus.PENDING)
        if validated.status is OrderStatus.READY:
            await self._call(lambda client: client.finalize(validated, request_pem))
        signed = await self._wait_beyond(order.url, OrderStatus.READY, OrderStatus.PROCESSING)
        return await self._call(lambda client: client.fetch_chain(signed))

    async def _wait_beyond(self, url: str, *waiting: OrderStatus) -> Order:
        pause_s = FIRST_PAUSE_S
        try:
            async with asyncio.timeout(PATIENCE_S):
                while (order := await self._call(lambda client: client.fetch_order(url))).status in waiting:
                    await asyncio.sleep(max(pause_s, min(order.pause_s, ASKED_PAUSE_MAX_S)))
                    pause_s = min(2 * pause_s, PAUSE_MAX_S)
        except TimeoutError as error:
            words = f"the order is still {waiting[-1].value} at the authority after {PATIENCE_S:g} s"
            raise AcmeFailed(words, refused=OrderStatus.PENDING in waiting) from error
        return order

    async def _call(self, step: Callable[[AcmeClient], T]) -> T:
        """Run it in a thread of its own: in the loop's pool a silent authority would hold up disks, and the exit."""
        done: Future[T] = Future()
        threading.Thread(target=self._work, args=(step, done), name="acme", daemon=True).start()
        try:
            async with asyncio.timeout(STEP_TIMEOUT_S):
                return await asyncio.wrap_future(done)
        except TimeoutError as error:
            raise AcmeFailed(f"{self._account.directory} did not answer within {STEP_TIMEOUT_S:g} s") from error

    def _work(self, step: Callable[[AcmeClient], T], done: Future[T]) -> None:
        if not done.set_running_or_notify_cancel():
            return
        try:
            from cloudless.adapters.acme.client import AcmeClient

            self._client = self._client or AcmeClient(self._account)
            with self._client.translating():
                result = step(self._client)
        except Exception as error:  # whatever it is, it is the caller's
            done.set_exception(error)
        else:
            done.set_result(result)
