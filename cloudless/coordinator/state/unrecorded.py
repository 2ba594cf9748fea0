"""Requests that were done while the store was full: it took their deletions, but no record of them.

They are remembered here, so that a repeated request has one effect all the same, and written down with the events that
tell of them as soon as the store takes puts again. The other coordinators are told of them (`peers.links`): a client
without an answer asks the next one. Forgotten is only what no coordinator outlived.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from loguru import logger

from cloudless.coordinator.state.commit import Committed, Committer, repeat_answer, with_request
from cloudless.coordinator.state.record_leases import REQUEST_KEPT_S, RecordLeases
from cloudless.core.model import RequestRecord
from cloudless.core.plan import Change, PutRecord
from cloudless.errors import CloudlessError, LeaseLost, UserError
from cloudless.ports import Clock

WRITE_PERIOD_S = 1.0
WRITE_TIMEOUT_S = 5.0
REMEMBERED_MAX = 2_000
TRY_TOLD_S = 15.0
"""So long the others are told of a request that was only tried: its client is asking them now."""


@dataclass(slots=True)
class DoneRequest:
    """`revision` is when it was done; 0: it was tried, and the store gave no answer.

    `to_write`: this coordinator has to write it down, with `events`. `until_s`: when it is forgotten if it has not.
    `told_until_s`: until when the others are told of it though there is nothing to write.
    """

    request: RequestRecord
    revision: int
    until_s: float
    to_write: bool = False
    events: tuple[PutRecord, ...] = ()
    told_until_s: float = 0.0


class UnrecordedRequests:
    """What one coordinator knows of requests that the store has no record of."""

    def __init__(self, committer: Committer, leases: RecordLeases, clock: Clock) -> None:
        self._committer = committer
        self._leases = leases
        self._clock = clock
        self._held: dict[str, DoneRequest] = {}

    def note(self, request: RequestRecord, revision: int, events: tuple[PutRecord, ...] = ()) -> None:
        """Remember a request that this coordinator has done, or with `revision` 0 is about to do."""
        self._hold(request, revision, events, to_write=revision > 0)
        if not revision:
            self._held[request.id].told_until_s = self._clock.monotonic_s() + TRY_TOLD_S

    def hear(self, request: RequestRecord, revision: int) -> None:
        """Remember a request that another coordinator has done, or with `revision` 0 has tried."""
        held = self._held.get(request.id)
        if held is None or (revision and not held.revision):
            self._hold(request, revision, (), to_write=False)

    def _hold(self, request: RequestRecord, revision: int, events: tuple[PutRecord, ...], *, to_write: bool) -> None:
        while len(self._held) >= REMEMBERED_MAX:
            del self._held[next(iter(self._held))]  # the oldest
        until_s = self._clock.monotonic_s() + REQUEST_KEPT_S
        self._held[request.id] = DoneRequest(request, revision, until_s, to_write, events)

    def find(self, request_id: str, fingerprint: str, *, tried: bool = False) -> Committed | None:
        """Return the outcome of a request done before; `tried`: or of one that may have been done.

        Raises Conflict if its id was used for something else.
        """
        held = self._held.get(request_id)
        if held is None or not (held.revision or tried):
            return None
        return repeat_answer(held.request, fingerprint, held.revision)

    def unwritten(self) -> Iterator[DoneRequest]:
        """Yield the requests that this coordinator has done, and has to write down."""
        return (held for held in self._held.values() if held.to_write)

    def to_tell(self) -> Iterator[DoneRequest]:
        """Yield the requests that the others should know of: those unwritten, and those tried here lately."""
        now_s = self._clock.monotonic_s()
        return (held for held in self._held.values() if held.to_write or held.told_until_s > now_s)

    async def run(self) -> None:
        """Write down what is remembered as soon as the store takes it, and forget what nobody sends again."""
        while True:
            await self._clock.sleep(WRITE_PERIOD_S)
            now_s = self._clock.monotonic_s()
            self._held = {id: held for id, held in self._held.items() if held.to_write or held.until_s > now_s}
            for held in tuple(self.unwritten()):
                try:
                    await self._write(held)
                except LeaseLost:
                    self._leases.forget()
                    break
                except UserError as error:  # its id stands for another request since: this holds up none of the others
                    held.to_write = False
                    logger.warning("request {request_id} is never written down: {}", error, request_id=held.request.id)
                except CloudlessError as error:
                    logger.debug("request {request_id} is not written down yet: {}", error, request_id=held.request.id)
                    break

    async def _write(self, held: DoneRequest) -> None:
        lease_id, events_lease_id = await self._leases.requests.current(), await self._leases.events.current()
        events = tuple(event._replace(lease_id=events_lease_id) for event in held.events)
        change = with_request(Change(puts=events, reason="done while the store was full"), held.request, lease_id)
        await self._committer.commit(change, request=held.request, timeout_s=WRITE_TIMEOUT_S)
        held.to_write = False
