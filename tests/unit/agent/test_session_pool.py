"""Which coordinators an agent dials, over time: seeds that change, coordinators that come, move and are removed."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from random import Random
from typing import cast

import pytest

from cloudless.agent.config import AgentLimits
from cloudless.agent.coordinators.addresses import Seeds
from cloudless.agent.coordinators.assignments import AssignmentGate
from cloudless.agent.coordinators.session import EndKind
from cloudless.agent.coordinators.session_dependencies import SessionDependencies
from cloudless.agent.coordinators.session_pool import SessionPool
from cloudless.agent.coordinators.session_stream import StreamBroken
from cloudless.agent.state.journal import AgentState, Journal
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.cluster.heartbeat_period import SESSIONS_PER_AGENT
from cloudless.core.cluster.seeds.address_cache import AGE_MAX_MS, KnownCoordinator
from cloudless.core.cluster.seeds.endpoint_order import Endpoint
from cloudless.core.model import IdentityRecord, NodeInfo, Role, TaskObserved, TaskState
from cloudless.errors import BootstrapRefused
from cloudless.rpc.codec import to_message
from cloudless.rpc.v1 import agent_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.usage_pb2 import NodeUsage
from tests.harness.fixed_seeds import FixedSeeds
from tests.harness.virtual_time import VirtualClock, eventually, running, virtually

CLOCK = VirtualClock()


class MemoryJournal:
    takes_s = 0.0

    async def save_head(self, head: AgentState) -> None:
        await asyncio.sleep(self.takes_s)


@dataclass
class World:
    """Fake coordinators by address, and the data that they send. `dialled` lists the connection attempts in order."""

    at: dict[str, str] = field(default_factory=dict)
    told: dict[str, str] = field(default_factory=dict)
    clusters: dict[str, str] = field(default_factory=dict)
    refusing: set[str] = field(default_factory=set)
    dialled: list[str] = field(default_factory=list)
    mute: set[str] = field(default_factory=set)
    new_period_s: float = 0.0
    streams: list[Stream] = field(default_factory=list)
    beats: list[tuple[float, str]] = field(default_factory=list)
    frozen: set[str] = field(default_factory=set)
    useless: set[str] = field(default_factory=set)
    usages: int = 0
    infos: list[str] = field(default_factory=list)
    period_s: float = 1.0

    def longest_gap_s(self, since_s: float, without: str) -> float:
        """Return the longest time in which no coordinator but one heard the agent's heart."""
        times = [since_s, *(at_s for at_s, where in self.beats if at_s >= since_s and where != without)]
        return max(after - before for before, after in itertools.pairwise([*times, CLOCK.monotonic_s()]))

    def dial(self, address: str) -> Stream:
        self.dialled.append(address)
        stream = Stream(self, address)
        self.streams.append(stream)
        return stream

    def tell(self, dedup_key: dict[str, str]) -> None:
        """Change the list of coordinators and send it to every agent."""
        self.told = dedup_key
        for stream in self.streams:
            stream.queue.put_nowait(pb.CoordinatorMessage(coordinators=pb.CoordinatorList(coordinators=self.known())))

    def known(self) -> list[pb.KnownCoordinator]:
        return [pb.KnownCoordinator(id=id, address=address) for id, address in self.told.items()]

    def enrolled(self, revision: int, **revoked_at_ms: int) -> pb.EnrolledCoordinators:
        """Return the coordinators' identity records, by when each was revoked."""
        records = [
            IdentityRecord(name=name, role=Role.COORDINATOR, key_hashes=(name,), revoked_at_ms=at_ms)
            for name, at_ms in revoked_at_ms.items()
        ]
        return pb.EnrolledCoordinators(
            revision=revision, records=[to_message(record, objects_pb2.IdentityRecord) for record in records]
        )

    def die(self, address: str) -> None:
        del self.at[address]
        for stream in self.streams:
            if stream.address == address:
                stream.queue.put_nowait(None)


class Stream:
    """The agent's side of a session with the coordinator at an address."""

    def __init__(self, world: World, address: str) -> None:
        self._world = world
        self.address = address
        self.queue: asyncio.Queue[pb.CoordinatorMessage | None] = asyncio.Queue()

    async def write(self, message: pb.AgentMessage) -> None:
        if self.address not in self._world.at:
            raise StreamBroken("nobody listens")
        if message.WhichOneof("body") == "hello":
            if self.address in self._world.refusing:
                raise StreamBroken("refused", BootstrapRefused("node n1 belongs to cluster one, this is other"))
            welcome = pb.Welcome(
                coordinator_id=self._world.at[self.address],
                cluster_id=self._world.clusters.get(self.address, "one"),
                heartbeat_period_s=self._world.period_s,
                coordinators=self._world.known(),
            )
            self.queue.put_nowait(pb.CoordinatorMessage(welcome=welcome))
        elif message.WhichOneof("body") == "heartbeat" and self.address not in self._world.mute:
            self._world.beats.append((CLOCK.monotonic_s(), self.address))
            if self.address in self._world.frozen:
                return
            ack = pb.HeartbeatAck(
                sequence=message.heartbeat.sequence,
                heartbeat_period_s=self._world.new_period_s,
                cut_off=self.address in self._world.useless,
            )
            self.queue.put_nowait(pb.CoordinatorMessage(heartbeat_ack=ack))
        elif message.WhichOneof("body") == "reports":
            done = [pb.ReportsAck.Entry(task_id=one.task_id, sequence=one.sequence) for one in message.reports.reports]
            self.queue.put_nowait(pb.CoordinatorMessage(reports_ack=pb.ReportsAck(entries=done)))
        elif message.WhichOneof("body") == "info":
            self._world.infos.append(message.info.id)
        elif message.WhichOneof("body") == "usage":
            self._world.usages += 1
            await asyncio.sleep(0.1)  # it is there before its writer hears of that

    async def read(self) -> pb.CoordinatorMessage:
        message = await self.queue.get()
        if message is None:
            raise StreamBroken("ended")
        return message

    def cancel(self) -> None:
        return

    async def close(self) -> None:
        self._world.streams.remove(self)

    async def probe_tcp(self) -> bool:
        return self.address in self._world.at


class ChangingSeeds:
    """Seeds whose name becomes resolvable at a given time, and whose addresses the test can change."""

    def __init__(self, *endpoints: Endpoint) -> None:
        self._endpoints: tuple[Endpoint, ...] = ()
        self._coming = endpoints
        self.looked = 0

    def become(self, *endpoints: Endpoint) -> None:
        self._coming = endpoints

    def current(self) -> tuple[Endpoint, ...]:
        return self._endpoints

    async def refresh(self) -> bool:
        self.looked += 1
        await asyncio.sleep(0.05)
        before = self._endpoints
        self._endpoints = self._coming
        return before != self._endpoints

    def pause_s(self) -> float:
        return 5.0 if self.looked else 0.0

    def problems(self) -> Mapping[str, str]:
        return {}


async def measure() -> NodeUsage:
    return NodeUsage(node_id="n1")


def linking(
    world: World,
    seeds: Seeds,
    head: AgentState | None = None,
    dial: Callable[[str], Stream] | None = None,
    seed: int = 7,
    reports: ReportBuffer | None = None,
    info: Callable[[], NodeInfo] = lambda: NodeInfo(id="n1"),
) -> tuple[SessionPool, AssignmentGate]:
    gate = AssignmentGate(head or AgentState(), cast("Journal", MemoryJournal()), "n1")
    limits = AgentLimits()
    parts = SessionDependencies(
        info=info, limits=limits, clock=CLOCK, random=Random(seed),
        dial=dial or world.dial, gate=gate, runner=cast("TaskRunner", None), reports=reports or ReportBuffer(),
        on_round_trip=lambda seconds: None, on_refused=lambda kind: None, on_resent=lambda count: None,
        measure=measure,
    )  # fmt: skip
    return SessionPool(seeds, parts), gate


def both_up(links: SessionPool) -> bool:
    return links.primary is not None and links.count_warm() == 1


THREE = {"c1": "a:1", "c2": "b:1", "c3": "c:1"}
AT = {address: id for id, address in THREE.items()}


@virtually
async def test_an_agent_whose_seeds_are_all_gone_comes_back_by_what_it_learned() -> None:
    world = World(dict(AT), dict(THREE))
    links, gate = linking(world, FixedSeeds(["a:1"]))
    async with running(links.run()):
        await eventually(lambda: both_up(links))
    assert {one.id: one.address for one in gate.head.coordinators} == THREE
    world.die("a:1")
    again, _ = linking(world, FixedSeeds(["a:1", "gone:1"]), gate.head)
    async with running(again.run()):
        await eventually(lambda: both_up(again))


@virtually
async def test_what_an_agent_says_as_it_leaves_is_known_when_it_has_left_if_somebody_answers() -> None:
    world, facts = World(dict(AT), dict(THREE)), [NodeInfo(id="n1")]
    links, _ = linking(world, FixedSeeds(["a:1"]), info=lambda: facts[-1])
    assert not await links.publish_node_info(1.0)
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        await eventually(lambda: world.infos == ["n1"])  # sent on promotion
        world.infos.clear()
        facts.append(NodeInfo(id="n1", restarting=True))
        assert await links.publish_node_info(1.0)
        assert world.infos == ["n1"]
        world.frozen = set(AT)
        assert not await links.publish_node_info(1.0)


@virtually
async def test_what_was_learned_long_ago_is_not_dialled() -> None:
    world = World(dict(AT), dict(THREE))
    old = AgentState(cluster_id="one", coordinators=(KnownCoordinator("c2", "b:1", CLOCK.wall_ms() - AGE_MAX_MS - 1),))
    links, _ = linking(world, FixedSeeds(["gone:1"]), old)
    async with running(links.run()):
        await asyncio.sleep(60)
    assert set(world.dialled) == {"gone:1"}


@virtually
async def test_a_new_coordinator_is_discovered_and_dialed_immediately_when_needed() -> None:
    world = World({"a:1": "c1"}, {"c1": "a:1"})
    links, _ = linking(world, FixedSeeds(["a:1"]))
    async with running(links.run()):
        await eventually(lambda: links.primary is not None)
        world.at["b:1"] = "c2"
        world.tell({"c1": "a:1", "c2": "b:1"})
        assert await eventually(lambda: both_up(links)) < 1.0


@virtually
async def test_one_that_moved_is_dialled_at_its_new_address_and_no_longer_at_the_old() -> None:
    world = World(dict(AT), dict(THREE))
    links, _ = linking(world, FixedSeeds(["a:1"]))
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        world.die("c:1")
        world.at["z:1"] = "c3"
        world.tell(THREE | {"c3": "z:1"})
        world.die("b:1")
        await eventually(lambda: both_up(links))
        began = len(world.dialled)
        world.die("a:1")
        await asyncio.sleep(30)
        assert "c:1" not in world.dialled[began:]
        assert links.primary is not None
        assert links.primary.address == "z:1"


@virtually
async def test_a_removed_coordinator_is_dialled_no_more_even_where_a_seed_names_it() -> None:
    """By another name too: who answered there is remembered."""
    world = World({"a:1": "c1", "b:1": "c2", "seed:1": "c3"})
    links, _ = linking(world, FixedSeeds(["a:1", "seed:1"]))
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        assert sorted(world.dialled) == ["a:1", "seed:1"]
        world.tell(THREE)
        await asyncio.sleep(1)
        world.tell({"c1": "a:1", "c2": "b:1"})
        world.die("seed:1")
        await eventually(lambda: world.dialled[-1] == "b:1")
        await eventually(lambda: both_up(links))
        world.die("b:1")
        began = len(world.dialled)
        await asyncio.sleep(120)
        assert set(world.dialled[began:]) == {"b:1"}


@virtually
async def test_an_agent_without_any_coordinator_tries_even_removed_ones() -> None:
    world = World(dict(AT), dict(THREE))
    links, _ = linking(world, FixedSeeds(["c:1"]))
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        world.tell({"c1": "a:1", "c2": "b:1"})
        await asyncio.sleep(1)
        world.at["c:1"] = "c3"
        world.told = {"c3": "c:1"}
        for address in ("a:1", "b:1"):
            world.die(address)
        await eventually(lambda: links.primary is not None and links.primary.coordinator_id == "c3")


@virtually
async def test_a_revoked_coordinator_is_followed_no_more_and_not_dialled_again() -> None:
    """The other session reports the revocation. The revoked coordinator's data is ignored, even if it looks newer."""
    world = World(dict(AT), dict(THREE))
    links, gate = linking(world, FixedSeeds(["a:1", "b:1", "c:1"]))
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        assert links.primary is not None
        revoked = links.primary
        (other,) = [stream for stream in world.streams if stream.address != revoked.address]
        (own,) = [stream for stream in world.streams if stream.address == revoked.address]
        told = world.enrolled(5, **{id: int(id == revoked.coordinator_id) for id in THREE})
        other.queue.put_nowait(pb.CoordinatorMessage(enrolled=told))
        await eventually(lambda: gate.head.enrolled.revision == 5)
        own.queue.put_nowait(pb.CoordinatorMessage(enrolled=world.enrolled(99, **dict.fromkeys(THREE, 0))))
        await eventually(lambda: links.ends[EndKind.REVOKED] == 1)
        assert gate.head.enrolled.revision == 5
        await eventually(lambda: both_up(links))
        began = len(world.dialled)
        world.die(other.address)
        await asyncio.sleep(300)
        assert revoked.address not in world.dialled[began:]
    again, _ = linking(world, FixedSeeds([revoked.address]), replace(gate.head, coordinators=()))
    async with running(again.run()):
        await asyncio.sleep(60)
        assert again.primary is None
        assert again.ends[EndKind.REVOKED] > 0


@virtually
async def test_names_are_looked_up_while_an_address_is_sought_and_not_while_both_sessions_stand() -> None:
    world = World(dict(AT), {})
    seeds = ChangingSeeds(Endpoint("a:1"), Endpoint("b:1"))
    links, _ = linking(world, seeds)
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        looked = seeds.looked
        await asyncio.sleep(600)
        assert seeds.looked <= looked + 1
        seeds.become(Endpoint("c:1"))
        world.die("a:1")
        assert await eventually(lambda: both_up(links)) < 10


@virtually
async def test_a_name_that_cannot_be_looked_up_yet_is_looked_up_again_until_it_can() -> None:
    world = World(dict(AT), {})
    seeds = ChangingSeeds()
    links, _ = linking(world, seeds)
    async with running(links.run()):
        await asyncio.sleep(20)
        assert seeds.looked > 2
        assert not world.dialled
        seeds.become(Endpoint("a:1"), Endpoint("b:1"))
        await eventually(lambda: both_up(links))


@virtually
async def test_a_lookup_that_hangs_holds_up_no_dial_to_known_addresses_for_long() -> None:
    class Hanging(ChangingSeeds):
        async def refresh(self) -> bool:
            await asyncio.sleep(3600)
            return False

    world = World(dict(AT), dict(THREE))
    known = tuple(KnownCoordinator(id, address, CLOCK.wall_ms()) for id, address in THREE.items())
    links, _ = linking(world, Hanging(), AgentState(cluster_id="one", coordinators=known))
    async with running(links.run()):
        assert await eventually(lambda: both_up(links)) < AgentLimits().seeds_first_wait_s + 0.5


@virtually
async def test_better_priorities_are_dialled_first_and_the_others_when_those_fail() -> None:
    world = World(dict(AT), {})
    seeds = ChangingSeeds(Endpoint("c:1", 20), Endpoint("a:1", 10), Endpoint("b:1", 10))
    links, _ = linking(world, seeds)
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        assert sorted(world.dialled) == ["a:1", "b:1"]
        world.die("a:1")
        await eventually(lambda: world.dialled[-1] == "c:1")
        await eventually(lambda: both_up(links))


@virtually
async def test_coordinators_of_another_cluster_are_rejected_whichever_side_detects_it_first() -> None:
    world = World(dict(AT), {}, clusters={"b:1": "other"}, refusing={"c:1"})
    links, gate = linking(world, FixedSeeds(["a:1", "b:1", "c:1"]), AgentState(cluster_id="one"))
    async with running(links.run()):
        await eventually(lambda: links.primary is not None and links.ends[EndKind.FOREIGN] >= 2)
        assert links.primary is not None
        assert links.primary.address == "a:1"
        began = len(world.dialled)
        await asyncio.sleep(10)
        assert len(world.dialled) - began <= 2, "strangers are left alone for a while"
    assert gate.head.cluster_id == "one"


@virtually
async def test_with_a_primary_a_dead_coordinator_is_tried_ever_more_seldom_and_found_soon_once_needed() -> None:
    """Thousands that knock every second would keep a slow one slow."""
    world = World({"a:1": "c1"}, {})
    links, _ = linking(world, FixedSeeds(["a:1", "b:1"]))
    async with running(links.run()):
        await eventually(lambda: links.primary is not None)
        await asyncio.sleep(60)
        began = len(world.dialled)
        await asyncio.sleep(600)
        assert 30 < len(world.dialled) - began < 200
        world.at["b:1"] = "c2"
        world.die("a:1")
        assert await eventually(lambda: links.primary is not None) < AgentLimits().retry_max_s + 0.5


@virtually
async def test_a_coordinator_that_is_slow_to_answer_is_given_more_time_with_each_try() -> None:
    world = World({"a:1": "c1"}, {})
    times: list[tuple[float, float]] = []

    class Slow(Stream):
        async def write(self, message: pb.AgentMessage) -> None:
            began_s = CLOCK.monotonic_s()
            try:
                await asyncio.sleep(3.0)
            finally:
                times.append((began_s, CLOCK.monotonic_s()))
            await super().write(message)

    def dial(address: str) -> Stream:
        world.streams.append(Slow(world, address))
        return world.streams[-1]

    links, _ = linking(world, FixedSeeds(["a:1"]), dial=dial)
    async with running(links.run()):
        await eventually(lambda: links.primary is not None)
    assert times[0][1] - times[0][0] < 2.0, "the first try is given up early"
    assert times[1][1] - times[1][0] >= 2.9, "the second is not"


@virtually
async def test_where_no_machine_takes_connections_every_try_is_as_short_as_the_first() -> None:
    """A host that was switched off must not keep a session's place for longer with each try."""
    times: list[tuple[float, float]] = []
    world = World()

    class Nowhere(Stream):
        async def write(self, message: pb.AgentMessage) -> None:
            began_s = CLOCK.monotonic_s()
            try:
                await asyncio.sleep(3600)
            finally:
                times.append((began_s, CLOCK.monotonic_s()))

        async def probe_tcp(self) -> bool:
            await asyncio.sleep(3600)
            return False

    def dial(address: str) -> Stream:
        world.streams.append(Nowhere(world, address))
        return world.streams[-1]

    links, _ = linking(world, FixedSeeds(["a:1"]), dial=dial)
    async with running(links.run()):
        await asyncio.sleep(300)
    limits = AgentLimits()
    assert all(ended - began <= limits.connect_timeout_s + 0.01 for began, ended in times)
    pauses = [began - ended for (_, ended), (began, _) in itertools.pairwise(times)]
    assert max(pauses) <= limits.retry_max_s + 0.01


@virtually
async def test_a_coordinator_cut_off_from_its_store_is_left_for_another_and_kept_where_there_is_none() -> None:
    world = World({"a:1": "c1"}, {})
    links, _ = linking(world, FixedSeeds(["a:1", "b:1"]))
    heard: list[float] = []
    links._parts = replace(links._parts, on_heard=lambda asked_s: heard.append(CLOCK.monotonic_s()))
    async with running(links.run()):
        await eventually(lambda: links.primary is not None)
        world.useless.add("a:1")
        await asyncio.sleep(5)
        told_s = CLOCK.monotonic_s()
        await asyncio.sleep(60)
        assert links.primary is not None, "there is no other: leaving it would gain nothing"
        assert not links.ends[EndKind.SHED]
        assert heard[-1] <= told_s, "it does not serve us: tasks that are to stop without a coordinator stop"
        world.useless.clear()
        await asyncio.sleep(2)
        assert heard[-1] > told_s
        world.useless.add("a:1")
        world.at["b:1"] = "c2"
        await eventually(lambda: links.primary is not None and links.primary.coordinator_id == "c2")
        assert links.ends[EndKind.SHED] == 1


@virtually
async def test_an_answer_counts_from_when_it_was_asked_for_and_as_old_as_what_its_coordinator_knows() -> None:
    """Else a task that is to stop without a coordinator would run longer than it may."""
    world = World({"a:1": "c1"}, {"c1": "a:1"})
    links, _ = linking(world, FixedSeeds(["a:1"]))
    heard: list[float] = []
    links._parts = replace(links._parts, on_heard=heard.append)
    async with running(links.run()):
        await eventually(lambda: len(heard) > 3)
        beats = [round(at_s, 3) for at_s, _ in world.beats]
        assert {round(at_s, 3) for at_s in heard[1:]} <= set(beats)
        world.frozen.add("a:1")
        asked_s = CLOCK.monotonic_s()
        world.tell({"c1": "a:1"})
        await asyncio.sleep(2)
        assert heard[-1] == 0.0, "it was not asked for"
        late = pb.HeartbeatAck(sequence=links._open[0]._sequence - 1)
        world.streams[0].queue.put_nowait(pb.CoordinatorMessage(heartbeat_ack=late))
        await asyncio.sleep(0.1)
        assert asked_s <= heard[-1] < CLOCK.monotonic_s() - 0.5
        world.streams[0].queue.put_nowait(
            pb.CoordinatorMessage(heartbeat_ack=pb.HeartbeatAck(sequence=links._open[0]._sequence, behind_s=1e9))
        )
        await asyncio.sleep(0.1)
        assert heard[-1] == 0.0


@virtually
async def test_with_both_cut_off_the_rest_is_asked_only_if_it_can_be_a_quorum() -> None:
    for count, finds in ((3, False), (4, False), (5, True)):
        all_of_them = {f"c{n}": f"host-{n}:1" for n in range(1, count + 1)}
        world = World({address: id for id, address in all_of_them.items()}, all_of_them)
        links, _ = linking(world, FixedSeeds(["host-1:1", "host-2:1"]))
        async with running(links.run()):
            await eventually(lambda links=links: both_up(links))  # type: ignore[misc]
            held = {one.address for one in links._open}
            world.useless |= held if finds else set(world.at)
            await asyncio.sleep(30)
            assert ({one.address for one in links._open} & held == set()) is finds
            assert links.ends[EndKind.SHED] == (2 if finds else 0)


@pytest.mark.extended
@virtually
async def test_in_a_large_cluster_the_second_session_is_dialed_after_a_random_delay_and_the_first_immediately() -> None:
    """A coordinator's end sends a part of thousands of agents to the others."""
    waits: list[float] = []
    for seed in range(40):
        world = World(dict(AT), dict(THREE), period_s=6.0)
        links, _ = linking(world, FixedSeeds(["a:1"]), seed=seed)
        async with running(links.run()):

            async def until(ends: int, up: Callable[[SessionPool], bool], links: SessionPool = links) -> float:
                return await eventually(lambda: links.ends[EndKind.BROKEN] == ends and up(links))

            await until(0, both_up)
            world.die(next(one.address for one in links._open if one is not links.primary))
            waits.append(await until(1, both_up))
            for stream in list(world.streams):
                stream.queue.put_nowait(None)
            assert await until(3, lambda links: links.primary is not None) < 1.0
    spread_s = AgentLimits().second_spread * (6.0 - AgentLimits().heartbeat_period_default_s)
    assert max(waits) <= spread_s + 0.5
    assert min(waits) < spread_s / 4
    assert max(waits) > spread_s / 2


@virtually
async def test_an_unresponsive_primary_is_kept_only_until_another_coordinator_is_available() -> None:
    """When a coordinator is slow because of its many agents, all of them coming again would keep it so."""
    world = World({"a:1": "c1"}, {})
    links, _ = linking(world, FixedSeeds(["a:1", "b:1"]))
    async with running(links.run()):
        await eventually(lambda: links.primary is not None)
        world.mute.add("a:1")
        await asyncio.sleep(8)
        assert links.primary is not None
        assert not links.ends[EndKind.SILENT]
        world.at["b:1"] = "c2"
        await eventually(lambda: links.primary is not None and links.primary.coordinator_id == "c2")
        assert links.ends[EndKind.SILENT] == 1


@virtually
async def test_one_that_answers_too_late_is_tried_ever_more_seldom_even_by_who_has_nobody() -> None:
    dialled: list[float] = []

    class Stuck(Stream):
        async def write(self, message: pb.AgentMessage) -> None:
            await asyncio.sleep(3600)

    world = World({"a:1": "c1"})

    def dial(address: str) -> Stream:
        dialled.append(CLOCK.monotonic_s())
        world.streams.append(Stuck(world, address))
        return world.streams[-1]

    links, _ = linking(world, FixedSeeds(["a:1"]), dial=dial)
    async with running(links.run()):
        await asyncio.sleep(120)
        began = len(dialled)
        await asyncio.sleep(600)
        limits = AgentLimits()
        longest_s = limits.retry_late_max_s + limits.connect_timeout_max_s
        assert 600 / longest_s <= len(dialled) - began <= 600 / limits.connect_timeout_max_s


@virtually
async def test_an_agent_uses_the_latest_heartbeat_interval_that_it_received() -> None:
    world = World({"a:1": "c1"}, {})
    links, _ = linking(world, FixedSeeds(["a:1"]))
    async with running(links.run()):
        await eventually(lambda: len(world.beats) > 3)
        world.new_period_s = 5.0
        await asyncio.sleep(6)
        began = len(world.beats)
        await asyncio.sleep(50)
        assert 9 <= len(world.beats) - began <= 14
        assert links.primary is not None


@pytest.mark.parametrize("period_s", [1.0, 6.0])
@pytest.mark.parametrize("how", ["cut off", "frozen"])
@virtually
async def test_an_agent_is_heard_of_in_time_though_one_coordinator_is_lost(how: str, period_s: float) -> None:
    """Whichever of the two it is: the others hear this agent well within `SILENT_PERIODS`, and soon two of them do."""
    for number in range(2):
        world = World(dict(AT), dict(THREE), period_s=period_s)
        links, _ = linking(world, FixedSeeds(list(AT)))
        async with running(links.run()):
            await eventually(lambda links=links: both_up(links))  # type: ignore[misc]
            await asyncio.sleep(5 * period_s)
            first, second = (stream.address for stream in world.streams)
            victim = (first, second)[number]
            began_s = CLOCK.monotonic_s()
            if how == "cut off":
                world.die(victim)
            else:
                world.frozen.add(victim)
            await asyncio.sleep(30 * period_s)
            assert world.longest_gap_s(began_s, without=victim) <= SESSIONS_PER_AGENT * period_s
            late_s = began_s + 6 * period_s
            assert len({where for at_s, where in world.beats if at_s > late_s} - {victim}) == 2


@virtually
async def test_in_a_large_cluster_an_agent_says_one_heartbeat_a_period_whether_to_two_coordinators_or_to_one() -> None:
    for at in (AT, {"a:1": "c1"}):
        world = World(dict(at), {}, period_s=5.0)
        links, _ = linking(world, FixedSeeds(list(at)))
        async with running(links.run()):
            await asyncio.sleep(60)
            began = len(world.beats)
            await asyncio.sleep(500)
            said = Counter(where for _, where in world.beats[began:])
        assert 100 <= said.total() <= 112
        assert max(said.values()) - min(said.values()) <= 4


@virtually
async def test_what_else_is_said_does_for_a_heartbeat() -> None:
    """An agent with much to report is heard of by that; to the second coordinator it beats half as often."""
    world, reports = World(dict(AT), dict(THREE)), ReportBuffer()
    links, _ = linking(world, FixedSeeds(list(AT)), reports=reports)
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        assert links.primary is not None
        at, began = links.primary.address, len(world.beats)
        await asyncio.sleep(60)
        quiet = Counter(where for _, where in world.beats[began:])
        began = len(world.beats)
        for sequence in range(120):
            reports.put(TaskObserved(task_id="t1", node_id="n1", sequence=sequence + 1, state=TaskState.RUNNING))
            await asyncio.sleep(0.5)
        busy = Counter(where for _, where in world.beats[began:])
    assert 60 <= quiet.pop(at) <= 67
    assert busy.pop(at, 0) <= 2, "every report was answered"
    assert all(30 <= count <= 34 for count in (*quiet.values(), *busy.values()))


@virtually
async def test_consecutive_requests_for_node_usage_each_get_a_response() -> None:
    world = World(dict(AT), dict(THREE))
    links, _ = linking(world, FixedSeeds(list(AT)))
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        (stream,) = [one for one in world.streams if links.primary and one.address == links.primary.address]
        for answered in (1, 2):
            stream.queue.put_nowait(pb.CoordinatorMessage(usage_asked=pb.UsageAsked()))
            await eventually(lambda answered=answered: world.usages == answered)  # type: ignore[misc]


@virtually
async def test_heartbeats_of_agents_that_connected_together_do_not_stay_synchronized() -> None:
    worlds = [World(dict(AT), dict(THREE)) for _ in range(10)]
    links = [linking(world, FixedSeeds(list(AT)), seed=number)[0] for number, world in enumerate(worlds)]
    async with contextlib.AsyncExitStack() as stack:
        for one in links:
            await stack.enter_async_context(running(one.run()))
        await asyncio.sleep(60)
        last_s = [max(at_s for at_s, _ in world.beats) for world in worlds]
    assert max(last_s) - min(last_s) > 0.3
    assert all(at_s < 0.1 for world in worlds for at_s in [world.beats[0][0] - min(w.beats[0][0] for w in worlds)])


@virtually
async def test_an_agent_finds_coordinators_that_freed_the_common_ports_while_it_was_offline() -> None:
    world = World({"a:7380": "c1", "b:7380": "c2"}, {"c1": "a:7380", "c2": "b:7380", "c3": "c:7380"})
    links, _ = linking(world, FixedSeeds(["a:8080"]))
    async with running(links.run()):
        await eventually(lambda: both_up(links))
        assert sorted(links.addresses()) == ["a:7380", "b:7380", "c:7380"]


@virtually
async def test_a_connected_agent_does_not_dial_the_uncommon_port() -> None:
    world = World({"a:8080": "c1"}, {"c1": "a:8080"})
    links, _ = linking(world, FixedSeeds(["a:8080"]))
    async with running(links.run()):
        await eventually(lambda: links.primary is not None)
        world.dialled.clear()
        await asyncio.sleep(60)
    assert world.dialled == []


@virtually
async def test_a_promoted_session_sends_the_node_information_even_if_it_equals_the_hello() -> None:
    world = World(at={"a:1": "a", "b:1": "b"})
    pool, _ = linking(world, FixedSeeds(("a:1", "b:1")))
    async with running(pool.run()):
        await eventually(lambda: both_up(pool))
        await asyncio.sleep(1)
        world.infos.clear()
        world.die(pool.primary.address)
        await eventually(lambda: world.infos == ["n1"])


@virtually
async def test_the_node_information_is_sent_again_after_an_outdated_hello() -> None:
    world, reports, current = World(at={"a:1": "a", "b:1": "b"}), ReportBuffer(), [NodeInfo(id="older")]

    class SlowHello(Stream):
        async def write(self, message):
            if message.HasField("hello") and self is not world.streams[0]:
                await eventually(lambda: pool.primary is not None)
                current[0] = NodeInfo(id="newer")
                reports.changed.set()
                await eventually(lambda: "newer" in world.infos)
                world.infos.append(message.hello.info.id)
            await super().write(message)

    def dial(address):
        world.streams.append(SlowHello(world, address))
        return world.streams[-1]

    pool, _ = linking(world, FixedSeeds(("a:1", "b:1")), dial=dial, reports=reports, info=lambda: current[0])
    async with running(pool.run()):
        await eventually(lambda: world.infos[-3:] == ["newer", "older", "newer"])
