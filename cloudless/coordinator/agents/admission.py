"""Validate and register agents when they connect to the coordinator.

Admission verifies the agent's identity, waits until this coordinator has reached the agent's last store revision, and
stores the node's information. An agent is therefore never served an older state than it has already seen.

Two kinds of agent are rejected: a second agent of a node whose first agent is alive, because both would run the node's
tasks, and an agent of another cluster, because it would stop its existing tasks.

An agent that is too old for this version is admitted, because its node would otherwise go offline and fail over. The
node gets a condition instead, which is reported as a problem and keeps new tasks away.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from weakref import WeakValueDictionary

from loguru import logger

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.node_info import truncate_conditions, truncate_network_status, validate_node_info
from cloudless.coordinator.agents.volume_purge_events import PurgeEvents
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer, PreconditionFailed
from cloudless.core import keys
from cloudless.core.cluster.heartbeat_period import heartbeat_period_s
from cloudless.core.feature_gates import SAFE_DEFAULTS
from cloudless.core.identity.duplicate_agents import find_duplicate_identifier
from cloudless.core.model import NodeCondition, NodeInfo
from cloudless.core.model.node_condition import AGENT_TOO_OLD
from cloudless.core.model.storage.standby_download import truncate_report
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import feature_level_of
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL, has_reached, is_unsupported, level_of
from cloudless.errors import BootstrapRefused, CloudlessError, NodeIdInUse, NoSpace, Unavailable
from cloudless.ports import Clock
from cloudless.rpc.v1 import agent_pb2 as pb

ENROLL_TIMEOUT_S = 5.0
CATCH_UP_TIMEOUT_S = 5.0
DEFERRED_RETRY_PERIOD_S = 2.0
# After this many heartbeat periods without contact, an agent no longer blocks another agent with the same node ID.
DUPLICATE_TIMEOUT_PERIODS = 4
DUPLICATES_MAX = 1_000
"""Maximum number of rejected duplicate agents to track, in case callers send arbitrary node IDs."""

OnDuplicateAgent = Callable[[str, str], None]
"""Callback that receives the node ID and a message when a duplicate agent is rejected."""


class AgentAdmission:
    """Admits agents and limits the number of concurrent admissions.

    `require_capacity` raises Unavailable if this coordinator does not accept agents. `min_period_s` is the minimum
    heartbeat period; large clusters use a longer period.
    """

    def __init__(
        self,
        replica: Replica,
        committer: Committer,
        heartbeats: HeartbeatTable,
        clock: Clock,
        *,
        max_concurrent: int,
        min_period_s: float,
        require_capacity: Callable[[], None],
        on_duplicate: OnDuplicateAgent = lambda node_id, message: None,
        purge_events: PurgeEvents | None = None,
    ) -> None:
        self._replica = replica
        self._committer = committer
        self._heartbeats = heartbeats
        self._clock = clock
        self._max_concurrent = max_concurrent
        self._min_period_s = min_period_s
        self._require_capacity = require_capacity
        self._on_duplicate = on_duplicate
        self._purge_events = purge_events
        self._first_rejected_s: dict[tuple[str, str, int], float] = {}
        self._in_progress = 0
        self._deferred: dict[str, NodeInfo] = {}
        self._write_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def run(self, is_primary: Callable[[str], bool]) -> None:
        """Periodically retry saving the node information that could not be written because the store was full.

        A node is written only if its primary session is with this coordinator. An agent sends no updates on its other
        session, so the information from that session may be outdated.
        """
        while True:
            await self._clock.sleep(DEFERRED_RETRY_PERIOD_S)
            for node_id in tuple(self._deferred):
                await self._store_deferred(node_id, is_primary)
                if node_id in self._deferred:
                    break

    async def _store_deferred(self, node_id: str, is_primary: Callable[[str], bool]) -> None:
        async with self._write_lock(node_id):
            info = self._deferred.pop(node_id, None)
            if info is None or not is_primary(node_id):
                return
            try:
                await self._store(info, moved=False)
            except CloudlessError as error:
                logger.debug("cannot store the information reported by node {node} yet: {}", error, node=node_id)
                self._deferred[node_id] = info

    def _write_lock(self, node_id: str) -> asyncio.Lock:
        """Return the lock that orders a node's writes, so that a deferred report never overwrites a newer report."""
        return self._write_locks.setdefault(node_id, asyncio.Lock())

    async def admit(self, hello: pb.AgentHello, info: NodeInfo) -> None:
        """Accept an agent's request to open a session. If the agent is rejected, raise a CloudlessError with the
        reason.
        """
        if self._in_progress >= self._max_concurrent:
            raise Unavailable(
                f"this coordinator is busy; it is already registering {self._in_progress} agents",
                hint="try again in a moment",
            )
        self._in_progress += 1
        try:
            await self._admit(hello, info)
        finally:
            self._in_progress -= 1

    async def _admit(self, hello: pb.AgentHello, info: NodeInfo) -> None:
        """Validate a connecting agent and register its node in the cluster. Before registering the node, wait until the
        state replica reaches the last revision that the agent has seen.
        """
        validate_node_info(info)
        self._require_capacity()
        # Check the cluster ID before waiting, because this replica may never reach another cluster's revision.
        self._reject_foreign_agent(hello, info)
        await self._replica.wait_for(max(1, hello.revision_seen), timeout_s=CATCH_UP_TIMEOUT_S)
        if self._replica.machine.cluster is None:
            raise Unavailable("the cluster has not been initialized yet")
        self._reject_foreign_agent(hello, info)
        await self.enroll(info, moved=hello.moved, is_hello=True)

    def _is_registered(self, info: NodeInfo) -> bool:
        """Return whether this agent process has already registered its node.

        Its hello is then not stored, because it can be older than the last update from its primary session. The
        hello of an agent that is too old is always stored, so that its node gets the condition.
        """
        node = self._replica.machine.nodes.get(info.id)
        if node is None or (stored := node.info) is None or not info.incarnation:
            return False
        is_same_process = (stored.agent_id, stored.incarnation) == (info.agent_id, info.incarnation)
        return is_same_process and stored.address == info.address and not is_unsupported(level_of(info.version))

    def _reject_foreign_agent(self, hello: pb.AgentHello, info: NodeInfo) -> None:
        cluster = self._replica.machine.cluster
        if cluster is not None and hello.cluster_id and hello.cluster_id != cluster.id:
            raise BootstrapRefused(
                f"node {info.id} belongs to cluster {hello.cluster_id}, but this is cluster {cluster.id}",
                hint="to move the node to this cluster, start its agent with an empty CLOUDLESS_DATA_DIR",
            )

    async def enroll(self, info: NodeInfo, *, moved: bool = False, is_hello: bool = False) -> None:
        """Save the node information that an agent reported, if it has changed.

        While the store is full, the write is deferred for an agent that is already enrolled. Rejecting that agent would
        prevent it from learning which tasks to stop, so no space could be freed.

        Raises NodeIdInUse if another agent of the same node is alive.
        """
        async with self._write_lock(info.id):
            await self._store(info, moved=moved, is_hello=is_hello)

    async def _store(self, reported: NodeInfo, *, moved: bool, is_hello: bool = False) -> None:
        info = _to_storable(reported, feature_level_of(self._replica.machine))
        while True:
            node = self._replica.machine.nodes.get(info.id)
            stored = node.info if node else None
            self._reject_duplicate_agent(stored, info, moved)
            if is_hello and self._is_registered(info):
                return
            self._deferred.pop(info.id, None)
            enrolled_ms = stored.enrolled_at_ms if stored else self._clock.wall_ms()
            info = replace(info, enrolled_at_ms=enrolled_ms)
            if stored == info:
                return
            key = keys.node_info(info.id)
            unchanged = Precondition(key, self._replica.machine.mod_revision(key))
            try:
                events = self._purge_events.build(stored, info) if self._purge_events is not None else []
                change = Change(
                    puts=(PutRecord(key, info), *events), preconditions=(unchanged,), reason=f"node {info.id} enrols"
                )
                committed = await self._committer.commit(change, timeout_s=ENROLL_TIMEOUT_S)
                await self._replica.wait_for(committed.revision, timeout_s=CATCH_UP_TIMEOUT_S)
                action = "changed" if stored else "enrolled"
                logger.info("node {node} {} (zone {})", action, info.zone or "-", node=info.id)
                return
            except PreconditionFailed as error:
                await self._replica.wait_for(error.revision, timeout_s=CATCH_UP_TIMEOUT_S)
            except NoSpace:
                if stored is None or stored.agent_id != info.agent_id:
                    raise
                self._deferred[info.id] = reported
                return

    def _reject_duplicate_agent(self, stored: NodeInfo | None, info: NodeInfo, moved: bool) -> None:
        """Raise NodeIdInUse if another agent with the same identity is still sending heartbeats."""
        duplicate_field = find_duplicate_identifier(stored, info, moved=moved)
        silence_s = self._heartbeats.find_heartbeat_age_s(info.id)
        period_s = heartbeat_period_s(len(self._replica.machine.nodes), self._min_period_s)
        if (
            stored is None
            or not duplicate_field
            or silence_s is None
            or silence_s >= DUPLICATE_TIMEOUT_PERIODS * period_s
        ):
            return
        message = f"duplicate {duplicate_field}: another agent is already running as node {info.id} at {stored.address}"
        if self._is_confirmed_duplicate(info, silence_s):
            self._on_duplicate(info.id, f"{message}; rejected the duplicate agent at {info.address}")
        if duplicate_field == "node id":
            raise NodeIdInUse(message, hint="set a unique CLOUDLESS_NODE_ID for this agent, or stop the other agent")
        raise NodeIdInUse(
            message,
            hint="this host appears to be a clone; start the agent with a unique CLOUDLESS_NODE_ID, an empty "
            "CLOUDLESS_DATA_DIR and a new join token",
        )

    def _is_confirmed_duplicate(self, info: NodeInfo, silence_s: float) -> bool:
        """Return whether two agents are running with the same identity. This is confirmed if the existing agent has
        sent a heartbeat since the new agent was first rejected.

        Until that happens, the existing agent may be the same host before a reboot.
        """
        agent_key = (info.id, info.agent_id, info.incarnation)
        now_s = self._clock.monotonic_s()
        if len(self._first_rejected_s) >= DUPLICATES_MAX and agent_key not in self._first_rejected_s:
            del self._first_rejected_s[next(iter(self._first_rejected_s))]
        return now_s - silence_s > self._first_rejected_s.setdefault(agent_key, now_s)


def _to_storable(info: NodeInfo, feature_level: str) -> NodeInfo:
    """Truncate the reports of an agent, and add the condition for an agent that is too old."""
    conditions = truncate_conditions(info.conditions)
    if is_unsupported(level_of(info.version)):
        too_old = NodeCondition(
            kind=AGENT_TOO_OLD,
            message=f"the agent runs version {info.version}, but this cluster requires {OLDEST_SUPPORTED_LEVEL} or "
            "newer, so the node gets no new tasks",
            fix=f"Run `cloudless upgrade {info.id}`.",
        )
        conditions = (*conditions, too_old)
    network = info.network and truncate_network_status(info.network)
    if network and not has_reached(feature_level, SAFE_DEFAULTS):
        network = replace(network, loaded_digests=None)
    return replace(
        info,
        downloads=info.downloads and truncate_report(info.downloads),
        network=network,
        conditions=conditions,
    )
