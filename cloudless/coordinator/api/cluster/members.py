"""ClusterService handlers that list, add, remove, replace, promote and update cluster members."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.cluster.coordinator_join import Joiner, JoinHandler
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.membership.self_removal import Departure
from cloudless.coordinator.cluster.peers.one_shot_rpc import query_bootstrap_status
from cloudless.core import keys
from cloudless.core.cluster.membership.member_status import (
    JoinView,
    MembershipObservation,
    MemberView,
    ReplacementView,
    describe_health,
)
from cloudless.core.cluster.membership.membership_queries import (
    autopilot_of,
    autopilot_status_of,
    joins_of,
    replacements_of,
)
from cloudless.core.cluster.membership.replacement import find_join_progress, next_step
from cloudless.core.model import ReplacementRecord
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.core.text.setting_parsers import parse_address
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound, Unavailable
from cloudless.rpc import codec
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

LEARNER_TIMEOUT_S = 0.8


class MemberHandlers:
    """Handle the membership RPCs of ClusterService."""

    def __init__(self, access: StateAccess, members: Members, departure: Departure) -> None:
        self._access = access
        self._members = members
        self._departure = departure
        self._join_handler = JoinHandler(access, members)

    # --- reading ---

    async def ListMembers(self, request: pb.ListMembersRequest, context: Any) -> pb.ListMembersResponse:
        await self._members.refresh()
        status = self._members.status
        assert status is not None
        return pb.ListMembersResponse(
            header=self._access.header(),
            etcd_cluster_id=status.cluster_id,
            members=await self.describe_members(),
            joiners=self.describe_joiners(),
        )

    async def describe_members(self) -> list[pb.Member]:
        """Return all cluster members with their health, as seen by this coordinator. Each entry includes any reasons
        why the autopilot is waiting.
        """
        status = self._members.status
        assert status is not None
        indexes = await self._query_learner_indexes()
        views = {view.id: view for view in self._members.views()}
        members = []
        for member in self._members.list:
            view = views[member.id]
            index = indexes.get(view.name, view.raft_index)
            lag = max(0, status.raft_index - index) if index else None
            lag_max = autopilot_of(self._access.view).catch_up_lag_max
            observed = view if not view.learner else _with_linked(view, view.name in indexes)
            members.append(
                pb.Member(
                    id=member.id,
                    name=member.name,
                    peer_urls=member.peer_urls,
                    client_urls=member.client_urls,
                    learner=member.is_learner,
                    started=bool(member.client_urls),
                    raft_leader=member.id == status.leader_id,
                    health=describe_health(observed, lag, lag_max),
                    note="; ".join(filter(None, (view.health_problem, *self._get_wait_reasons(view.label)))),
                    raft_lag=-1 if lag is None else lag,
                )
            )
        return members

    def describe_joiners(self) -> list[pb.Joiner]:
        """Return the coordinators that are waiting to join the cluster, oldest request first."""
        members = {member.name for member in self._members.list}
        pending = sorted(joins_of(self._access.view).values(), key=lambda join: join.create_revision)
        return [
            pb.Joiner(
                record=codec.to_message(join.record, objects_pb2.JoinRecord),
                note="; ".join(self._get_wait_reasons(join.record.id)),
            )
            for join in pending
            if join.record.id not in members
        ]

    def _get_wait_reasons(self, subject: str) -> list[str]:
        return [wait.reason for wait in autopilot_status_of(self._access.view).waits if wait.subject == subject]

    async def _query_learner_indexes(self) -> dict[str, int]:
        """Query each etcd learner for its Raft log index. The result is keyed by coordinator ID and omits learners that
        do not respond.

        Learners must be queried directly, because they have no peer links yet.
        """
        joins = joins_of(self._access.view)
        learners = {member.name for member in self._members.list if member.is_learner and member.name}
        addresses = {joins[name].record.api_address: name for name in sorted(learners & joins.keys())}
        responses = await query_bootstrap_status(
            self._members.own.dialler, sorted(addresses), timeout_s=LEARNER_TIMEOUT_S
        )
        return {
            addresses[address]: response.raft_index
            for address, response in responses.items()
            if response.node_id == addresses[address]
        }

    # --- changing ---

    async def JoinRaftCluster(self, request: pb.JoinRaftClusterRequest, context: Any) -> pb.JoinRaftClusterResponse:
        raft_address = _check_member("node_id", request.node_id, request.raft_address)
        api_address = _check_address("api_address", request.api_address)
        joiner = Joiner(
            request.node_id, raft_address, api_address, request.empty, request.etcd_version, request.version
        )
        return await self._join_handler.admit(joiner, context)

    async def UpdateMember(self, request: pb.UpdateMemberRequest, context: Any) -> pb.UpdateMemberResponse:
        raft_address = _check_member("coordinator_id", request.coordinator_id, request.raft_address)
        await self._members.move(request.coordinator_id, raft_address)
        return pb.UpdateMemberResponse(header=self._access.header())

    async def RemoveMember(self, request: pb.RemoveMemberRequest, context: Any) -> pb.RemoveMemberResponse:
        _require_coordinator_id(request.coordinator_id)
        await self._members.remove(request.coordinator_id, force=request.force)
        return pb.RemoveMemberResponse(header=self._access.header())

    async def LeaveCluster(self, request: pb.LeaveClusterRequest, context: Any) -> pb.LeaveClusterResponse:
        _require_coordinator_id(request.coordinator_id)
        if request.coordinator_id != self._access.own_id:
            raise Conflict(
                f"the request is for coordinator {request.coordinator_id}, but this coordinator is "
                f"{self._access.own_id}",
                hint="connect directly to the coordinator that you want to remove from the cluster",
            )
        await self._departure.leave(force=request.force)
        return pb.LeaveClusterResponse(header=self._access.header())

    async def PromoteMember(self, request: pb.PromoteMemberRequest, context: Any) -> pb.PromoteMemberResponse:
        _require_coordinator_id(request.coordinator_id)
        await self._members.refresh()
        member = self._members.find(request.coordinator_id)
        voters, voters_max = len(self._members.voters()), autopilot_of(self._access.view).voters_max
        if member.is_learner and voters >= voters_max:
            raise Conflict(
                f"the cluster already has {voters} voters, which is the maximum", hint="remove a voter first"
            )
        voters = await self._members.promote(request.coordinator_id)
        return pb.PromoteMemberResponse(header=self._access.header(), voters=voters)

    async def ReplaceMember(self, request: pb.ReplaceMemberRequest, context: Any) -> pb.ReplaceMemberResponse:
        _check_replacement(request)
        await self._members.refresh()
        key = keys.replacement(request.coordinator_id)

        def decide(view: View) -> WriteDecision:
            existing = replacements_of(view).get(request.coordinator_id)
            preconditions = (Precondition(key, existing.mod_revision if existing else 0),)
            if request.cancel:
                if existing is None:
                    raise NotFound(
                        f"{request.coordinator_id} is not being replaced",
                        hint="run `cloudless cluster members` to see the current members",
                    )
                return WriteDecision(
                    Change(deletes=(key,), preconditions=preconditions, reason="replacement canceled"), {}
                )
            if existing is not None and existing.record.new_id == request.new_coordinator_id:
                return WriteDecision(None, {})
            record = self._build_replacement(request, existing.record if existing else None)
            event = self._access.event(
                "CoordinatorGivenUp",
                f"coordinator/{record.id}",
                f"replaced by {record.new_id or 'the next coordinator that joins'}",
            )
            return WriteDecision(
                Change(puts=(PutRecord(key, record), event), preconditions=preconditions, reason="replace"), {}
            )

        content = f"{request.coordinator_id} {request.new_coordinator_id} {request.cancel}".encode()
        written = await self._access.write(request.options, content, decide, context)
        replacement = replacements_of(self._access.view).get(request.coordinator_id)
        progress = (
            self.describe_replacement(replacement.record)
            if replacement
            else pb.Replacement(step="done", newcomer="voter")
        )
        header = self._access.header(written.revision)
        return pb.ReplaceMemberResponse(
            header=header, step=progress.step, newcomer=progress.newcomer, cancelled=request.cancel
        )

    def _build_replacement(
        self, request: pb.ReplaceMemberRequest, existing: ReplacementRecord | None
    ) -> ReplacementRecord:
        """Build the record that schedules the replacement of a coordinator.

        Raises NotFound if the coordinator is unknown, Conflict if it is running, and Unavailable if its state is
        unclear.
        """
        now_ms, voters = self._access.clock.wall_ms(), len(self._members.voters())
        if existing is not None:  # the etcd member may already have been removed
            return ReplacementRecord(
                id=existing.id,
                member_id=existing.member_id,
                new_id=request.new_coordinator_id,
                voters=existing.voters,
                asked_at_ms=now_ms,
            )
        member = self._members.find(request.coordinator_id)
        view = next(view for view in self._members.views() if view.id == member.id)
        if view.registered and not view.linked:
            raise Unavailable(
                f"coordinator {request.coordinator_id} does not respond, but its lease has not expired yet",
                hint="retry in a few seconds",
            )
        if view.alive:
            raise Conflict(
                f"{request.coordinator_id} is running",
                hint=f"run `cloudless cluster leave {request.coordinator_id}` to remove the coordinator gracefully",
            )
        return ReplacementRecord(
            id=request.coordinator_id,
            member_id=member.id,
            new_id=request.new_coordinator_id,
            voters=voters,
            asked_at_ms=now_ms,
        )

    def describe_replacement(self, record: ReplacementRecord) -> pb.Replacement:
        """Return the progress of a coordinator replacement."""
        joins = joins_of(self._access.view).values()
        observed = MembershipObservation(
            members=self._members.views(),
            joins=tuple(
                JoinView(j.record.id, j.record.raft_address, j.create_revision, True, j.record.api_address)
                for j in joins
            ),
        )
        view = ReplacementView(record.id, record.member_id, record.new_id, record.voters)
        return pb.Replacement(
            record=codec.to_message(record, objects_pb2.ReplacementRecord),
            step=next_step(observed, view).value,
            newcomer=find_join_progress(observed, view).value,
        )


def _with_linked(view: MemberView, linked: bool) -> MemberView:
    return replace(view, linked=linked)


def _require_coordinator_id(coordinator_id: str) -> None:
    if not coordinator_id:
        raise InvalidSpec([FieldViolation("coordinator_id", "is required")])


def _check_replacement(request: pb.ReplaceMemberRequest) -> None:
    problems = []
    for field in ("coordinator_id", "new_coordinator_id"):
        value = getattr(request, field)
        optional = field == "new_coordinator_id"
        if not (optional and not value) and not NAME_PATTERN.fullmatch(value):
            problems.append(
                FieldViolation(field, "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'")
            )
    if request.cancel and request.new_coordinator_id:
        problems.append(FieldViolation("new_coordinator_id", "cannot be combined with cancel"))
    if problems:
        raise InvalidSpec(problems)


def _check_address(field: str, address: str) -> str:
    try:
        return parse_address(address)
    except ValueError as error:
        raise InvalidSpec([FieldViolation(field, str(error))]) from error


def _check_member(id_field: str, coordinator_id: str, raft_address: str) -> str:
    """Validate a coordinator ID and a Raft address, and return the normalized address.

    Raises InvalidSpec with all problems found.
    """
    problems = []
    if not NAME_PATTERN.fullmatch(coordinator_id):
        problems.append(
            FieldViolation(id_field, "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'")
        )
    address = raft_address
    try:
        address = parse_address(raft_address)
    except ValueError as error:
        problems.append(FieldViolation("raft_address", str(error)))
    if problems:
        raise InvalidSpec(problems)
    return address
