"""A link between coordinators: up while the one that is meant answers, lost when it no longer does."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from unittest.mock import Mock

from loguru import logger

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.cluster.peers.heartbeat_connections import HeartbeatPayload, Link, Peers, PeerSettings
from cloudless.coordinator.cluster.peers.heartbeat_stream import LinkBroken
from cloudless.coordinator.cluster.peers.raft_progress import ProgressTable
from cloudless.coordinator.state.idempotency_record_buffer import UnrecordedRequests
from cloudless.core import keys
from cloudless.core.model import CoordinatorRecord, RequestRecord
from cloudless.ports import Delete, Txn
from cloudless.rpc.v1 import peer_pb2 as pb
from tests.harness.virtual_time import VirtualClock, eventually, running, virtually
from tests.unit.coordinator.leading import leading

CLOCK = VirtualClock()


class Door:
    """An address: `who` answers there, nobody if that is empty."""

    def __init__(self, who: str) -> None:
        self.who = who
        self.beats = 0

    def dial(self, address: str) -> Stream:
        return Stream(self)


class Stream:
    def __init__(self, door: Door) -> None:
        self._door = door
        self._answers: asyncio.Queue[pb.PeerBeatAck] = asyncio.Queue()
        self.ended = asyncio.Event()

    async def write(self, beat: pb.PeerBeat) -> None:
        if not self._door.who:
            raise LinkBroken("nobody listens")
        self._door.beats += 1
        self._answers.put_nowait(pb.PeerBeatAck(coordinator_id=self._door.who, sequence=beat.sequence))

    async def read(self) -> pb.PeerBeatAck:
        return await self._answers.get()

    async def close(self) -> None:
        return


def link_through(door: Door) -> Link:
    news = HeartbeatPayload("c1", HeartbeatTable(CLOCK), ProgressTable(), str, CLOCK, 2.0)
    return Link("c2", "lb:1", news, CLOCK, lambda: None, PeerSettings(), door.dial)


@virtually
async def test_an_address_that_leads_to_somebody_else_makes_nobody_look_alive_and_accuses_nobody() -> None:
    door = Door("c1")
    link = link_through(door)
    async with running(link.run()):
        await asyncio.sleep(30)
        assert not link.up
        door.who = "c2"
        await eventually(lambda: link.up)
        door.who = "c3"
        await eventually(lambda: not link.up)
        await asyncio.sleep(30)
        assert not link.up
        assert not link.lost
        door.who = ""
        await asyncio.sleep(30)
        assert not link.lost


@virtually
async def test_only_a_leader_and_urgent_news_are_worth_many_beats() -> None:
    door = Door("c2")
    link = link_through(door)

    async def beats_in(seconds: float) -> int:
        before = door.beats
        await asyncio.sleep(seconds)
        return door.beats - before

    async with running(link.run()):
        await eventually(lambda: link.up)
        assert 9 <= await beats_in(10) <= 11
        link.to_leader = True
        assert 38 <= await beats_in(10) <= 41
        link.to_leader = False
        unrecorded = UnrecordedRequests(Mock(), Mock(), CLOCK)
        link._payload = replace(link._payload, unrecorded=unrecorded)
        assert 9 <= await beats_in(10) <= 11
        unrecorded.add_local(RequestRecord(id="r1", fingerprint="f"), revision=7)
        assert 1 <= await beats_in(0.3) <= 2, "told before a client asks here what it asked there"


@virtually
async def test_a_missing_backup_reaches_the_other_coordinators() -> None:
    holder = HeartbeatPayload(
        "c1", HeartbeatTable(CLOCK), ProgressTable(), str, CLOCK, 2.0, missing_backup=lambda: "b1"
    )
    other = HeartbeatPayload("c2", HeartbeatTable(CLOCK), ProgressTable(), str, CLOCK, 2.0)
    other.process(holder.fill(pb.PeerBeatAck(), 1, "c2"))
    assert other.recent_statuses()["c1"].missing_backup == "b1"


@virtually
async def test_what_the_others_say_counts_while_it_is_news() -> None:
    news = HeartbeatPayload("c1", HeartbeatTable(CLOCK), ProgressTable(), str, CLOCK, 2.0, lambda: 3)
    assert news.fill(pb.PeerBeat(), 1, "c2").tasks_unplaced == 3
    news.process(pb.PeerBeat(coordinator_id="c2", ailment="has no etcd", tasks_unplaced=5))
    assert news.health_problems() == {"c2": "has no etcd"}
    assert [told.tasks_unplaced for told in news.recent_statuses().values()] == [5]
    await asyncio.sleep(3)
    assert news.health_problems() == {}
    assert news.recent_statuses() == {}


@virtually
async def test_a_link_that_was_up_is_lost_when_nobody_answers_any_more() -> None:
    door = Door("c2")
    link = link_through(door)
    async with running(link.run()):
        await eventually(lambda: link.up)
        door.who = ""
        assert await eventually(lambda: link.lost) < 2.0
        door.who = "c2"
        await eventually(lambda: link.up and not link.lost)


@virtually
async def test_a_coordinator_that_is_lost_is_one_line_in_the_others_logs_with_its_name() -> None:
    lines: list[str] = []
    sink = logger.add(lambda message: lines.append(str(message)), format="{message}", level="WARNING")
    async with leading() as cluster:
        heard = HeartbeatTable(CLOCK)
        peers = Peers(
            "c1", cluster.store, cluster.replica, heard, CLOCK, lease_id=int, voters=frozenset, dial=Door("c2").dial
        )
        async with running(peers.run()):
            await cluster.put(keys.coordinator("c2"), CoordinatorRecord(id="c2"))
            await cluster.memory.txn(Txn(then=(Delete(keys.coordinator("c2")),)), timeout_s=1)
            await CLOCK.sleep(600)
    logger.remove(sink)
    assert lines == ["lost contact with coordinator c2: it has stopped, crashed or become unreachable\n"]
