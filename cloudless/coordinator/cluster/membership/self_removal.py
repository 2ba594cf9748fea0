"""Remove this coordinator from the cluster permanently, after transferring its leadership.

The order of the steps makes this safe. First, while the member is still a voter, the coordinator leadership and the
etcd leadership move to other nodes. Then another coordinator removes the member, so that the result does not depend on
an etcd process that is shutting down. When etcd reports that the member was removed, the process archives its data and
exits (`runtime`). Nothing is lost before the removal, and a repeated request starts from the beginning.

etcd drops proposals while it transfers its leadership, and leaving causes such transfers. A failed handover therefore
raises Unavailable, which clients retry, and the removal is retried here until its outcome is known.
"""

from __future__ import annotations

from cloudless.coordinator.cluster.election.leadership import Leadership
from cloudless.coordinator.cluster.membership.members import RECOVERY_S, SETTLING_S, Members
from cloudless.coordinator.cluster.peers.one_shot_rpc import call_once
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.retry import retry_change
from cloudless.errors import CloudlessError, CommitUncertain, Conflict, NotFound, Unavailable
from cloudless.ports import Clock
from cloudless.rpc.v1 import cluster_pb2 as pb

REMOVED_HINT = (
    "to join again as a new member, set CLOUDLESS_RAFT_JOIN_ADDR and start the coordinator with "
    "CLOUDLESS_REJOIN=true (which archives its old data) or with an empty CLOUDLESS_DATA_DIR. If you use `cloudless "
    "node add`, pass `--set REJOIN=true`. To remove the coordinator's service, run `cloudless coordinator uninstall`"
)
HAND_OVER_S = 3.0
POLL_PERIOD_S = 0.02
REMOVE_TIMEOUT_S = RECOVERY_S + SETTLING_S + 5.0


class Departure:
    """Removes this coordinator from the cluster.

    `in_progress` is true once the removal has been requested, which marks the member's removal as intentional.
    """

    def __init__(self, own_id: str, replica: Replica, leadership: Leadership, members: Members, clock: Clock) -> None:
        self._own_id = own_id
        self._replica = replica
        self._leadership = leadership
        self._members = members
        self._clock = clock
        self.in_progress = False

    async def leave(self, *, force: bool = False) -> None:
        """Remove this coordinator from the cluster, and wait until its etcd member has been removed.

        Raises Conflict if leaving would endanger the quorum, Unavailable if the member was not removed and the request
        can be repeated, and CommitUncertain if the removal may still take effect.
        """
        await self._members.refresh()
        own = self._members.find(self._own_id)
        await self._members.check_removal(own, force=force)
        others = self._others()
        if not others:
            raise Conflict(
                "this coordinator cannot leave, because no other healthy voter is available to remove it",
                hint="if this is the last coordinator, stop it instead",
            )
        try:
            await self._hand_over(sorted(others))
        except CommitUncertain as error:  # only the handover is uncertain: the removal has not been requested yet
            raise Unavailable(
                f"coordinator {self._own_id} could not transfer its leadership: {error.message}",
                hint="try again in a moment",
            ) from error
        await self._remove_self(pb.RemoveMemberRequest(coordinator_id=f"{own.id:x}", force=force), others)

    def _others(self) -> dict[str, str]:
        """Return the API addresses of the other healthy voters, keyed by coordinator ID."""
        healthy = {view.name for view in self._members.views() if view.healthy and not view.learner}
        records = self._replica.machine.coordinators
        return {id: records[id].api_address for id in sorted(healthy & records.keys()) if id != self._own_id}

    async def _hand_over(self, others: list[str]) -> None:
        """Transfer the coordinator leadership and the etcd leadership to other nodes.

        A transfer leaves the cluster without a leader for a few tenths of a second, which is shorter than waiting for
        the lease to expire.
        """
        deadline_s = self._clock.monotonic_s() + HAND_OVER_S
        while (leader := self._leadership.leader()) is not None and leader.record.coordinator_id == self._own_id:
            candidates = [c.record.coordinator_id for c in self._replica.machine.candidates()]
            targets = [id for id in candidates if id in others]
            if targets:
                # A new leader whose member leads etcd would start a leadership transfer during the removal.
                target = min(targets, key=lambda id: id == self._members.raft_leader_name())
                await self._leadership.transfer(target, timeout_s=HAND_OVER_S)
            if self._clock.monotonic_s() > deadline_s:
                raise Unavailable("no other coordinator took over the leadership", hint="try again in a moment")
            await self._clock.sleep(POLL_PERIOD_S)
        await self._members.transfer_raft_leadership()

    async def _remove_self(self, request: pb.RemoveMemberRequest, others: dict[str, str]) -> None:
        was_in_progress, self.in_progress = self.in_progress, True
        try:
            await retry_change(
                self._clock, lambda _: self._request_removal(request, others), timeout_s=REMOVE_TIMEOUT_S
            )
        except CloudlessError as error:
            # If the removal takes effect later, the process must still end as a coordinator that has left.
            self.in_progress = was_in_progress or isinstance(error, CommitUncertain)
            raise

    async def _request_removal(self, request: pb.RemoveMemberRequest, others: dict[str, str]) -> None:
        """Ask the other coordinators, one at a time, to remove this coordinator. Stop at the first success.

        If all requests fail, raise a CommitUncertain error if there was one, and otherwise the last error.
        """
        errors = []
        for address in others.values():
            try:
                await call_once(
                    self._members.own.dialler,
                    address,
                    lambda stub: stub.RemoveMember(request, timeout=REMOVE_TIMEOUT_S),
                )
                return
            except NotFound:  # an earlier attempt has removed the member
                return
            except CloudlessError as error:
                errors.append(error)
        raise next((error for error in errors if isinstance(error, CommitUncertain)), errors[-1])
