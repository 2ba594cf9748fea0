"""Reclaim space in etcd by compacting history, defragmenting members one at a time, and clearing the space alarm.

`EtcdMaintenance` inspects all members and executes the next step that `core.cluster.etcd_maintenance` plans. The
leader runs it automatically through `controllers.etcd_maintenance`, and users request it through
`api.cluster.etcd_maintenance`. A lock ensures that only one step runs at a time.

These operations are not fenced. If two coordinators compact, defragment or disarm concurrently, they do redundant work
but cause no harm.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

import grpc.aio
from loguru import logger

from cloudless.adapters.etcd.admin_client import EtcdAdmin, Member
from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.error_status import from_rpc_error
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.cluster.etcd_maintenance import (
    EtcdMaintenanceContext,
    EtcdMaintenanceDecision,
    EtcdMaintenanceStep,
    MemberSpace,
    plan_etcd_maintenance,
)
from cloudless.core.orchestration.etcd_nospace_cleanup import plan_full_store_cleanup
from cloudless.errors import CloudlessError, Unavailable
from cloudless.etcd.version_policy import Version, may_defragment
from cloudless.ports import Clock, Store
from cloudless.rpc.v1 import maintenance_pb2 as pb
from cloudless.rpc.v1.maintenance_pb2_grpc import MaintenanceServiceStub

T = TypeVar("T")

_STEP_DESCRIPTIONS = {
    EtcdMaintenanceStep.REST: "nothing to do",
    EtcdMaintenanceStep.WAIT: "wait",
    EtcdMaintenanceStep.REMOVE: "purge deleted records",
    EtcdMaintenanceStep.COMPACT: "compact the history",
    EtcdMaintenanceStep.MOVE_LEADER: "transfer etcd leadership",
    EtcdMaintenanceStep.DEFRAGMENT: "defragment",
    EtcdMaintenanceStep.DISARM: "disarm the space alarm",
}

INSPECT_TIMEOUT_S = 3.0
DEFRAGMENT_TIMEOUT_S = 120.0
COMPACT_TIMEOUT_S = 10.0
BEHIND_MAX = 5_000
# Keep some history so that interrupted watches can resume, and keep less under space pressure. A full store keeps no
# history, because it accepts only deletions, so the revisions that free space are its most recent ones.
KEEP_REVISIONS = 1_000
KEEP_REVISIONS_REQUESTED = 10
KEEP_REVISIONS_FULL = 0
# Defragmenting a larger database can outlast the lease, so the leader transfers its leadership first.
HAND_OVER_ABOVE_BYTES = 32 << 20
ADDRESS_CACHE_PERIOD_S = 2.0
LEADER_COOLDOWN_S = 30.0
STEPS_MAX = 24
WAITS_MAX = 3
WAIT_PAUSE_S = 2.0


@dataclass(slots=True)
class _History:
    """The times at which this process last compacted the history and last defragmented each member."""

    compacted_s: float = float("-inf")
    compacted_at: int = 0
    """The store revision at the time of the last compaction."""
    defragmented_s: dict[int, float] = field(default_factory=dict)


class EtcdMaintenance:
    """Plans and executes compaction and defragmentation steps for all etcd members.

    `inspect` returns this coordinator's own status report. `hand_over` transfers the leadership to another coordinator
    if this coordinator is the leader.
    """

    def __init__(
        self,
        own_id: str,
        store: Store,
        admin: EtcdAdmin,
        members: Members,
        replica: Replica,
        committer: Committer,
        clock: Clock,
        *,
        inspect: Callable[[], Awaitable[pb.InspectCoordinatorResponse]],
        hand_over: Callable[[], Awaitable[None]],
        dialler: Dialer,
    ) -> None:
        self._hand_over = hand_over
        self._dialler = dialler
        self._own_id = own_id
        self._store = store
        self._admin = admin
        self._members = members
        self._replica = replica
        self._committer = committer
        self._inspect = inspect
        self._clock = clock
        self._step_lock = asyncio.Lock()
        self._reclaim_task: asyncio.Task[tuple[list[str], str]] | None = None
        self._addresses: dict[str, str] = {}
        self._defragmenting: asyncio.Task[pb.DefragmentMemberResponse] | None = None
        self._history = _History()
        self.last_status = ""

    async def run(self) -> None:
        """Refresh the cache of coordinator addresses periodically.

        A full store grants no leases, so a coordinator that has lost its lease has no record until space is freed.
        Freeing space still requires contacting that coordinator.
        """
        while True:
            self._cache_addresses()
            await self._clock.sleep(ADDRESS_CACHE_PERIOD_S)

    def _cache_addresses(self) -> None:
        records = self._replica.machine.coordinators.values()
        self._addresses |= {record.id: record.api_address for record in records if record.api_address}

    # --- requests ---

    async def reclaim_space(self, dry_run: bool) -> tuple[list[str], str]:
        """Free up space in etcd by running all pending maintenance steps. Return the step descriptions and the reason
        for stopping early.

        The reason is "" if all steps completed. Concurrent callers share a single run.
        """
        if dry_run:
            return await self._take_all_steps(dry_run=True)
        if self._reclaim_task is None or self._reclaim_task.done():
            self._reclaim_task = asyncio.create_task(self._take_all_steps(dry_run=False), name="make-room")
            self._reclaim_task.add_done_callback(_log_failure)
        return await asyncio.shield(self._reclaim_task)

    async def _take_all_steps(self, *, dry_run: bool) -> tuple[list[str], str]:
        steps: list[str] = []
        started_s, waits = self._clock.monotonic_s(), 0
        while len(steps) < STEPS_MAX:
            async with self._step_lock:
                try:
                    decision = await self._decide(ordered_s=started_s)
                except Unavailable as error:  # transient: a previous step may have transferred etcd leadership
                    if waits >= WAITS_MAX or dry_run:
                        raise
                    decision = EtcdMaintenanceDecision(EtcdMaintenanceStep.WAIT, reason=error.message)
                if decision.step is EtcdMaintenanceStep.WAIT:
                    waits += 1
                    if waits > WAITS_MAX or dry_run:
                        return steps, decision.reason
                elif decision.step is EtcdMaintenanceStep.REST:
                    return steps, ""
                else:
                    waits = 0
                    steps.append(_describe_step(decision))
                    if dry_run:
                        return steps, ""
                    await self._execute(decision, KEEP_REVISIONS_REQUESTED)
                    continue
            await self._clock.sleep(WAIT_PAUSE_S)
        return steps, f"gave up after {STEPS_MAX} steps"

    async def take_step(self) -> EtcdMaintenanceDecision:
        """Execute the next automatic maintenance step, if one is due. Raises CloudlessError."""
        async with self._step_lock:
            decision = await self._decide()
            if decision.step in (EtcdMaintenanceStep.REST, EtcdMaintenanceStep.WAIT):
                self._set_status(f"waiting: {decision.reason}" if decision.reason else "")
            else:
                await self._execute(decision, KEEP_REVISIONS)
            return decision

    async def defragment_own(self) -> pb.DefragmentMemberResponse:
        """Defragment the local etcd member. The member cannot serve requests during defragmentation. Raises
        CloudlessError.

        A leader first transfers its leadership. That ends its term and cancels the controller that is waiting for this
        call, but the defragmentation continues. Concurrent callers share a single run.
        """
        if self._defragmenting is None or self._defragmenting.done():
            self._defragmenting = asyncio.create_task(self._defragment_own(), name="defragment")
            self._defragmenting.add_done_callback(_log_failure)
        return await asyncio.shield(self._defragmenting)

    async def _defragment_own(self) -> pb.DefragmentMemberResponse:
        before = await self._admin.status()
        if before.db_size_bytes > HAND_OVER_ABOVE_BYTES:
            try:
                await self._hand_over()
            except Unavailable:
                if not self._nospace():  # with a full store, a leader that steps down cannot be a candidate again
                    raise
        started_s = self._clock.monotonic_s()
        await self._admin.defragment()
        after = await self._admin.status()
        return pb.DefragmentMemberResponse(
            size_before_bytes=before.db_size_bytes,
            size_after_bytes=after.db_size_bytes,
            took_s=self._clock.monotonic_s() - started_s,
        )

    # --- inspection and planning ---

    async def _decide(self, ordered_s: float | None = None) -> EtcdMaintenanceDecision:
        """Choose the next etcd maintenance step, such as compaction or defragmentation.

        `ordered_s` is the time at which a user requested maintenance. Steps that were executed before that time are
        ignored.
        """
        await self._members.refresh()
        now_s = self._clock.monotonic_s()

        def ago_s(at_s: float) -> float:
            return float("inf") if ordered_s is not None and at_s < ordered_s else now_s - at_s

        spaces = await asyncio.gather(*(self._inspect_member(member, ago_s) for member in self._members.list))
        own = self._members.status
        since = EtcdMaintenanceContext(
            ordered=ordered_s is not None,
            compacted_s=ago_s(self._history.compacted_s),
            written=own is None or own.revision > self._history.compacted_at,
            deleted=len(plan_full_store_cleanup(self._replica.machine)) if self._nospace() else 0,
        )
        return plan_etcd_maintenance(
            spaces, since, nospace=self._nospace(), own_member_id=own.member_id if own is not None else 0
        )

    def _nospace(self) -> bool:
        status = self._members.status
        return status is not None and any(alarm.kind == "NOSPACE" for alarm in status.alarms)

    async def _inspect_member(self, member: Member, ago_s: Callable[[float], float]) -> MemberSpace:
        status = self._members.status
        space = MemberSpace(
            member_id=member.id,
            name=member.name or f"{member.id:x}",
            size_bytes=0,
            in_use_bytes=0,
            quota_bytes=0,
            learner=member.is_learner,
            raft_leader=status is not None and status.leader_id == member.id,
            rested_s=ago_s(self._history.defragmented_s.get(member.id, float("-inf"))),
        )
        try:
            response = await self._call_coordinator(
                member.name,
                self._inspect,
                lambda stub: stub.InspectCoordinator(pb.InspectCoordinatorRequest(), timeout=INSPECT_TIMEOUT_S),
            )
        except CloudlessError as error:
            return _unhealthy(replace(space, silent=True), f"does not respond: {error.message}")
        return _with_report(space, response, status.raft_index if status else 0)

    async def _call_coordinator(
        self, coordinator_id: str, own: Callable[[], Awaitable[T]], remote: Callable[[Any], Awaitable[T]]
    ) -> T:
        """Call a maintenance operation on a coordinator and return its response.

        Use `own` for this coordinator, and `remote` with a gRPC stub for any other coordinator. Raises CloudlessError.
        """
        if coordinator_id == self._own_id:
            return await own()
        self._cache_addresses()
        address = self._addresses.get(coordinator_id)
        if address is None:
            raise Unavailable("the coordinator's address is unknown")
        channel = self._dialler.open(address)
        try:
            return await remote(MaintenanceServiceStub(channel))  # type: ignore[no-untyped-call]
        except grpc.aio.AioRpcError as error:
            raise from_rpc_error(error) from error
        finally:
            await channel.close()

    # --- execution ---

    async def _execute(self, decision: EtcdMaintenanceDecision, keep_revisions: int) -> None:
        self._set_status(_describe_step(decision))
        match decision.step:
            case EtcdMaintenanceStep.REMOVE:
                await commit_changes(self._committer, self._replica, plan_full_store_cleanup(self._replica.machine))
            case EtcdMaintenanceStep.COMPACT:
                newest = await self._store.current_revision(timeout_s=COMPACT_TIMEOUT_S)
                revision = newest - (KEEP_REVISIONS_FULL if self._nospace() else keep_revisions)
                if revision > 0:
                    await self._store.compact(revision, timeout_s=COMPACT_TIMEOUT_S)
                self._history.compacted_s, self._history.compacted_at = self._clock.monotonic_s(), newest
            case EtcdMaintenanceStep.MOVE_LEADER:
                await self._move_leader(decision.member_id)
            case EtcdMaintenanceStep.DEFRAGMENT:
                await self._defragment(decision.member_id)
            case EtcdMaintenanceStep.DISARM:
                for alarm in await self._admin.alarms():
                    if alarm.kind == "NOSPACE":
                        await self._admin.disarm(alarm)

    async def _defragment(self, member_id: int) -> None:
        """Send a defragmentation request to the coordinator that runs the given etcd member. A direct request is not
        possible, because etcd accepts client connections only on loopback.
        """
        # Record the attempt first, so that a member that fails is not retried immediately.
        self._history.defragmented_s[member_id] = self._clock.monotonic_s()
        name = next((member.name for member in self._members.list if member.id == member_id), "")
        response = await self._call_coordinator(
            name,
            self.defragment_own,
            lambda stub: stub.DefragmentMember(pb.DefragmentMemberRequest(), timeout=DEFRAGMENT_TIMEOUT_S),
        )
        logger.info(
            "maintenance: defragmented etcd member {}; its size went from {} to {} bytes in {:.2f} s",
            name,
            response.size_before_bytes,
            response.size_after_bytes,
            response.took_s,
        )

    async def _move_leader(self, target_id: int) -> None:
        """Transfer etcd leadership to the member `target_id`. Only the current etcd leader can do this, so the request
        goes to its coordinator.
        """
        leader_id = self._members.status.leader_id if self._members.status else 0
        name = next((member.name for member in self._members.list if member.id == leader_id), "")
        # Prevent the autopilot from transferring leadership back before that member is defragmented.
        self._members.leader_cooldown_until_s[leader_id] = self._clock.monotonic_s() + LEADER_COOLDOWN_S
        request = pb.MoveRaftLeaderRequest(to_member_id=target_id)
        await self._call_coordinator(
            name,
            lambda: self._admin.move_leader(target_id),
            lambda stub: stub.MoveRaftLeader(request, timeout=COMPACT_TIMEOUT_S),
        )

    def _set_status(self, message: str) -> None:
        if message and message != self.last_status:
            logger.info("maintenance: {}", message)
        self.last_status = message


def _log_failure(task: asyncio.Task[Any]) -> None:
    """Log the error of a background task, even if no caller is waiting for the task."""
    if not task.cancelled() and (error := task.exception()) is not None:
        logger.warning("{}: {}", task.get_name(), error)


def _unhealthy(space: MemberSpace, reason: str) -> MemberSpace:
    return replace(space, unhealthy=reason)


def _with_report(space: MemberSpace, response: pb.InspectCoordinatorResponse, newest_index: int) -> MemberSpace:
    """Return a copy of `space` with the database sizes and health status that a coordinator reported."""
    report = response.store
    space = replace(
        space,
        size_bytes=report.size_bytes,
        in_use_bytes=report.in_use_bytes,
        quota_bytes=report.quota_bytes,
        safe=_is_safe(report.version),
    )
    if not response.HasField("store"):
        return _unhealthy(
            replace(space, silent=True),
            f"is unhealthy: the coordinator cannot reach its etcd member: {response.store_error}",
        )
    if not report.leader_id:
        return _unhealthy(space, "reports no etcd leader")
    if report.learner:
        return _unhealthy(
            space, "is not ready: its etcd member is a learner that is still catching up with the etcd leader"
        )
    if newest_index - report.applied_index > BEHIND_MAX:
        return _unhealthy(space, f"is {newest_index - report.applied_index} log entries behind")
    corrupt = [alarm for alarm in report.alarms if not alarm.startswith("NOSPACE")]
    return _unhealthy(space, f"has an active alarm: {corrupt[0]}") if corrupt else space


def _is_safe(version: str) -> bool:
    try:
        return may_defragment(Version.parse(version))
    except ValueError:
        return False


def _describe_step(decision: EtcdMaintenanceDecision) -> str:
    return f"{_STEP_DESCRIPTIONS[decision.step]} ({decision.reason})"
