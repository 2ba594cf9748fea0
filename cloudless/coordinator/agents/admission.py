"""Let agents in: check who each is, catch up with what it has seen, write the facts of its node.

Refused are a second agent of a node that lives (`core.identity.namesakes`), for each would run the node's tasks, and an
agent of another cluster, which would stop its own. No agent is served a state older than one it has seen.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from dataclasses import replace

from loguru import logger

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.node_info import check_info, shorten_network
from cloudless.coordinator.agents.purge_events import PurgeEvents
from cloudless.coordinator.state.commit import Committer, PreconditionFailed
from cloudless.coordinator.state.replica import Replica
from cloudless.core import keys
from cloudless.core.heartbeat_period import heartbeat_period_s
from cloudless.core.identity.namesakes import find_namesake
from cloudless.core.model import NodeInfo
from cloudless.core.network.settings import LEVEL as NETWORK_LEVEL
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.view import feature_level_of
from cloudless.core.versions import has_reached
from cloudless.errors import CloudlessError, FormationRefused, LeaseLost, NodeTaken, NoSpace, Unavailable
from cloudless.ports import Clock
from cloudless.rpc.v1 import agent_pb2 as pb

ENROL_TIMEOUT_S = 5.0
CATCH_UP_TIMEOUT_S = 5.0
PUT_OFF_PERIOD_S = 2.0
# Silent for so many heartbeat periods, an agent no longer keeps another of its node id out.
NAMESAKE_PERIODS = 4
NAMESAKES_MAX = 1_000
"""Bounds what is kept of callers that make names up."""
DEVICES_LEVEL = "0.2"
"""Before this feature level no devices are stored."""

OnNamesake = Callable[[str, str], None]
"""Told that a second agent of a node asks to be let in while the first lives (node id, words)."""


class AgentAdmission:
    """Lets in a bounded number of agents at a time. `require_place` raises Unavailable if this coordinator takes none.

    `period_least_s`: between an agent's heartbeats, longer in large clusters.
    """

    def __init__(
        self,
        replica: Replica,
        committer: Committer,
        heartbeats: HeartbeatTable,
        clock: Clock,
        *,
        at_once_max: int,
        period_least_s: float,
        require_place: Callable[[], None],
        on_namesake: OnNamesake = lambda node_id, words: None,
        purge_events: PurgeEvents | None = None,
    ) -> None:
        self._replica = replica
        self._committer = committer
        self._heartbeats = heartbeats
        self._clock = clock
        self._at_once_max = at_once_max
        self._period_least_s = period_least_s
        self._require_place = require_place
        self._on_namesake = on_namesake
        self._purge_events = purge_events
        self._refused_s: dict[tuple[str, str, int], float] = {}
        self._under_way = 0
        self._put_off: dict[str, NodeInfo] = {}
        self._withheld: dict[str, NodeInfo] = {}

    async def run(self, present: Container[str]) -> None:
        """Write the facts that a full store or the feature level has kept back, of nodes that have a session here."""
        while True:
            await self._clock.sleep(PUT_OFF_PERIOD_S)
            if self._withheld and self._stores_devices():
                self._put_off |= self._withheld
                self._withheld.clear()
            for info in tuple(self._put_off.values()):
                del self._put_off[info.id]
                if info.id not in present:
                    continue
                try:
                    await self.enrol(info)
                except CloudlessError as error:
                    logger.debug("the facts of node {node} are not written yet: {}", error, node=info.id)
                    self._put_off.setdefault(info.id, info)
                if info.id in self._put_off:
                    break

    async def admit(self, hello: pb.AgentHello, info: NodeInfo) -> None:
        """Return once the agent may have a session. Raises CloudlessError with the reason why not."""
        if self._under_way >= self._at_once_max:
            raise Unavailable(f"{self._under_way} agents are being let in already", hint="come back in a moment")
        self._under_way += 1
        try:
            await self._admit(hello, info)
        finally:
            self._under_way -= 1

    async def _admit(self, hello: pb.AgentHello, info: NodeInfo) -> None:
        """Check who it is, wait until this coordinator knows at least what the agent knows, enrol it."""
        check_info(info)
        self._require_place()
        # At once if it can be: another cluster's revision may never be reached here.
        self._refuse_stranger(hello, info)
        await self._replica.wait_for(max(1, hello.revision_seen), timeout_s=CATCH_UP_TIMEOUT_S)
        if self._replica.machine.cluster is None:
            raise Unavailable("the cluster has no name yet")
        self._refuse_stranger(hello, info)
        await self.enrol(info, moved=hello.moved)

    def _refuse_stranger(self, hello: pb.AgentHello, info: NodeInfo) -> None:
        cluster = self._replica.machine.cluster
        if cluster is not None and hello.cluster_id and hello.cluster_id != cluster.id:
            raise FormationRefused(
                f"node {info.id} belongs to cluster {hello.cluster_id}, this is {cluster.id}",
                hint="give the agent an empty CLOUDLESS_DATA_DIR to move it to this cluster",
            )

    async def enrol(self, info: NodeInfo, *, moved: bool = False) -> None:
        """Write the node's facts if they changed; while the store is full, those of a known agent are put off.

        Without a session it could not be told which tasks to end, and nothing would make room. Raises NodeTaken if
        another agent of that node lives.
        """
        if info.network is not None:
            is_stored = has_reached(feature_level_of(self._replica.machine), NETWORK_LEVEL)
            info = replace(info, network=shorten_network(info.network) if is_stored else None)
        while True:
            node = self._replica.machine.nodes.get(info.id)
            known = node.info if node else None
            self._refuse_namesake(known, info, moved)
            if info.devices and not self._stores_devices():
                self._withheld[info.id] = info
                info = replace(info, devices=())
            enrolled_ms = known.enrolled_at_ms if known else self._clock.wall_ms()
            info = replace(info, enrolled_at_ms=enrolled_ms)
            if known == info:
                return
            key = keys.node_info(info.id)
            unchanged = Precondition(key, self._replica.machine.mod_revision(key))
            try:
                events = await self._purge_events.build(known, info) if self._purge_events is not None else []
                change = Change(
                    puts=(PutRecord(key, info), *events), preconditions=(unchanged,), reason=f"node {info.id} enrols"
                )
                committed = await self._committer.commit(change, timeout_s=ENROL_TIMEOUT_S)
                await self._replica.wait_for(committed.revision, timeout_s=CATCH_UP_TIMEOUT_S)
                what = "changed" if known else "enrolled"
                logger.info("node {node} {} (zone {})", what, info.zone or "-", node=info.id)
                return
            except PreconditionFailed as error:
                await self._replica.wait_for(error.revision, timeout_s=CATCH_UP_TIMEOUT_S)
            except LeaseLost:
                assert self._purge_events is not None, "only events have a lease"
                self._purge_events.renew_lease()
            except NoSpace:
                if known is None or known.agent_id != info.agent_id:
                    raise
                self._put_off[info.id] = info
                return

    def _stores_devices(self) -> bool:
        return has_reached(feature_level_of(self._replica.machine), DEVICES_LEVEL)

    def _refuse_namesake(self, known: NodeInfo | None, info: NodeInfo, moved: bool) -> None:
        """The second of two agents waits until the first is silent."""
        shared = find_namesake(known, info, moved=moved)
        silence_s = self._heartbeats.find_silence_s(info.id)
        period_s = heartbeat_period_s(len(self._replica.machine.nodes), self._period_least_s)
        if known is None or not shared or silence_s is None or silence_s >= NAMESAKE_PERIODS * period_s:
            return
        words = f"another agent with the {shared} {info.id} is alive (at {known.address})"
        if self._was_refused_before(info, silence_s):
            self._on_namesake(info.id, f"{words}; the one at {info.address} is kept out")
        cure = "give this one its own CLOUDLESS_NODE_ID"
        if shared == "node id":
            raise NodeTaken(words, hint=f"{cure}, or stop the other")
        raise NodeTaken(
            words, hint=f"this is a copy of its machine: {cure}, an empty CLOUDLESS_DATA_DIR and a new token"
        )

    def _was_refused_before(self, info: NodeInfo, silence_s: float) -> bool:
        """Return whether the other one was heard since this one was refused first.

        Until then it may be this very machine before its reboot.
        """
        who = (info.id, info.agent_id, info.incarnation)
        now_s = self._clock.monotonic_s()
        if len(self._refused_s) >= NAMESAKES_MAX and who not in self._refused_s:
            del self._refused_s[next(iter(self._refused_s))]
        return now_s - silence_s > self._refused_s.setdefault(who, now_s)
