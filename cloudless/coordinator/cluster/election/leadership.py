"""Run leader election for one coordinator.

This module renews the coordinator's lease, observes the election queue and executes the steps that
`core.cluster.election` chooses.

While the coordinator is the leader, exactly one *leader scope* runs (`lead(term, committer)`). The scope is a TaskGroup
that contains all controllers. It is canceled and awaited before the election key is released. An error that escapes
from a controller ends both the scope and the term. Every write in the scope goes through a committer that is fenced by
the term.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from loguru import logger

from cloudless.coordinator.cluster.election.failover_trace import FailoverTrace
from cloudless.coordinator.cluster.election.host_shutdowns import list_shutting_down
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer, Fence
from cloudless.coordinator.state.metric_counters import CommitCounters
from cloudless.coordinator.state.retry import retry_change
from cloudless.core import keys
from cloudless.core.cluster.election import (
    LEASE_SAFETY_FRACTION,
    Decision,
    ElectionRole,
    ElectionStep,
    ElectionView,
    HeldLease,
    decide,
    role_of,
)
from cloudless.core.model import LeaderRecord, NodeInfo
from cloudless.core.model.node_condition import find_shutdown
from cloudless.core.state import Applied, Candidate
from cloudless.errors import CloudlessError, CommitUncertain, Fenced, LeaseLost, Unavailable
from cloudless.observability.log_fields import bind
from cloudless.ports import Clock, Compare, Delete, Get, Put, Relation, Store, Target, Txn
from cloudless.rpc.codec import encode_record

Lead = Callable[[int, Committer], Awaitable[None]]

RESIGN_TIMEOUT_S = 1.5
"""Seconds that a coordinator waits for another coordinator to take over before it stops or pauses."""
TRANSFER_ATTEMPT_S = 0.5
"""Seconds that a leadership transfer waits for etcd before it resends its transaction."""


@dataclass(frozen=True, slots=True)
class LeadershipSettings:
    """Timing settings for leader election.

    - `lease_ttl_s`: how long a dead leader's key remains if no majority deposes the leader. It must be at least 1.5
      times the election timeout of etcd.
    - `sole_lease_ttl_s`: the TTL while no other coordinator is registered or has an etcd member.
    - `renew_period_s`: the interval between lease renewals.
    - `step_timeout_s`: the timeout of one request to the store.
    - `scope_end_timeout_s`: how long the controllers of a term may take to stop.
    - `renewal_staleness_max_s`: a coordinator that is disconnected from the store for longer lets its lease expire.
    """

    lease_ttl_s: int = 4
    sole_lease_ttl_s: int = 60
    renew_period_s: float = 0.5
    step_timeout_s: float = 1.5
    retry_delay_s: float = 0.1
    barrier_timeout_s: float = 5.0
    scope_end_timeout_s: float = 5.0
    renewal_staleness_max_s: float = 3.0


class Leadership:
    """Runs the leader election for the coordinator `own_id`.

    `on_lease` is called with each new lease so that the coordinator can register itself under that lease. The call is
    retried until it succeeds, and only then does the coordinator campaign. `counters` accumulates the commit statistics
    of all terms.
    """

    def __init__(
        self,
        own_id: str,
        store: Store,
        replica: Replica,
        clock: Clock,
        lead: Lead,
        *,
        on_lease: Callable[[int], Awaitable[None]],
        is_only_member: Callable[[], bool],
        settings: LeadershipSettings | None = None,
        counters: CommitCounters | None = None,
        failover: FailoverTrace | None = None,
    ) -> None:
        self._own_id = own_id
        self._store = store
        self._replica = replica
        self._clock = clock
        self._lead = lead
        self._on_lease = on_lease
        self._is_only_member = is_only_member
        self._failover = failover or FailoverTrace()
        self._settings = settings or LeadershipSettings()
        self._lease: HeldLease | None = None
        self._key = ""
        self._registered_lease_id = 0
        self._campaigned_revision = 0
        self._leading_term = 0
        self._scope: asyncio.Task[None] | None = None
        self._stopping = False
        self._wake = asyncio.Event()
        self.stopped = asyncio.Event()
        self.counters = counters or CommitCounters()
        self.terms_won_total = 0
        self.leader_changes_total = 0
        self._term_seen = 0

    # --- public interface ---

    @property
    def leading_term(self) -> int:
        """The number of this coordinator's current leadership term. The value is 0 if the coordinator is not the leader
        or its lease may have expired.
        """
        sure = self._lease is not None and self._lease.is_safely_valid(self._clock.monotonic_s())
        return self._leading_term if sure else 0

    @property
    def role(self) -> ElectionRole:
        return role_of(self._observe())

    @property
    def lease_id(self) -> int:
        """The ID of this coordinator's session lease, or 0 if it currently has no lease."""
        return self._lease.id if self._lease else 0

    def leader(self) -> Candidate | None:
        """Return the current leader according to this coordinator's state replica, or None."""
        queue = self._replica.machine.candidates()
        return queue[0] if queue else None

    def stop(self) -> None:
        """Resign the leadership and leave the election queue. `stopped` is set when both have finished."""
        self._stopping = True
        self._wake.set()

    def wake(self) -> None:
        self._wake.set()

    async def transfer(
        self, to_coordinator_id: str, *, timeout_s: float, is_available: Callable[[str], bool] = lambda _: True
    ) -> None:
        """Transfer the leadership to `to_coordinator_id`, or to the next candidate if the ID is empty.

        Any coordinator may call this method. It deletes the election keys ahead of the target in one transaction. The
        owners of those keys rejoin the queue, and the fence ends the old term immediately. The transaction is
        idempotent and is retried for up to `timeout_s`.

        `is_available` excludes coordinators that have stopped or left, whose keys remain until their leases expire.

        Raises Unavailable if the target is not an available candidate, and CommitUncertain if the outcome is unknown.
        """
        queue = self._replica.machine.candidates()
        ids = [candidate.record.coordinator_id for candidate in queue]
        eligible = (n for n in range(1, len(ids)) if to_coordinator_id in ("", ids[n]) and is_available(ids[n]))
        target = next(eligible, None)
        if target is None:
            subject = f"{to_coordinator_id} is not" if to_coordinator_id else "no other coordinator is"
            raise Unavailable(
                f"{subject} a candidate for leader", hint="run `cloudless cluster members` to check the coordinators"
            )
        leaving = queue[:target]
        compares = tuple(Compare(c.key, Target.CREATE, Relation.EQUAL, c.term) for c in queue[: target + 1])
        txn = Txn(compares=compares, then=tuple(Delete(candidate.key) for candidate in leaving))
        attempt = partial(self._attempt_transfer, txn, queue[target].term)
        if not await retry_change(self._clock, attempt, timeout_s=timeout_s):
            raise Unavailable(
                "the list of election candidates changed during the leadership transfer",
                hint="check the current leader and try again",
            )

    async def _attempt_transfer(self, txn: Txn, term: int, remaining_s: float) -> bool:
        """Attempt the leadership transfer once, and return whether the target coordinator is now the leader.

        The result is also True if an earlier attempt has succeeded.
        """
        if self._is_current_term(term):
            return True
        timeout_s = min(remaining_s, TRANSFER_ATTEMPT_S)
        try:
            result = await self._store.txn(txn, timeout_s=timeout_s)
        except CommitUncertain:
            if self._is_current_term(term):  # a slow store has committed an earlier attempt in the meantime
                return True
            raise
        if not result.succeeded:
            await self._replica.wait_for(result.revision, timeout_s=timeout_s)
        return result.succeeded or self._is_current_term(term)

    def _is_current_term(self, term: int) -> bool:
        leader = self.leader()
        return leader is not None and leader.term == term

    async def hand_over(self, is_reachable: Callable[[str], bool]) -> None:
        """Transfer the leadership if this coordinator is the leader and another coordinator is reachable.

        Raises CloudlessError if the transfer fails.
        """
        others = [id for id in self._replica.machine.coordinators if id != self._own_id]
        if self.leading_term and any(is_reachable(id) for id in others):
            await self.transfer("", timeout_s=RESIGN_TIMEOUT_S, is_available=is_reachable)

    async def step_down(self) -> None:
        """Resign as the leader and withdraw from the election. Waits for at most `RESIGN_TIMEOUT_S`."""
        self.stop()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RESIGN_TIMEOUT_S):
                await self.stopped.wait()

    # --- election loop ---

    async def run(self) -> None:
        """Run this coordinator's leader election loop. The loop exits after `stop` has been called and the coordinator
        has resigned.
        """
        stop_listening = self._replica.listen(self._on_applied)
        try:
            await self._wait_until_loaded()
            async with asyncio.TaskGroup() as group:
                renewal = group.create_task(self._renew(), name="lease-renewal")
                await self._decide_until_resigned()
                renewal.cancel()
        finally:
            stop_listening()
            await self._end_scope()
            self.stopped.set()

    async def _wait_until_loaded(self) -> None:
        while not (self._replica.loaded.is_set() or self._stopping):
            await self._wake.wait()
            self._wake.clear()

    def _on_applied(self, applied: Applied) -> None:
        queue_changed = any(transition.key.startswith(keys.ELECTION) for transition in applied.transitions)
        if (leader := self.leader() if queue_changed else None) is not None and leader.term != self._term_seen:
            self._term_seen = leader.term
            self.leader_changes_total += 1
        if queue_changed:
            self._failover.observe_queue(self._replica.machine.candidates())
        if queue_changed or self._lease is None:  # without a lease, wake up in case the state has just been loaded
            self._wake.set()
        if any(_announces_shutdown(transition.after) for transition in applied.transitions):
            self._wake.set()

    async def _decide_until_resigned(self) -> None:
        while True:
            self._wake.clear()
            decision = decide(self._observe())
            if decision.step is ElectionStep.WAIT:
                await self._wait(decision.until_s)
                continue
            try:
                if await self._perform(decision):
                    return
            except CloudlessError as error:
                logger.debug("election step {} failed: {}", decision.step.value, error)
                if self._stopping and decision.step is ElectionStep.RESIGN:
                    return
                await self._clock.sleep(self._settings.retry_delay_s)

    async def _wait(self, until_s: float) -> None:
        remaining_s = until_s - self._clock.monotonic_s()
        try:
            async with asyncio.timeout(max(0.0, remaining_s) if remaining_s != float("inf") else None):
                await self._wake.wait()
        except TimeoutError:
            return

    def _observe(self) -> ElectionView:
        machine = self._replica.machine
        return ElectionView(
            now_s=self._clock.monotonic_s(),
            lease=self._lease,
            own_key=self._key if self._lease else "",
            queue=machine.candidates(),
            revision=machine.revision,
            campaigned_revision=self._campaigned_revision,
            leading_term=self._leading_term,
            stopping=self._stopping,
            has_successor=self._has_successor(),
            is_lease_too_long=self._is_lease_too_long(),
        )

    def _is_alone(self) -> bool:
        return self._is_only_member() and self._replica.machine.coordinators.keys() <= {self._own_id}

    def _is_lease_too_long(self) -> bool:
        is_long = self._lease is not None and self._lease.ttl_s >= self._settings.sole_lease_ttl_s
        return is_long and not self._is_alone()

    def _has_successor(self) -> bool:
        machine = self._replica.machine
        shutting_down = list_shutting_down(machine)
        candidates = {candidate.record.coordinator_id for candidate in machine.candidates()}
        return self._own_id in shutting_down and bool(candidates - shutting_down)

    async def _perform(self, decision: Decision) -> bool:
        """Execute one election step, and return True if the election loop should exit."""
        match decision.step:
            case ElectionStep.GRANT_LEASE:
                await self._grant(self._settings.sole_lease_ttl_s if self._is_alone() else self._settings.lease_ttl_s)
                self._key = keys.election(self.lease_id)
            case ElectionStep.SHORTEN_LEASE:
                await self._shorten_lease()
            case ElectionStep.DROP_LEASE:
                logger.warning("abandoning the session lease: {}", decision.reason)
                self._forget_lease(self.lease_id)
            case ElectionStep.CAMPAIGN:
                await self._campaign()
            case ElectionStep.START_LEADING:
                await self._take_leadership(decision.term)
            case ElectionStep.STOP_LEADING:
                logger.info(
                    "this coordinator is no longer the leader for term {term}: {}",
                    decision.reason,
                    term=self._leading_term,
                )
                await self._end_scope()
            case ElectionStep.WITHDRAW:
                await self._withdraw()
            case ElectionStep.RESIGN:
                await self._resign()
                return True
            case ElectionStep.WAIT:
                pass
        return False

    async def _grant(self, ttl_s: int) -> None:
        sent_s = self._clock.monotonic_s()
        lease = await self._store.grant(ttl_s, timeout_s=self._settings.step_timeout_s)
        self._lease = HeldLease(lease.id, float(lease.ttl_s), sent_s)
        self._campaigned_revision = 0

    async def _shorten_lease(self) -> None:
        """Attach this coordinator's keys to a new, short lease. The term continues, because the election key keeps its
        create revision. After a failure, the key may be attached to either lease, so both are abandoned.
        """
        try:
            async with asyncio.timeout(self._settings.lease_ttl_s * LEASE_SAFETY_FRACTION):
                await self._grant(self._settings.lease_ttl_s)
                await self._campaign()
        except (CloudlessError, TimeoutError) as error:
            logger.warning("abandoning the session lease, which could not be shortened: {!r}", error)
            self._forget_lease(self.lease_id)

    def _forget_lease(self, lease_id: int) -> None:
        if self.lease_id == lease_id:
            self._lease = None
            self._campaigned_revision = 0
            self._wake.set()

    def _list_stale_keys(self, own_key: str) -> list[str]:
        """Return the election keys that belong to this coordinator's earlier leases.

        These keys must be deleted. No peer suspects them, because the coordinator is alive, but no leader runs under
        them either.
        """
        queue = self._replica.machine.candidates()
        return [c.key for c in queue if c.record.coordinator_id == self._own_id and c.key != own_key]

    async def _campaign(self) -> None:
        """Add this coordinator's key to the election queue unless it already exists.

        An existing key keeps its position, and is attached to the current lease. A lost response is therefore harmless.
        """
        lease = self._lease
        assert lease is not None
        record = LeaderRecord(coordinator_id=self._own_id, campaigned_at_ms=self._clock.wall_ms())
        put = Put(self._key, encode_record(record), lease.id)
        txn = Txn(then=(put, *(Delete(stale_key) for stale_key in self._list_stale_keys(self._key))))
        try:
            if self._registered_lease_id != lease.id:
                await self._on_lease(lease.id)
                self._registered_lease_id = lease.id
            result = await self._store.txn(txn, timeout_s=self._settings.step_timeout_s)
        except LeaseLost:
            self._forget_lease(lease.id)
            return
        if self._lease is not None and self._lease.id == lease.id:  # the lease may have been lost in the meantime
            self._campaigned_revision = result.revision

    async def _take_leadership(self, term: int) -> None:
        """Start acting as the leader for `term`. This confirms the election with a fenced read, waits for the state
        replica to catch up, and starts the controllers.
        """
        assert self._lease is not None
        self._failover.record_phase("elected")
        key = self._key
        # A previous scope that exited by itself may still be releasing its key. If the scope never exits, release the
        # key so that another coordinator can lead.
        if self._scope is not None and not await self._wait_for_scope(self._scope):
            await self._release_key(Fence(key, term))
            return
        compare = Compare(key, Target.CREATE, Relation.EQUAL, term)
        # A read-only transaction is ordered by Raft only if it is a linearizable read, which is the case here.
        result = await self._store.txn(
            Txn(compares=(compare,), then=(Get(key),)), timeout_s=self._settings.step_timeout_s
        )
        await self._replica.wait_for(result.revision, timeout_s=self._settings.barrier_timeout_s)
        if not result.succeeded or self._stopping:
            return
        self._leading_term = term
        self.terms_won_total += 1
        self._failover.record_phase("barrier")
        logger.info("became the leader for term {term} at revision {revision}", term=term, revision=result.revision)
        self._scope = asyncio.create_task(self._run_scope(term, Fence(key, term)), name=f"leader-scope-{term}")
        self._scope.add_done_callback(lambda _: self._wake.set())

    async def _run_scope(self, term: int, fence: Fence) -> None:
        bind(term=term)  # add the term to all log lines of the controllers
        committer = Committer(self._store, self._clock, fence=fence, counters=self.counters)
        try:
            async with asyncio.TaskGroup() as group:
                committing = group.create_task(committer.run(), name="leader-commit")
                await self._lead(term, committer)
                committing.cancel()
        except BaseExceptionGroup as failure:
            fenced, bugs = failure.split(Fenced)
            if fenced is not None:
                logger.warning(
                    "leadership term {term} has ended, because another coordinator took over or the lease expired",
                    term=term,
                )
            if bugs is not None:  # a bug in a controller must end the term, not the coordinator process
                logger.opt(exception=bugs).error(
                    "leadership term {term} ended because one of the leader's controllers raised an unexpected error",
                    term=term,
                )
                await self._clock.sleep(self._settings.retry_delay_s)
        finally:
            if self._leading_term == term:
                await self._release_key(fence)

    async def _release_key(self, fence: Fence) -> None:
        """Delete this coordinator's election key to give up the leadership. This is called when the controllers have
        exited unexpectedly.

        Another coordinator then takes over, instead of this coordinator immediately hitting the same problem again.
        """
        self._leading_term = 0
        compare = Compare(fence.key, Target.CREATE, Relation.EQUAL, fence.term)
        try:
            await self._store.txn(
                Txn(compares=(compare,), then=(Delete(fence.key),)), timeout_s=self._settings.step_timeout_s
            )
        except CloudlessError as error:
            logger.debug("cannot delete the leader key: {}", error)

    async def _end_scope(self) -> None:
        self._leading_term = 0
        if self._scope is not None:
            self._scope.cancel()
            if await self._wait_for_scope(self._scope):
                self._scope = None

    async def _wait_for_scope(self, scope: asyncio.Task[None]) -> bool:
        """Wait for the leader's controllers to stop, and return False on timeout.

        The timeout is needed because a hanging disk can block the cleanup of a controller.
        """
        await asyncio.wait([scope], timeout=self._settings.scope_end_timeout_s)
        if not scope.done():
            logger.error(
                "the leader's background task {} did not stop in time; the task can no longer write to the cluster "
                "store",
                scope.get_name(),
            )
        return scope.done()

    async def _withdraw(self) -> None:
        """Leave the election queue, but keep the lease, so that this coordinator stays registered."""
        txn = Txn(then=(Delete(self._key),))
        result = await self._store.txn(txn, timeout_s=self._settings.step_timeout_s)
        await self._replica.wait_for(result.revision, timeout_s=self._settings.step_timeout_s)

    async def _resign(self) -> None:
        await self._end_scope()
        if self._lease is not None:
            await self._store.revoke(self._lease.id, timeout_s=self._settings.step_timeout_s)
            self._lease = None

    async def _renew(self) -> None:
        """Renew the session lease periodically.

        Renewal runs in the event loop and not in a thread. A coordinator with a frozen event loop cannot lead, so its
        lease must expire.
        """
        while True:
            await self._clock.sleep(self._settings.renew_period_s)
            if self._is_lease_too_long():
                self._wake.set()
            lease = self._lease
            # An etcd member with a hanging disk accepts no writes, but it still renews leases.
            if lease is None or self._replica.staleness_s > self._settings.renewal_staleness_max_s:
                continue
            sent_s = self._clock.monotonic_s()
            try:
                ttl_s = await self._store.keep_alive(lease.id, timeout_s=self._settings.step_timeout_s)
            except LeaseLost:
                if self.lease_id == lease.id:
                    logger.warning("lost the session lease")
                    self._forget_lease(lease.id)
            except CloudlessError as error:
                logger.debug("lease renewal failed: {}", error)
            else:
                if self.lease_id == lease.id:
                    self._lease = HeldLease(lease.id, float(ttl_s), sent_s)
                    if not lease.is_safely_valid(sent_s):
                        self._wake.set()


def _announces_shutdown(record: object) -> bool:
    return isinstance(record, NodeInfo) and find_shutdown(record.conditions) is not None
