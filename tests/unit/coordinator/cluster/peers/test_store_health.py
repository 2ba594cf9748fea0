"""All coordinators report a problem with one coordinator's store."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless.adapters.etcd_process.logfile import summarize_line
from cloudless.adapters.etcd_process.supervisor import MemberState, Phase
from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.cluster.peers.heartbeat_connections import HeartbeatPayload
from cloudless.coordinator.cluster.peers.raft_progress import ProgressTable
from cloudless.coordinator.cluster.peers.store_health import describe_health_problem
from cloudless.core.cluster.membership.stale_member_detection import MemberProgress
from cloudless.rpc.v1.peer_pb2 import PeerBeat, PeerBeatAck
from tests.harness.virtual_time import VirtualClock, virtually

DOWN = MemberState(phase=Phase.BACKOFF, last_exit="exit code 2", restarts=3, last_words="no space left on device")


@pytest.mark.parametrize(
    ("member", "staleness_s", "said"),
    [
        (MemberState(phase=Phase.RUNNING), 2.9, ""),
        (MemberState(phase=Phase.RUNNING), 7.2, "has stale data after losing contact with etcd for 7 s"),
        (
            DOWN,
            0.0,
            "has no working etcd member: the etcd process is not running "
            "(last exit: exit code 2; restarts: 3): no space left on device",
        ),
    ],
)
def test_a_health_problem_is_described_in_a_message(member: MemberState, staleness_s: float, said: str) -> None:
    assert describe_health_problem(member, staleness_s) == said


@pytest.mark.parametrize("end", ['","stacktrace":"main.main"}', '","stac', ""])
def test_a_line_of_the_etcd_log_is_reduced_to_its_message_and_error(end: str) -> None:
    line = r'{"level":"fatal","caller":"a.go:1","msg":"failed to read \"WAL\"","error":"no space left on device' + end
    assert summarize_line(line) == 'failed to read "WAL": no space left on device'
    assert summarize_line("panic: " + end) == "panic: " + end


def test_long_output_is_shortened_at_the_end_of_a_word() -> None:
    assert describe_health_problem(replace(DOWN, last_words="failure " * 50), 0.0).endswith(" failure …")


def build_news(own_id: str, clock: VirtualClock, said: list[str]) -> HeartbeatPayload:
    return HeartbeatPayload(own_id, HeartbeatTable(clock), ProgressTable(), lambda: said[0], clock, 2.0)


@virtually
async def test_a_health_problem_is_reported_to_peers_until_it_is_resolved_or_heartbeats_stop() -> None:
    clock, said = VirtualClock(), ["is ill"]
    ill, well = build_news("c1", clock, said), build_news("c2", clock, [""])
    well.process(ill.fill(PeerBeat(), 1, "well"))
    assert well.health_problems() == ill.health_problems() == {"c1": "is ill"}
    said[0] = ""
    well.process(ill.fill(PeerBeatAck(), 2, "well"))
    assert well.health_problems() == ill.health_problems() == {}
    said[0] = "is ill again"
    well.process(ill.fill(PeerBeat(), 3, "well"))
    await clock.sleep(2.5)
    assert well.health_problems() == {}


@virtually
async def test_a_heartbeat_reports_the_progress_of_the_senders_member() -> None:
    clock = VirtualClock()
    one, other = build_news("c1", clock, [""]), build_news("c2", clock, [""])
    other.process(one.fill(PeerBeat(), 1, "other"))
    assert other.progress.reached == {}, "not known yet"
    one.progress.own = MemberProgress("a1", 7)
    other.process(one.fill(PeerBeat(), 2, "other"))
    assert other.progress.reached == {"c1": MemberProgress("a1", 7)}


@virtually
async def test_callers_that_make_names_up_fill_no_memory() -> None:
    clock = VirtualClock()
    news = build_news("c1", clock, [""])
    for number in range(1000):
        beat = PeerBeat(coordinator_id=f"made-up-{number}", ailment="is ill")
        beat.progress.member_id = 1
        news.process(beat)
    assert len(news.peer_statuses) <= 16
    assert len(news.progress.reached) <= 16
