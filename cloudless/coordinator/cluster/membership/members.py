"""Cache the etcd member list and perform requested membership changes.

`Members` polls the local etcd member for the list and its status. Automatic membership changes by the leader are in
`autopilot`, and the queue of joining coordinators is in `api.cluster.coordinator_join`.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping

from loguru import logger

from cloudless.adapters.etcd.admin_client import (
    MIN_CONNECTED_S,
    EtcdAdmin,
    Member,
    MemberNotFound,
    MemberNotLearner,
    MemberRecentlyConnected,
    MemberStatus,
    NotRaftLeader,
)
from cloudless.coordinator.cluster.election.host_shutdowns import list_shutting_down
from cloudless.coordinator.identity.credentials import CoordinatorCredentials
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core.cluster.membership.member_status import MemberView
from cloudless.core.cluster.membership.quorum import check_removal
from cloudless.core.cluster.membership.stale_member_detection import MemberProgress
from cloudless.errors import BootstrapRefused, CloudlessError, Conflict, NotFound
from cloudless.etcd.version_policy import Version, may_update_learners
from cloudless.ports import Clock

REFRESH_PERIOD_S = 1.0
SETTLING_S = MIN_CONNECTED_S + 2.0
"""How long a removal waits for members that have just connected. Callers must use a longer timeout than this."""
SETTLING_PERIOD_S = 0.25
RECOVERY_S = 3.0
"""After an etcd election, coordinators need up to a few seconds to report that they are healthy again."""


class Members:
    """A cache of the etcd member list, with operations to remove, promote and move members.

    While `run` is active and etcd responds, the list is at most `REFRESH_PERIOD_S` old. `linked`, `health_problems` and
    `find_progress` provide information from the other coordinators: whether a coordinator is connected, its health
    problems, and its member's Raft index. `poll_status` is a cheaper way to read the status periodically.
    """

    def __init__(
        self,
        admin: EtcdAdmin,
        replica: Replica,
        clock: Clock,
        linked: Callable[[str], bool],
        *,
        health_problems: Callable[[], Mapping[str, str]] = dict,
        find_progress: Callable[[str], MemberProgress | None] = lambda _: None,
        own: CoordinatorCredentials | None = None,
        poll_status: Callable[[], Awaitable[MemberStatus]] | None = None,
    ) -> None:
        self._poll_status = poll_status
        self._admin = admin
        self._replica = replica
        self._clock = clock
        self._linked = linked
        self._health_problems = health_problems
        self._find_progress = find_progress
        self.own = own or CoordinatorCredentials()
        self._change_lock = asyncio.Lock()
        self.list: tuple[Member, ...] = ()
        self.status: MemberStatus | None = None
        self._status_received_s = -math.inf
        self._listed_status: MemberStatus | None = None
        self.leader_cooldown_until_s: dict[int, float] = {}
        """Members that must not become the etcd leader until the given time, after a failed transfer or before a pause.
        """

    @property
    def status_age_s(self) -> float:
        """The number of seconds since the local etcd member last reported its status."""
        return self._clock.monotonic_s() - self._status_received_s

    def voters(self) -> frozenset[str]:
        """Return the IDs of the coordinators whose etcd members are voters."""
        return frozenset(member.name for member in self.list if not member.is_learner and member.name)

    def names(self) -> frozenset[str]:
        """Return the IDs of all coordinators that have an etcd member, including learners."""
        return frozenset(member.name for member in self.list if member.name)

    def role_of(self, coordinator_id: str) -> str:
        """Return the role of a coordinator's etcd member: "voter" or "learner". Return "" for a non-member."""
        member = next((member for member in self.list if member.name == coordinator_id), None)
        return "" if member is None else ("learner" if member.is_learner else "voter")

    def views(self) -> tuple[MemberView, ...]:
        problems, registered = self._health_problems(), self._replica.machine.coordinators
        return tuple(
            MemberView(
                id=member.id,
                name=member.name,
                peer_urls=member.peer_urls,
                learner=member.is_learner,
                started=bool(member.client_urls),
                linked=self._linked(member.name),
                registered=member.name in registered,
                health_problem=problems.get(member.name, ""),
                raft_index=self._raft_index(member),
            )
            for member in self.list
        )

    def _raft_index(self, member: Member) -> int:
        if self.status is not None and member.id == self.status.member_id:
            return self.status.raft_applied_index
        reached = self._find_progress(member.name)
        return reached.raft_index if reached is not None and reached.member_id == f"{member.id:x}" else 0

    async def run(self) -> None:
        """Refresh the etcd member list and the local member's status periodically, and give up the etcd leadership if
        the host is shutting down.
        """
        while True:
            try:
                await self.refresh(only_after_changes=True)
                await self._hand_over_before_shutdown()
            except CloudlessError as error:
                logger.debug("cannot refresh the etcd member list or transfer the etcd leadership: {}", error)
            await self._clock.sleep(REFRESH_PERIOD_S)

    async def _hand_over_before_shutdown(self) -> None:
        shutting_down = list_shutting_down(self._replica.machine)
        if self.raft_leader_name() in shutting_down and any(map(self._linked, self.voters() - shutting_down)):
            await self.transfer_raft_leadership()

    async def refresh(self, *, only_after_changes: bool = False) -> None:
        """Fetch the status and the member list from etcd. On Unavailable, the old list is kept."""
        read_status = self._poll_status if only_after_changes and self._poll_status else self._admin.status
        self.status = await read_status()
        self._status_received_s = self._clock.monotonic_s()
        status = self.status
        if only_after_changes and status == self._listed_status:  # Each membership change advances the Raft index.
            return
        previous, self.list = self.list, await self._admin.members()
        self._listed_status = status
        if _count_voters(self.list) == 1 < _count_voters(previous):
            # Another coordinator may have served the removal, or its response may have been lost.
            await self._admin.persist_commit_index()

    @contextlib.asynccontextmanager
    async def pause_changes(self) -> AsyncIterator[None]:
        """Delay this coordinator's membership changes, and persist the earlier ones, so that etcd can be killed."""
        async with self._change_lock:
            await self._admin.persist_commit_index()
            yield

    def find(self, coordinator_id: str) -> Member:
        """Return the etcd member with the given coordinator ID or hexadecimal member ID. Raises NotFound.

        A member that has never started has no name and can be found only by its member ID.
        """
        named = (member for member in self.list if coordinator_id in (member.name, f"{member.id:x}"))
        member = next(named, None)
        if member is None:
            raise NotFound(
                f"coordinator {coordinator_id} is not a member of the cluster", hint="run `cloudless cluster members`"
            )
        return member

    def raft_leader_name(self) -> str:
        """Return the ID of the coordinator whose member is the etcd leader, or "" if it is unknown."""
        leader_id = self.status.leader_id if self.status else 0
        return next((member.name for member in self.list if member.id == leader_id), "")

    async def transfer_raft_leadership(self) -> None:
        """Transfer etcd leadership to a healthy voter if the local member is the etcd leader.

        A member whose host is shutting down is the last choice. The leading coordinator's member is also avoided,
        because its autopilot would start a second transfer.
        """
        await self.refresh()
        status = self.status
        if status is None or status.leader_id != status.member_id:
            return
        voters = [view for view in self.views() if view.linked and view.started and not view.learner]
        others = [view for view in voters if view.id != status.member_id]
        if not others:
            return
        queue = self._replica.machine.candidates()
        leader_name = queue[0].record.coordinator_id if queue else ""
        shutting_down = list_shutting_down(self._replica.machine)
        target = min(others, key=lambda view: (view.name in shutting_down, view.name == leader_name, view.id))
        with contextlib.suppress(NotRaftLeader):  # the leadership has moved since the refresh
            await self._admin.move_leader(target.id)

    # --- requested membership changes ---

    async def remove(self, coordinator_id: str, *, force: bool = False) -> None:
        """Remove the etcd member with the given coordinator ID or hexadecimal member ID.

        Waits up to `SETTLING_S` for members that have just connected. Raises NotFound, or Conflict if the peer links
        show that the remaining members would have no healthy majority. `force` skips that check, but etcd still refuses
        a removal that would lose its quorum (ReconfigurationUnsafe).
        """
        async with self._change_lock:
            await self.refresh()
            member = self.find(coordinator_id)
            await self.check_removal(member, force=force)
            try:
                await self._remove_once_settled(member.id)
            except MemberNotFound:
                return
            logger.warning("removed etcd member {:x} ({member})", member.id, member=member.name or "unnamed")

    async def _remove_once_settled(self, member_id: int) -> None:
        deadline_s = self._clock.monotonic_s() + SETTLING_S
        while True:
            try:
                return await self._admin.remove(member_id)
            except MemberRecentlyConnected:
                if self._clock.monotonic_s() > deadline_s:
                    raise
            await self._clock.sleep(SETTLING_PERIOD_S)

    async def check_removal(self, member: Member, *, force: bool = False) -> None:
        """Raise Conflict if removing `member` would endanger the quorum. The check waits up to `RECOVERY_S` for the
        removal to become safe.
        """
        if force:
            return
        deadline_s = self._clock.monotonic_s() + RECOVERY_S
        while (danger := check_removal(self.views(), member.id)) and self._clock.monotonic_s() < deadline_s:
            await self._clock.sleep(SETTLING_PERIOD_S)
        if not danger:
            return
        if any(not other.is_learner and other.id != member.id for other in self.list):
            hint = (
                "start the other coordinators first. If they are permanently lost and there is no quorum, run "
                "`cloudless cluster recover`. --force skips this check, but etcd still rejects a removal that "
                "breaks the quorum"
            )
        else:
            hint = (
                "add another coordinator and make it a voter first. To shut down the whole cluster, stop this "
                "coordinator, or run `cloudless coordinator uninstall --force` on its host"
            )
        raise Conflict(
            f"removing member {member.name or f'{member.id:x}'} would put the quorum at risk: {danger}", hint=hint
        )

    async def promote(self, coordinator_id: str) -> int:
        """Promote a learner to a voter and return the number of voters.

        This operation is idempotent. Raises NotFound or LearnerNotReady.
        """
        async with self._change_lock:
            await self.refresh()
            member = self.find(coordinator_id)
            if member.is_learner:
                with contextlib.suppress(MemberNotLearner):  # the autopilot or an earlier attempt was faster
                    await self._admin.promote(member.id)
                    logger.warning(
                        "manually promoted learner {:x} ({member}) to voter", member.id, member=coordinator_id
                    )
                await self.refresh()
            return _count_voters(self.list)

    async def move(self, coordinator_id: str, raft_address: str) -> None:
        """Update the Raft address of a coordinator's etcd member.

        This operation is idempotent. Raises NotFound, or BootstrapRefused if the address belongs to another member.
        """
        async with self._change_lock:
            await self.refresh()
            peer_url = self.own.etcd_url(raft_address)
            member = next((member for member in self.list if member.name == coordinator_id), None)
            if member is None:
                raise NotFound(
                    f"coordinator {coordinator_id} is not a member of the cluster",
                    hint="run `cloudless cluster members`",
                )
            if member.peer_urls == (peer_url,):
                return
            owner = next((m for m in self.list if peer_url in m.peer_urls and m.id != member.id), None)
            if owner is not None:
                raise BootstrapRefused(
                    f"the Raft address {raft_address} is already used by member {owner.name or hex(owner.id)}",
                    hint="give each coordinator a unique Raft address",
                )
            if member.is_learner and self.status is not None:
                version = Version.parse(self.status.version)
                if not may_update_learners(version):
                    raise Conflict(
                        f"cannot change the address of learner {coordinator_id}: etcd version {version} would "
                        "incorrectly report the learner as a voter",
                        hint="wait until the coordinator becomes a voter, or remove the coordinator and "
                        "rejoin it with the new address",
                    )
            await self._admin.update_peer_urls(member.id, [peer_url])
            logger.warning(
                "changed the address of etcd member {:x} ({member}) to {}",
                member.id,
                raft_address,
                member=coordinator_id,
            )
            await self.refresh()


def _count_voters(members: tuple[Member, ...]) -> int:
    return sum(not member.is_learner for member in members)
