"""When a coordinator counts as part of its cluster: a voter that serves, or a learner that is ready to vote."""

from __future__ import annotations

from contextlib import nullcontext

import pytest

from cloudless.cli.install import preflight, readiness
from cloudless.cli.install.preflight import require_safe_restart
from cloudless.cli.install.readiness import check_coordinator
from cloudless.client.transport import rpc_catalog
from cloudless.errors import Unavailable
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.settings import AgentSettings, read_coordinator_settings
from tests.unit.cli.scripted_coordinator import FakeCoordinator
from tests.waiting import DEADLINE_S


@pytest.fixture
def coordinators(monkeypatch):
    monkeypatch.setattr(readiness, "QUERY_TIMEOUT_S", DEADLINE_S)
    made = FakeCoordinator(), FakeCoordinator()
    yield made
    for one in made:
        one.stop()


@pytest.mark.parametrize(
    ("member", "missing"),
    [
        ({"name": "c2", "learner": True, "health": "standby"}, ""),
        ({"name": "c2", "learner": True, "health": "catching-up"}, "the coordinator is catching up"),
        ({"name": "c1"}, "the coordinator has not sent a request to join the cluster yet"),
    ],
)
def test_one_that_holds_no_state_is_asked_about_at_the_others(coordinators, member, missing):
    own, other = coordinators
    own.answer(rpc_catalog.LIST_MEMBERS, lambda _: Unavailable("holds no state yet"))
    other.answer(rpc_catalog.LIST_MEMBERS, pb.ListMembersResponse(members=[pb.Member(**member)]))
    assert check_coordinator(settings_of(own, other)) == missing


def test_a_voter_must_serve_itself(coordinators):
    own, other = coordinators
    for one in coordinators:
        one.answer(rpc_catalog.LIST_MEMBERS, pb.ListMembersResponse(members=[pb.Member(name="c2", health="healthy")]))
    other.answer(rpc_catalog.GET_STATUS, pb.GetStatusResponse(header={"leader_id": "c1"}))
    own.answer(rpc_catalog.GET_STATUS, pb.GetStatusResponse())
    assert check_coordinator(settings_of(own, other)) == "the cluster has no leader yet"


@pytest.mark.parametrize(
    ("health", "refused"), [(["healthy", "healthy"], False), (["healthy", "dead"], True), (["dead"], False)]
)
def test_a_restart_waits_while_the_cluster_could_not_spare_it(coordinators, health, refused):
    own, other = coordinators
    names = ["c2", "c1", "c3"]
    members = [pb.Member(name=name, health=word) for name, word in zip(names, ["healthy", *health], strict=False)]
    own.answer(rpc_catalog.LIST_MEMBERS, pb.ListMembersResponse(members=members))
    with pytest.raises(Unavailable, match="are not healthy: c3") if refused else nullcontext():
        require_safe_restart(settings_of(own, other))


def test_the_next_coordinator_waits_until_the_one_before_is_well_again(coordinators, monkeypatch):
    own, other = coordinators
    monkeypatch.setattr(preflight, "POLL_INTERVAL_S", 0)
    health, said = ["silent", "silent", "healthy"], []

    def answer(_):
        names = {"c1": health.pop(0), "c2": "healthy", "c3": "healthy"}
        return pb.ListMembersResponse(members=[pb.Member(name=name, health=word) for name, word in names.items()])

    own.answer(rpc_catalog.LIST_MEMBERS, answer)
    preflight.wait_for_safe_restart(settings_of(own, other), said.append)
    assert (
        said
        == [
            "the cluster would lose its quorum if coordinator c2 restarted, "
            "because these coordinators are not healthy: c1"
        ]
        * 2
    )


def settings_of(own, other):
    return read_coordinator_settings(
        {
            "CLOUDLESS_NODE_ID": "c2",
            "CLOUDLESS_TLS_ENABLED": "false",
            "CLOUDLESS_BIND_ADDR": own.address,
            "CLOUDLESS_HTTP_ADDR": "127.0.0.1:0",
            "CLOUDLESS_METRICS_ADDR": "127.0.0.1:0",
            "CLOUDLESS_RAFT_JOIN_ADDR": other.address,
        }
    )


@pytest.mark.parametrize(
    ("metric", "cure"), [("cordoned", "cloudless node uncordon n1"), ("unreached", "--address"), ("up", "")]
)
def test_a_problem_that_needs_user_action_is_reported_with_a_fix(monkeypatch, capsys, metric, cure):
    async def get(*_):
        return 200, f'cloudless_agent_sessions{{role="primary"}} 1.0\ncloudless_agent_{metric} 1.0\n'

    monkeypatch.setattr(readiness, "get", get)
    settings = AgentSettings(node_id="n1", coordinators=("10.0.0.1:8080",), tls=False, metrics_address="127.0.0.1:1")
    assert readiness.AgentReadinessCheck(settings, fresh=False)() == "", "it is part of the cluster all the same"
    said = capsys.readouterr().err
    assert cure in said
    assert bool(said) is bool(cure)


@pytest.mark.parametrize(
    ("coordinators", "waits"), [(["10.0.0.2"], False), (["10.0.0.1"], True), (["10.0.0.2", "10.0.0.1"], True)]
)
def test_only_an_agent_with_a_remote_coordinator_waits_for_its_connection(monkeypatch, coordinators, waits):
    addresses = tuple(f"{host}:7380" for host in coordinators)
    settings = AgentSettings(node_id="n1", coordinators=addresses, advertise_address="10.0.0.2:8090", tls=False)
    check = readiness.AgentReadinessCheck(settings, fresh=True)
    monkeypatch.setattr(readiness, "CONNECT_BACK_WAIT_S", float("inf"))
    monkeypatch.setattr(check, "_read_metrics", lambda: {readiness._PRIMARY: 1.0})
    assert bool(check()) == waits
