"""Handle requests from new coordinators to join the cluster. Each request is queued, and the response contains the etcd
startup configuration.

The coordinator that receives a request stores it under `joins/<id>`, and the leader's autopilot processes the queue.
The call blocks briefly, so a join that does not have to wait needs only one call. Otherwise the caller receives the
reason for the delay and retries. The request is idempotent. The startup configuration is returned once the new
coordinator has been added as a learner.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, replace
from typing import Any

from loguru import logger

from cloudless.adapters.etcd.admin_client import Member
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, deadline_s
from cloudless.coordinator.cluster.membership.feature_level import check_compatible
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.peers.one_shot_rpc import query_bootstrap_status
from cloudless.core import keys
from cloudless.core.cluster.membership.membership_queries import autopilot_status_of, joins_of
from cloudless.core.model import JoinRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.errors import BootstrapRefused, Conflict, FieldViolation, InvalidSpec, NotFound, Unavailable
from cloudless.etcd.upgrade_paths import find_join_incompatibility
from cloudless.etcd.version_policy import Version
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1 import common_pb2

LONG_POLL_S = 4.0
POLL_INTERVAL_S = 0.1
QUEUE_LENGTH_MAX = 16
"""A cluster has at most seven voters, so a longer queue indicates abuse."""


@dataclass(frozen=True, slots=True)
class Joiner:
    """A coordinator that requests to join the cluster. `empty` is true if the coordinator has no data."""

    node_id: str
    raft_address: str
    api_address: str
    empty: bool
    etcd_version: str = ""
    version: str = ""


class JoinHandler:
    """Handle JoinRaftCluster requests over both gRPC and HTTP."""

    def __init__(self, access: StateAccess, members: Members) -> None:
        self._access = access
        self._members = members

    async def admit(self, joiner: Joiner, context: Any) -> pb.JoinRaftClusterResponse:
        """Queue a coordinator's request to join the cluster. Once the coordinator has been added as a learner, return
        its etcd startup configuration.

        Raises:
            VersionRefused: The coordinator's version is not allowed in this cluster.
            BootstrapRefused: A running coordinator already uses the ID or address.
            Conflict: The coordinator is already a member and has its data.
            Unavailable: The coordinator has to wait. The message gives the reason.
        """
        cluster = self._access.view.cluster
        check_compatible(joiner.version, cluster.feature_level if cluster else "")
        await self._members.refresh()
        self._check_etcd_version(joiner)
        await self._reject_duplicate(joiner)
        await self._remove_stale_learner(joiner)
        clock = self._access.clock
        expires_at_s = clock.monotonic_s() + min(LONG_POLL_S, deadline_s(context) / 2)
        member = self._find_unstarted_learner(joiner)
        if member is None:
            await self._enqueue(joiner, context)
        while member is None:
            if clock.monotonic_s() > expires_at_s:
                raise Unavailable(self._describe_wait_reason(joiner), hint="retry in a few seconds")
            await clock.sleep(POLL_INTERVAL_S)
            await self._members.refresh()
            member = self._find_unstarted_learner(joiner)
        return self._build_response(joiner, member)

    def _peer_url(self, joiner: Joiner) -> str:
        return self._members.own.etcd_url(joiner.raft_address)

    def _find_unstarted_learner(self, joiner: Joiner) -> Member | None:
        """Return the joining coordinator's etcd learner if the learner has been added but has not started yet."""
        waiting = (
            m for m in self._members.list if m.is_learner and not m.name and self._peer_url(joiner) in m.peer_urls
        )
        return next(waiting, None)

    def _check_etcd_version(self, joiner: Joiner) -> None:
        """Reject a joining coordinator whose etcd version is incompatible with the existing members.

        Such a member would be added as a learner and then crash repeatedly.
        """
        if not joiner.etcd_version:
            return
        try:
            version = Version.parse(joiner.etcd_version)
        except ValueError as error:
            raise InvalidSpec([FieldViolation("etcd_version", str(error))]) from error
        coordinators = self._access.view.coordinators.values()
        incompatibility = find_join_incompatibility(
            version,
            [Version.parse(coordinator.etcd_version) for coordinator in coordinators if coordinator.etcd_version],
        )
        if incompatibility:
            raise BootstrapRefused(
                f"coordinator {joiner.node_id} cannot join with etcd version {joiner.etcd_version}: {incompatibility}",
                hint="install a compatible etcd on that host with `cloudless etcd fetch --version VERSION`, "
                "or set CLOUDLESS_ETCD_BIN",
            )

    async def _reject_duplicate(self, joiner: Joiner) -> None:
        """Reject a join request if a running coordinator already uses the same ID or Raft address.

        Two coordinators with the same ID would keep replacing each other.
        """
        coordinators = self._access.view.coordinators
        record = coordinators.get(joiner.node_id)
        if record is not None and not self._is_linked(joiner.node_id):
            raise Unavailable(
                f"coordinator ID {joiner.node_id} is still in use: the previous coordinator's lease has not expired "
                "yet",
                hint="retry in a few seconds",
            )
        if record is not None:
            raise _duplicate_id_error(joiner, record.api_address)
        holders = (m.name for m in self._members.list if self._peer_url(joiner) in m.peer_urls)
        owner = next((name for name in holders if name not in ("", joiner.node_id)), "")
        if owner in coordinators:
            raise BootstrapRefused(
                f"Raft address {joiner.raft_address} is already in use by coordinator {owner}",
                hint="set CLOUDLESS_RAFT_ADDR to the address of this host",
            )
        pending = joins_of(self._access.view).get(joiner.node_id)
        addresses = joiner.raft_address, joiner.api_address
        if (
            pending is not None
            and pending.record.raft_address != addresses[0]
            and pending.record.api_address != addresses[1]
        ):
            other_address = pending.record.api_address
            response = (await query_bootstrap_status(self._members.own.dialler, [other_address])).get(other_address)
            if response is not None and response.node_id == joiner.node_id:
                raise _duplicate_id_error(joiner, other_address)

    def _is_linked(self, coordinator_id: str) -> bool:
        return any(view.linked for view in self._members.views() if view.name == coordinator_id)

    async def _remove_stale_learner(self, joiner: Joiner) -> None:
        """Remove a coordinator's old etcd learner when the coordinator rejoins with an empty data directory.

        A learner has never voted, so its member can be removed immediately. Only the leader removes voters. Raises
        Conflict if the joining coordinator is a member that still has its data.
        """
        member = next((m for m in self._members.list if m.name == joiner.node_id), None)
        if member is None:
            return
        if not joiner.empty:
            raise Conflict(
                f"coordinator {joiner.node_id} is already a cluster member and still has its etcd data, so it does "
                "not need to join; start it normally"
            )
        if member.is_learner:
            with contextlib.suppress(NotFound):  # the autopilot or an earlier request already removed it
                await self._members.remove(f"{member.id:x}")
            await self._members.refresh()

    async def _enqueue(self, joiner: Joiner, context: Any) -> None:
        key = keys.join(joiner.node_id)

        def decide(view: View) -> WriteDecision:
            pending = joins_of(view).get(joiner.node_id)
            if pending is None and len(joins_of(view)) >= QUEUE_LENGTH_MAX:
                raise Conflict(
                    f"{QUEUE_LENGTH_MAX} coordinators are already waiting to join",
                    hint="try again after one of the waiting coordinators has joined",
                )
            existing = pending.record if pending else None
            record = replace(
                existing or JoinRecord(id=joiner.node_id),
                raft_address=joiner.raft_address,
                api_address=joiner.api_address,
                etcd_version=joiner.etcd_version,
                asked_at_ms=existing.asked_at_ms if existing else self._access.clock.wall_ms(),
            )
            if record == existing:
                return WriteDecision(None, {})
            precondition = Precondition(key, pending.mod_revision if pending else 0)
            put = PutRecord(key, record)
            return WriteDecision(
                Change(puts=(put,), preconditions=(precondition,), reason=f"{joiner.node_id} requested to join"), {}
            )

        content = repr(joiner).encode()
        await self._access.write(common_pb2.WriteOptions(), content, decide, context)
        logger.info("coordinator {} at {} requested to join the cluster", joiner.node_id, joiner.api_address)

    def _describe_wait_reason(self, joiner: Joiner) -> str:
        reasons = [w.reason for w in autopilot_status_of(self._access.view).waits if w.subject == joiner.node_id]
        if reasons:
            return f"{joiner.node_id}: {'; '.join(reasons)}"
        return f"coordinator {joiner.node_id} is waiting to join; the leader has not processed the join request yet"

    def _build_response(self, joiner: Joiner, member: Member) -> pb.JoinRaftClusterResponse:
        status = self._members.status
        assert status is not None
        return pb.JoinRaftClusterResponse(
            member_id=member.id,
            etcd_cluster_id=status.cluster_id,
            initial_cluster=[
                pb.InitialMember(
                    name=joiner.node_id if m.id == member.id else m.name or f"member-{m.id:x}", peer_url=url
                )
                for m in self._members.list
                for url in m.peer_urls
            ],
            cluster_token="cloudless",
        )


def _duplicate_id_error(joiner: Joiner, address: str) -> BootstrapRefused:
    return BootstrapRefused(
        f"a running coordinator already has the id {joiner.node_id} (at address {address})",
        hint="set a unique CLOUDLESS_NODE_ID for this coordinator, or stop the other coordinator",
    )
