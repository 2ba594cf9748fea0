"""Add, promote and remove etcd members automatically. The leader makes one membership change at a time.

`core.cluster.membership.autopilot_planner` makes all decisions. This module gathers the planner's input, executes the
chosen step and publishes what the autopilot is waiting for.

Each step is a single etcd call or a single fenced write. Steps are idempotent and are always planned from the current
state, so a leader that crashes leaves no partial work for the next leader. Timers use the leader's own clock and
restart with each term.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Protocol

from loguru import logger

from cloudless.adapters.etcd.admin_client import EtcdAdmin, MemberNotFound, MemberNotLearner, PeerUrlTaken
from cloudless.coordinator.cluster.election.host_shutdowns import list_shutting_down
from cloudless.coordinator.cluster.membership.members import REFRESH_PERIOD_S, Members
from cloudless.coordinator.controllers.controller import wait_for_event
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.cluster.membership.autopilot_planner import MembershipDecision, MembershipStep, plan_membership
from cloudless.core.cluster.membership.bootstrap import BootstrapStanding
from cloudless.core.cluster.membership.member_history import MembershipHistory, start_history, update_history
from cloudless.core.cluster.membership.member_status import JoinView, MembershipObservation, MemberView, ReplacementView
from cloudless.core.cluster.membership.membership_queries import (
    JoinRequest,
    autopilot_of,
    autopilot_status_of,
    count_peak_voters,
    joins_of,
    replacements_of,
)
from cloudless.core.keys import Kind
from cloudless.core.model import AutopilotRecord, AutopilotStatus, AutopilotWait
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import Applied
from cloudless.core.state.cluster_view import revision_of
from cloudless.errors import CloudlessError, Fenced, LeaseLost
from cloudless.ports import Clock
from cloudless.rpc.v1 import cluster_pb2 as pb

BUSY_PERIOD_S = 0.3
QUERY_TIMEOUT_S = 0.8
TRANSFER_COOLDOWN_S = 30.0
DROPPED_MAX = 16
"""Number of dropped learners to remember, so that they can detect that they may request to join again."""

_WATCHED_KINDS = frozenset({Kind.JOIN, Kind.REPLACEMENT, Kind.AUTOPILOT})
_STEP_RESULTS = {
    MembershipStep.PROMOTE: "promoted to voter",
    MembershipStep.DROP_LEARNER: "removed as a learner",
    MembershipStep.REMOVE: "removed",
    MembershipStep.ADD_LEARNER: "added as a learner",
    MembershipStep.FORGET_JOIN: "removed from the join queue",
    MembershipStep.FORGET_REPLACEMENT: "is no longer marked for etcd member replacement",
    MembershipStep.MOVE_LEADER: "is now the etcd leader",
}

_STEP_NAMES = {
    MembershipStep.PROMOTE: "promotion",
    MembershipStep.DROP_LEARNER: "removal",
    MembershipStep.REMOVE: "removal",
    MembershipStep.ADD_LEARNER: "admission as a learner",
    MembershipStep.FORGET_JOIN: "removal from the join queue",
    MembershipStep.FORGET_REPLACEMENT: "completion of the replacement",
    MembershipStep.MOVE_LEADER: "etcd leadership transfer",
}


class QueryBootstrapStatus(Protocol):
    """Interface for querying the bootstrap status of coordinators by address, implemented in `peers.one_shot_rpc`."""

    async def __call__(
        self, addresses: Iterable[str], *, timeout_s: float = ...
    ) -> Mapping[str, pb.GetFormationResponse]: ...


class Autopilot:
    """Leader controller that adds, promotes and removes etcd members.

    A coordinator reuses the same instance for all of its terms.
    """

    def __init__(
        self, members: Members, admin: EtcdAdmin, replica: Replica, clock: Clock, *, query_status: QueryBootstrapStatus
    ) -> None:
        self._members = members
        self._admin = admin
        self._replica = replica
        self._clock = clock
        self._query_status = query_status
        self._history: MembershipHistory = start_history(0.0)
        self._last_action = ""
        self._last_failure = ""
        self.observed_members: tuple[MemberView, ...] = ()
        self._dropped: deque[int] = deque(maxlen=DROPPED_MAX)
        self._pending_drop: MembershipDecision | None = None
        self._wake = asyncio.Event()

    async def run(self, term: int, committer: Committer) -> None:
        self._history = start_history(self._clock.monotonic_s())
        stored = autopilot_status_of(self._replica.machine)
        self._last_action = stored.doing
        self._pending_drop = None
        self._dropped.extend(stored.dropped_member_ids)
        stop_listening = self._replica.listen(self._on_applied)
        is_idle = False
        try:
            while True:
                self._wake.clear()
                delay_s = BUSY_PERIOD_S
                try:
                    await self._members.refresh(only_after_changes=is_idle)
                    delay_s = await self._reconcile(term, committer)
                except (Fenced, LeaseLost):
                    raise
                except CloudlessError as error:
                    logger.debug("membership step postponed: {}", error)
                is_idle = delay_s > BUSY_PERIOD_S
                await wait_for_event(self._wake, delay_s)
        finally:
            stop_listening()

    def _on_applied(self, applied: Applied) -> None:
        if not applied.kinds.isdisjoint(_WATCHED_KINDS):
            self._wake.set()

    async def _reconcile(self, term: int, committer: Committer) -> float:
        """Make at most one change to the etcd membership. Return the number of seconds until the next check."""
        await self._resolve_pending_drop(committer)
        config = autopilot_of(self._replica.machine)
        observed = await self._observe()
        self.observed_members = observed.members
        self._history = update_history(self._history, observed, config.catch_up_lag_max, self._clock.monotonic_s())
        decision = plan_membership(observed, config, self._history)
        if decision.step is not MembershipStep.WAIT:
            decision = await self._try_step(decision, committer)
        await self._update_status(term, committer, decision)
        busy = decision.step is not MembershipStep.WAIT or self._has_catching_up_learner(observed, config)
        return BUSY_PERIOD_S if busy else REFRESH_PERIOD_S

    # --- observation ---

    async def _observe(self) -> MembershipObservation:
        machine, status = self._replica.machine, self._members.status
        assert status is not None
        join_requests = joins_of(machine)
        responses = await self._query_status(
            sorted({join.record.api_address for join in join_requests.values()}), timeout_s=QUERY_TIMEOUT_S
        )
        now_s = self._clock.monotonic_s()
        joins = tuple(_to_join(join, responses.get(join.record.api_address)) for join in join_requests.values())
        views = tuple(
            self._with_progress(view, join_requests, responses, status.raft_index) for view in self._members.views()
        )
        cooling_down = {id for id, until_s in self._members.leader_cooldown_until_s.items() if until_s > now_s}
        shutting_down = list_shutting_down(machine)
        return MembershipObservation(
            members=views,
            own_member_id=status.member_id,
            raft_leader_id=status.leader_id,
            raft_index=status.raft_index,
            joins=joins,
            replacements=tuple(
                ReplacementView(r.record.id, r.record.member_id, r.record.new_id, r.record.voters)
                for r in replacements_of(machine).values()
            ),
            resting=frozenset(cooling_down | {view.id for view in views if view.name in shutting_down}),
        )

    @staticmethod
    def _with_progress(
        view: MemberView,
        join_requests: Mapping[str, JoinRequest],
        responses: Mapping[str, pb.GetFormationResponse],
        raft_index: int,
    ) -> MemberView:
        """Add an etcd learner's replication progress to its member status. Other members are returned unchanged.

        A learner has no peer link yet, so its progress comes from a direct query. A learner without a join request is
        assumed to be caught up, which leaves the check to etcd.
        """
        if not view.learner or not view.started:
            return view
        join = join_requests.get(view.name)
        if join is None:
            return replace(view, linked=True, raft_index=raft_index)
        response = responses.get(join.record.api_address)
        if response is None or response.node_id != view.name or response.member_id not in (0, view.id):
            return view
        return replace(view, linked=True, raft_index=response.raft_index)

    def _has_catching_up_learner(self, observed: MembershipObservation, config: AutopilotRecord) -> bool:
        """Return whether any etcd learner is still catching up with the Raft log. The autopilot polls more often while
        this is true.
        """
        now_s = self._history.observed_s
        for learner in observed.learners:
            history = self._history.members[learner.id]
            if history.in_sync_since_s is None or now_s - history.in_sync_since_s < config.catch_up_stable_s + 1.0:
                return True
        return False

    # --- execution ---

    async def _try_step(self, decision: MembershipDecision, committer: Committer) -> MembershipDecision:
        """Apply a planned etcd membership change, and return `decision` updated with any failure.

        If the step fails, the failure is added to the decision as a reason to wait.
        """
        try:
            await self._execute_step(decision, committer)
        except (Fenced, LeaseLost):
            raise
        except CloudlessError as error:
            reason = f"{_STEP_NAMES[decision.step]} postponed: {error.message.partition(': ')[2] or error.message}"
            if reason != self._last_failure:
                logger.info("members: {member}: {} ({})", reason, error.hint, member=decision.node_id)
            self._last_failure = reason
            return replace(decision, waits=(*decision.waits, AutopilotWait(decision.node_id, reason)))
        self._last_failure = ""
        summary = f"{decision.node_id} {_STEP_RESULTS[decision.step]}: {decision.reason}"
        logger.info("members: {}", summary)
        self._last_action = summary
        return decision

    async def _execute_step(self, decision: MembershipDecision, committer: Committer) -> None:
        match decision.step:
            case MembershipStep.PROMOTE:
                await self._promote(decision.member_id)
            case MembershipStep.MOVE_LEADER:
                await self._move_leader(decision.member_id)
            case MembershipStep.DROP_LEARNER:
                self._pending_drop = decision
                await self._remove(decision.member_id)
                await self._finish_drop(decision, committer)
            case MembershipStep.REMOVE:
                await self._remove(decision.member_id)
            case MembershipStep.ADD_LEARNER:
                await self._add(decision.node_id)
            case MembershipStep.FORGET_JOIN:
                await self._delete_record(keys.join(decision.node_id), decision.reason, committer)
            case MembershipStep.FORGET_REPLACEMENT:
                await self._delete_record(keys.replacement(decision.node_id), decision.reason, committer)

    async def _resolve_pending_drop(self, committer: Committer) -> None:
        """Check whether etcd removed a learner even though the removal request timed out. If the learner was removed,
        finish the cleanup.
        """
        decision, self._pending_drop = self._pending_drop, None
        if decision is not None and all(member.id != decision.member_id for member in self._members.list):
            await self._finish_drop(decision, committer)

    async def _finish_drop(self, decision: MembershipDecision, committer: Committer) -> None:
        """Delete the join request of a removed etcd learner, so that the coordinator can try to join again. Its new
        request goes to the end of the join queue, so that it cannot block other coordinators.
        """
        self._pending_drop = None
        self._dropped.append(decision.member_id)
        await self._delete_record(keys.join(decision.node_id), decision.reason, committer)

    async def _promote(self, member_id: int) -> None:
        try:
            await self._admin.promote(member_id)
        except MemberNotLearner:  # an earlier attempt succeeded, but its response was lost
            return

    async def _remove(self, member_id: int) -> None:
        try:
            await self._admin.remove(member_id)
        except MemberNotFound:
            return

    async def _add(self, node_id: str) -> None:
        record = joins_of(self._replica.machine)[node_id].record
        try:
            await self._admin.add_learner([self._members.own.etcd_url(record.raft_address)])
        except PeerUrlTaken:  # an earlier attempt succeeded, but its response was lost
            return

    async def _move_leader(self, member_id: int) -> None:
        # etcd rejects writes during a leadership transfer, so a failed transfer must not be retried immediately.
        self._members.leader_cooldown_until_s[member_id] = self._clock.monotonic_s() + TRANSFER_COOLDOWN_S
        await self._admin.move_leader(member_id)
        del self._members.leader_cooldown_until_s[member_id]

    async def _delete_record(self, key: str, reason: str, committer: Committer) -> None:
        revision = revision_of(self._replica.machine, key)
        if revision:
            change = Change(deletes=(key,), preconditions=(Precondition(key, revision),), reason=reason)
            await commit_changes(committer, self._replica, (change,))

    # --- status ---

    async def _update_status(self, term: int, committer: Committer, decision: MembershipDecision) -> None:
        """Update the autopilot status in etcd if the status has changed. The status contains the last action and the
        reasons for waiting.
        """
        stored = autopilot_status_of(self._replica.machine)
        status = AutopilotStatus(
            term=term,
            doing=self._last_action,
            waits=decision.waits,
            since_ms=stored.since_ms,
            dropped_member_ids=tuple(self._dropped),
            voters_peak=count_peak_voters(self._replica.machine, len(self._members.voters())),
        )
        if replace(status, term=stored.term) == stored:
            return
        status = replace(status, since_ms=self._clock.wall_ms())
        key = keys.AUTOPILOT_STATUS
        change = Change(
            puts=(PutRecord(key, status),),
            preconditions=(Precondition(key, revision_of(self._replica.machine, key)),),
            reason="update the autopilot status",
        )
        await commit_changes(committer, self._replica, (change,))


def _to_join(request: JoinRequest, response: pb.GetFormationResponse | None) -> JoinView:
    record = request.record
    responding = (
        response is not None and response.node_id == record.id and response.phase != BootstrapStanding.MEMBER.value
    )
    return JoinView(
        record.id,
        record.raft_address,
        request.create_revision,
        responding,
        record.api_address,
        member_id=response.member_id if response is not None and responding else 0,
    )
