"""When a coordinator follows its cluster to the uncommon ports."""

import asyncio
import random
import socket
from types import SimpleNamespace

import pytest

from cloudless.adapters.seeds.port_trial import probe_trial_listeners
from cloudless.coordinator import runtime
from cloudless.coordinator.cluster.membership import port_move
from cloudless.coordinator.cluster.membership.port_move import LocalPorts, PortMover, PortsChanged
from cloudless.core.cluster.membership.member_status import MemberView
from cloudless.core.model import ClusterRecord, CoordinatorRecord
from cloudless.errors import Conflict, PortInUse
from cloudless.etcd.version_policy import Version
from cloudless.rpc.v1.cluster_pb2 import GetFormationResponse, OpenTrialPortsRequest
from cloudless.rpc.v1.common_pb2 import ProbeTrialPortsResponse
from cloudless.settings import PORT_MARKER, CoordinatorSettings, apply_port_marker


@pytest.fixture
def host():
    """A loopback address that no concurrent test uses, because the port numbers are fixed."""
    return "127." + ".".join(str(random.SystemRandom().randrange(1, 255)) for _ in range(3))


@pytest.fixture
def settings(host, tmp_path):
    ports = {"bind": 8080, "advertise": 8080, "http": 8081, "metrics": 9090, "raft": 3000, "raft_bind": 3000}
    addresses = {f"{name}_address": f"{host}:{port}" for name, port in ports.items()}
    return CoordinatorSettings(node_id="c", data_dir=tmp_path, **addresses)


def peer(name, peer_port=7383, freed=True):
    return GetFormationResponse(node_id=name, raft_address=f"{name}:{peer_port}", common_ports_freed=freed)


async def test_a_coordinator_follows_the_voters_that_have_moved(settings, host):
    with pytest.raises(PortsChanged):
        await LocalPorts(settings).follow_cluster([peer("a"), peer("b")], moved_min=2)
    moved = apply_port_marker(settings)
    assert (moved.advertise_address, moved.raft_address) == (f"{host}:7380", f"{host}:7383")
    await LocalPorts(moved).follow_cluster([peer("a"), peer("b")])


@pytest.mark.parametrize("other", [peer("a"), peer("b", peer_port=3000), peer("b", freed=False)])
async def test_a_coordinator_keeps_its_ports_until_enough_voters_have_moved(settings, other):
    await LocalPorts(settings).follow_cluster([peer("a"), other], moved_min=2)
    assert apply_port_marker(settings) == settings


async def test_a_coordinator_does_not_select_a_port_that_is_taken(settings, host):
    with socket.create_server((host, 7383)), pytest.raises(Conflict, match="port 7383"):
        await LocalPorts(settings).select_new_ports()
    assert not (settings.data_dir / PORT_MARKER).exists()


async def test_a_forwarded_port_fails_the_test():
    settings = CoordinatorSettings(node_id="c", advertise_address="h:18080")
    with pytest.raises(Conflict, match="but advertises h:18080"):
        await LocalPorts(settings).OpenTrialPorts(OpenTrialPortsRequest(), None)


async def test_a_voter_keeps_its_ports_while_another_voter_cannot_reach_the_new_ones(settings, host, monkeypatch):
    markers = []

    async def probe(request, **_):
        markers.append((settings.data_dir / PORT_MARKER).exists())
        assert list(request.addresses) == [f"{host}:7380", f"{host}:7383"]
        errors = {f"{host}:7383": "no response"} if len(markers) < 3 else await probe_trial_listeners(request.addresses)
        return ProbeTrialPortsResponse(errors=errors)

    monkeypatch.setattr(port_move, "call_once", lambda _, __, call: call(SimpleNamespace(ProbeTrialPorts=probe)))
    views = [MemberView(1, name, (f"https://{name}:3000",), False, True, linked=True) for name in "cd"]
    machine = SimpleNamespace(
        cluster=ClusterRecord(id="x", common_ports_freed=True),
        coordinators={name: CoordinatorRecord(id=name, api_address=f"{name}:8080") for name in "cd"},
    )
    members = SimpleNamespace(list=[], views=lambda: views)
    clock = SimpleNamespace(sleep=lambda _: asyncio.sleep(0))
    await PortMover(LocalPorts(settings), SimpleNamespace(machine=machine), members, None, clock).wait_for_restart()
    assert markers == [False] * 3
    assert (settings.data_dir / PORT_MARKER).exists()


@pytest.mark.parametrize(("other", "expected"), [(peer("a"), PortsChanged), (peer("a", 3000, freed=False), PortInUse)])
async def test_a_coordinator_whose_old_port_is_taken_follows_its_cluster(settings, host, monkeypatch, other, expected):
    async def query(_):
        return SimpleNamespace(answers={"a": other}, members=["a"])

    async def obtain_credentials(_):
        """Keep the default, which is no TLS."""

    monkeypatch.setattr("cloudless.coordinator.cluster.bootstrap.discovery.PeerDiscovery.query", query)
    monkeypatch.setattr(runtime.Coordinator, "_obtain_credentials", obtain_credentials)
    coordinator = runtime.Coordinator(settings, SimpleNamespace(version=Version.parse("3.6.5")))
    with socket.create_server((host, 8081)), pytest.raises(expected):
        await coordinator.run(asyncio.Event())
