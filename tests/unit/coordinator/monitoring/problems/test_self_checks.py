"""The problems that coordinators and agents detect about themselves."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.adapters.etcd_process.supervisor import MemberState
from cloudless.adapters.host.disk_stats import DiskSpace
from cloudless.agent.state.self_check import SelfCheck as AgentSelfCheck
from cloudless.coordinator.cluster.peers.problem_exchange import ProblemExchange
from cloudless.coordinator.monitoring.problems import self_check
from cloudless.coordinator.state.failure_backoff import FailureBackoff
from cloudless.core.identity.certificate_renewal import Validity
from cloudless.core.monitoring.doctor import has_trouble
from cloudless.core.monitoring.doctor.problem_rules import merge_problems
from cloudless.core.monitoring.problems.coordinator_checks import Measurements, check_coordinator
from cloudless.core.monitoring.problems.coordinator_problems import Observations, list_self_reported
from cloudless.errors import HostNotReady
from cloudless.rpc.v1 import peer_pb2
from cloudless.rpc.v1.peer_pb2 import PeerBeat
from tests.unit.coordinator.monitoring.problems.self_checks_fixtures import Clock
from tests.unit.core.monitoring.problems.shop import NOW_MS, Shop

GIB = 1 << 30
HOUR_MS = 3_600_000


@pytest.fixture
def coordinators(tmp_path, monkeypatch):
    monkeypatch.setattr(self_check, "measure_space", lambda path: DiskSpace(GIB, GIB, 0, 0))
    return [
        self_check.SelfCheck(
            own_id=name,
            data_dir=tmp_path,
            clock=clock,
            exchange=ProblemExchange(name, clock),
            quota=SimpleNamespace(in_use_bytes=0, quota_bytes=GIB, hours_left=None),
            backoff=FailureBackoff(clock),
            get_member=MemberState,
            find_certificate=lambda: None,
        )
        for name, clock in (("c1", Clock()), ("c2", Clock()), ("c3", Clock()))
    ]


async def advance(coordinators, duration_s=10):
    """Exchange heartbeats, and return the start time of each problem, on which all coordinators must agree."""
    for _ in range(duration_s // 10):
        for sender in coordinators:
            sender.clock.now_s += 10
        for sender in coordinators:
            await sender.check()
            beat = PeerBeat(coordinator_id=sender.own_id)
            sender.exchange.add_to_heartbeat(beat)
            for receiver in coordinators:
                if receiver is not sender:
                    receiver.exchange.handle_heartbeat(beat)
    (problems,) = {coordinator.exchange.list_problems() for coordinator in coordinators}
    return {problem.id: problem.since_ms for problem in problems}


@pytest.mark.parametrize(
    ("measured", "codes"),
    [
        ({}, []),
        ({"free_bytes": 20 * GIB, "total_bytes": 4000 * GIB}, []),
        ({"free_bytes": GIB, "total_bytes": 20 * GIB}, ["disk-low"]),
        ({"free_bytes": GIB // 4, "total_bytes": 20 * GIB}, ["disk-full"]),
        ({"free_inodes": 4, "total_inodes": 100}, ["inodes-low"]),
        ({"etcd_used_bytes": 70}, ["near-quota"]),
        ({"etcd_used_bytes": 30, "quota_hours_left": 5}, ["quota-forecast"]),
        ({"etcd_used_bytes": 2, "quota_hours_left": 5}, []),
        ({"certificate": Validity(NOW_MS - 13 * HOUR_MS, NOW_MS + 11 * HOUR_MS)}, []),
        ({"certificate": Validity(NOW_MS - 19 * HOUR_MS, NOW_MS + 5 * HOUR_MS)}, ["problem-reported"]),
    ],
)
def test_measurements_become_findings_with_the_existing_exit_codes(measured, codes):
    problems = list(check_coordinator(Measurements(coordinator_id="c1", etcd_quota_bytes=100, **measured), NOW_MS))
    findings = merge_problems(problems, [])
    assert [finding.code for finding in findings] == codes
    assert has_trouble(findings) == (codes == ["disk-full"])


async def test_only_the_coordinator_with_the_wrong_clock_is_reported(coordinators):
    coordinators[1].clock.offset_s = -200
    assert not await advance(coordinators, 50)
    assert list(await advance(coordinators, 30)) == ["coordinator-clock-skew/c2"]
    coordinators[1].clock.offset_s = 0
    assert not await advance(coordinators, 20)


async def test_the_coordinator_on_the_host_of_an_offline_node_explains_why_its_agent_does_not_start(coordinators):
    coordinators[0].own_id = "h1"
    coordinators[0].find_agent_obstacle = lambda: HostNotReady("the disk is not mounted", hint="mount the disk")
    await advance(coordinators)
    shop = Shop()
    shop.observed = replace(shop.observed, self_reported=coordinators[1].exchange.list_problems())
    assert "node-offline/h1" not in shop.problems()

    shop.cluster.set_reachable("h1", False, shop.now_ms)
    problem = shop.problems()["node-offline/h1"]
    assert problem.message == "node h1 is offline: the disk is not mounted"
    assert (problem.fix, problem.actions) == ("On host h1, mount the disk.", ())


async def test_only_recent_crashes_of_etcd_count(coordinators):
    await advance(coordinators)
    coordinators[0].get_member = lambda: MemberState(restarts=3, requested_restarts=3)
    coordinators[1].get_member = lambda: MemberState(restarts=3)
    assert list(await advance(coordinators)) == ["etcd-restarting/c2"]
    assert not await advance(coordinators, 900)


@pytest.mark.parametrize("leader_survives", [True, False])
async def test_a_failing_controller_stays_listed_during_a_leader_change(coordinators, leader_survives):
    old, new, _ = coordinators
    for _ in range(3):
        assert not await advance(coordinators)
        old.backoff.add("workload shop/web", KeyError("x"))
    listed = await advance(coordinators)
    assert list(listed) == ["controller-failing"]

    old.backoff.clear_all()
    running = coordinators if leader_survives else coordinators[1:]
    for _ in range(8):
        assert await advance(running) == listed
        new.backoff.add("workload shop/web", KeyError("x"))
    (redacted,) = list_self_reported(Observations(self_reported=new.exchange.list_problems()), [], restricted=True)
    assert "shop" not in repr(redacted)

    new.backoff.clear_all()
    assert not await advance(running, 70)


def test_an_agent_reports_lasting_faults_once_and_stays_schedulable():
    clock, reports = Clock(offset_s=200), []
    validity = Validity(NOW_MS - 19 * HOUR_MS, NOW_MS + 5 * HOUR_MS)
    check = AgentSelfCheck(clock, lambda: validity, clock.monotonic_s, lambda: reports.append(check.list_conditions()))
    for step in range(60):
        clock.now_s += 5
        check.record_coordinator_time(replace(clock, offset_s=step % 3 * 40).wall_ms())
        check.check()
    assert [len(conditions) for conditions in reports] == [1, 2, 3]

    shop = Shop()
    shop.update_node("h1", conditions=reports[-1])
    assert {problem.kind: problem.severity for problem in shop.problems().values()} == {
        "node-certificate-expiring": "error",
        "node-clock-skew": "warning",
        "service-map-stale": "error",
    }
    assert not shop.view.nodes["h1"].conditions


def test_an_unknown_severity_from_a_peer_counts_as_an_error(coordinators):
    exchange = coordinators[0].exchange
    exchange.handle_heartbeat(peer_pb2.PeerBeat(coordinator_id="c9", problems=[{}, {"id": "new", "severity": "high"}]))
    assert [(problem.id, problem.severity) for problem in exchange.list_problems()] == [("new", "error")]
