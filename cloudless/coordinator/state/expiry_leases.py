"""Manage the etcd leases that make request records and events expire automatically.

Many records share one lease. Instead of renewing a lease, the coordinator acquires a new lease in the background, so
that writes do not have to wait for a grant.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import dataclass

from cloudless.core.cluster.etcd_maintenance.free_space import DOCTOR_HINT
from cloudless.core.model import EventRecord, Record
from cloudless.core.model.event import NOTIFIED_EVENTS
from cloudless.errors import CloudlessError, CommitUncertain, LeaseLost, NoSpace, Unavailable
from cloudless.ports import Clock, Store

REQUEST_RETENTION_S = 600
EVENT_RETENTION_S = 3600
LEASE_CHECK_PERIOD_S = 2.0
# Use short attempts, as for transactions, because a request in flight when the etcd leader fails is lost.
GRANT_TIMEOUT_S = 0.4
GRANT_PAUSE_S = 0.05
GRANT_TRIES = 5


def select_event_lease(event: Record, lease_id: int) -> int:
    """Return `lease_id`, or 0 for an event that must not expire before it has been queued for notification."""
    return 0 if isinstance(event, EventRecord) and event.kind in NOTIFIED_EVENTS else lease_id


class RollingLease:
    """A lease that is shared by many short-lived records and is periodically replaced by a new lease.

    A record is retained for at least `kept_s` and at most twice as long.
    """

    def __init__(self, store: Store, clock: Clock, *, kept_s: int = 600) -> None:
        self._store = store
        self._clock = clock
        self._kept_s = kept_s
        self._lease_id = 0
        self._granted_s = 0.0
        self._granting = asyncio.Lock()

    def with_retention(self, kept_s: int) -> RollingLease:
        """Return a separate lease for records that are retained for a different time."""
        return RollingLease(self._store, self._clock, kept_s=kept_s)

    @property
    def lease_id(self) -> int:
        """The ID of the most recently granted lease, or 0 if there is no lease."""
        return self._lease_id

    async def current(self) -> int:
        """Return the ID of an etcd lease to attach to new records. The lease is valid for at least `kept_s` more
        seconds.

        While etcd cannot grant leases, only half of that time is guaranteed.
        """
        if self.is_fresh():
            return self._lease_id
        async with self._granting:
            if self.is_fresh():  # another caller may have acquired a new lease in the meantime
                return self._lease_id
            age_s = self._clock.monotonic_s() - self._granted_s
            granted_s = self._clock.monotonic_s()
            try:
                self._lease_id, self._granted_s = await self._grant(), granted_s
            except NoSpace:
                # The store is too full to grant a lease. Renew the old lease, because deletions that free space need
                # it.
                await self._renew(granted_s)
            except Unavailable:
                if not self._lease_id or age_s > 1.5 * self._kept_s:
                    raise
            return self._lease_id

    async def _renew(self, now_s: float) -> None:
        """Extend the current etcd lease by sending a keep-alive request. Raises NoSpace if the lease has expired or
        cannot be renewed.
        """
        try:
            if self._lease_id and await self._store.keep_alive(self._lease_id, timeout_s=GRANT_TIMEOUT_S):
                self._granted_s = now_s
                return
        except (LeaseLost, Unavailable) as error:
            raise NoSpace("the cluster store is full and cannot grant a lease", hint=DOCTOR_HINT) from error
        raise NoSpace("the cluster store is full and cannot grant a lease", hint=DOCTOR_HINT)

    def is_fresh(self) -> bool:
        """Return whether the current etcd lease is recent enough to be attached to new records."""
        return bool(self._lease_id) and self._clock.monotonic_s() - self._granted_s <= self._kept_s

    async def _grant(self) -> int:
        """Request a new lease from etcd, with up to `GRANT_TRIES` attempts.

        A lease whose grant response was lost simply expires.
        """
        for _ in range(GRANT_TRIES):
            try:
                return (await self._store.grant(2 * self._kept_s, timeout_s=GRANT_TIMEOUT_S)).id
            except (CommitUncertain, Unavailable):
                await self._clock.sleep(GRANT_PAUSE_S)
        raise Unavailable("the cluster store did not grant a lease in time", hint="try again in a moment")

    def invalidate(self) -> None:
        """Forget the current etcd lease, so that the next write requests a new lease. Call this method when etcd
        reports that the lease does not exist (LeaseLost).
        """
        self._lease_id = 0


@dataclass(frozen=True, slots=True)
class RecordLeases:
    """The leases that expire request records (after ten minutes) and events (after one hour)."""

    requests: RollingLease
    events: RollingLease

    @classmethod
    def of(cls, store: Store, clock: Clock) -> RecordLeases:
        """Create the two etcd leases that make request records and events expire. Both are replaced periodically. Each
        lease is requested from etcd on first use.
        """
        return cls(
            RollingLease(store, clock, kept_s=REQUEST_RETENTION_S), RollingLease(store, clock, kept_s=EVENT_RETENTION_S)
        )

    async def run(self, clock: Clock) -> None:
        """Refresh the etcd leases for request records and events in the background. Writes then do not have to wait for
        a new lease.
        """
        while True:
            with contextlib.suppress(CloudlessError):
                await self.requests.current()
                await self.events.current()
            await clock.sleep(LEASE_CHECK_PERIOD_S)

    def invalidate(self) -> None:
        """Discard the cached etcd leases for request records and events after etcd reports a missing lease (LeaseLost).
        Both are discarded because etcd does not report which lease is missing.
        """
        self.requests.invalidate()
        self.events.invalidate()
