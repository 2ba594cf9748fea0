"""Signed in is signed in: against real TLS servers, whatever address is given and whichever coordinator is gone."""

import asyncio
import json
import socket
from contextlib import asynccontextmanager

import pytest
from click.testing import CliRunner

from cloudless.adapters.grpc.server import GrpcServer
from cloudless.adapters.pki.certificate import pin_of, read_certificates
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.main import cli
from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.context_detection import detect_context
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile
from cloudless.client.identity.coordinator_cache import CoordinatorAddresses, KnownCoordinators
from cloudless.client.identity.login import find_api_addresses
from cloudless.client.transport.connection_diagnosis import probe_addresses
from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.coordinator.identity.authorizer import Authorizer
from cloudless.core.cluster.seeds.grpc_address_metadata import (
    build_address_update,
    decode_addresses,
    encode_addresses,
    fingerprint,
)
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.identity.join_tokens import Token
from cloudless.core.model import Role
from cloudless.errors import Unavailable
from cloudless.rpc.v1 import common_pb2, node_pb2
from tests.harness.builders import TestCluster
from tests.unit.coordinator.identity.authorizer_fixtures import THEIRS, build, enrol
from tests.waiting import DEADLINE_S

CLOSED = "127.0.0.1:1"
NODES = node_pb2.DESCRIPTOR.services_by_name["NodeService"]


@asynccontextmanager
async def coordinator(cluster, name="c1", told=None):
    """Serve NodeService as coordinator `name`, which reports `told` as the list of all coordinators."""

    async def list_nodes(request, context):
        return node_pb2.ListNodesResponse(header=common_pb2.ResponseHeader(coordinator_id=name))

    own = build(IdentityKind.COORDINATOR, name)
    door = Authorizer(lambda: cluster.machine, lambda: "ours")
    server = GrpcServer("127.0.0.1:0", name, credentials=lambda: own, authorizer=door, coordinators=lambda: told or {})
    server.add(NODES, lambda method: list_nodes)
    try:
        yield f"127.0.0.1:{await server.start()}"
    finally:
        await server.stop(0)


@pytest.fixture
def cluster():
    return TestCluster()


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    return ContextFile()


def sign_in(file, cluster, *addresses):
    """Make ann's context `prod` the current one."""
    ann = build(IdentityKind.PERSON, "ann")
    enrol(cluster, ann, Role.VIEWER)
    IdentityDir(file.identity_path("prod")).store(ann)
    context = Context(name="prod", coordinators=addresses, cluster_id="ours", person="ann")
    file.save(ContextConfig().with_context(context, current=True))
    return context


@pytest.fixture(autouse=True)
def _extend_probe_timeout(monkeypatch):
    monkeypatch.setitem(probe_addresses.__kwdefaults__, "timeout_s", DEADLINE_S)


async def run(*words):
    return await asyncio.to_thread(CliRunner().invoke, cli, list(words))


async def test_a_context_keeps_working_when_the_coordinator_used_to_sign_in_is_lost(file, cluster):
    async with coordinator(cluster, "c2") as second:
        told = {"c1": "", "c2": second}
        async with coordinator(cluster, "c1", told) as first:
            sign_in(file, cluster, first)
            assert (await run("node", "list")).exit_code == 0
        answer = await run("node", "list")
        assert answer.exit_code == 0, answer.output
        assert (await run("--timeout", str(DEADLINE_S), "node", "list", "-o", "json")).stdout == "[]\n"


async def test_another_address_of_the_same_cluster_keeps_the_identity(file, cluster):
    async with coordinator(cluster) as address:
        sign_in(file, cluster, CLOSED)
        answer = await run("-c", address, "node", "list")
        assert answer.exit_code == 0, answer.output


async def test_an_address_of_another_context_than_the_current_one_takes_that_identity(file, cluster):
    async with coordinator(cluster) as address:
        sign_in(file, cluster, CLOSED)
        IdentityDir(file.identity_path("other")).store(build(IdentityKind.PERSON, "ann", THEIRS))
        file.save(file.load().with_context(Context(name="other", coordinators=(CLOSED,)), current=True))
        answer = await run("-c", f"{CLOSED},{address}", "node", "list")
        assert answer.exit_code == 0, answer.output


@pytest.mark.extended
def test_an_address_that_stays_silent_is_waited_for_once(file, cluster):
    sign_in(file, cluster, CLOSED)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert detect_context(file, file.load(), (f"127.0.0.1:{silent.getsockname()[1]}",)) is None
        silent.setblocking(False)
        silent.accept()[0].close()
        with pytest.raises(BlockingIOError):
            silent.accept()


@pytest.mark.extended
async def test_a_user_who_is_not_signed_in_gets_an_error_that_says_so(file, cluster):
    async with coordinator(cluster) as address:
        answer = await run("-c", address, "node", "list")
    assert answer.exit_code == 6
    assert f"not signed in to the cluster at address {address}" in answer.stderr
    assert "cloudless login" in answer.stderr
    assert "set CLOUDLESS_CREDENTIAL" in answer.stderr


@pytest.mark.extended
def test_the_hint_mentions_the_ci_credential_if_nothing_selects_a_cluster(file):
    with ConnectionSettings(coordinators=(CLOSED,)).client() as client, pytest.raises(Unavailable) as caught:
        client.call(LIST_NODES, LIST_NODES.request())
    assert "set CLOUDLESS_CREDENTIAL" in caught.value.hint


async def test_signing_in_at_the_api_port_reports_the_wrong_port(file, cluster):
    (root, *_) = read_certificates(build(IdentityKind.COORDINATOR, "c1").roots_pem)
    token = Token("abcdefgh23", bytes(32), pin_of(root)).text
    async with coordinator(cluster) as address:
        answer = await run("-c", address, "login", "--token", token, "--join-address", address, "--name", "ann")
    assert answer.exit_code == 3
    assert (
        f"{address}: a coordinator is running at this address, but it accepts sign-ins on a different port"
        in answer.stderr
    )
    assert "--join-address" in answer.stderr


@pytest.mark.extended
async def test_the_doctor_does_not_take_a_coordinator_for_a_stranger_because_nobody_is_signed_in(
    file, cluster, monkeypatch
):
    monkeypatch.setattr("cloudless.cli.doctor.coordinator_facts.QUERY_TIMEOUT_S", DEADLINE_S)
    async with coordinator(cluster) as address:
        answer = await run("-c", address, "--timeout", str(DEADLINE_S), "cluster", "doctor", "-o", "json")
    found = {finding["code"]: finding for finding in json.loads(answer.stdout)["findings"]}
    assert "not-a-coordinator" not in found
    assert "not signed in" in found["denied"]["evidence"][0]


@pytest.mark.extended
async def test_another_cluster_than_the_one_of_the_context_is_named(file, cluster):
    async with coordinator(cluster) as address:
        sign_in(file, cluster, address)
        stranger = build(IdentityKind.PERSON, "ann", THEIRS)
        IdentityDir(file.identity_path("prod")).store(stranger)
        answer = await run("node", "list")
    assert "a different cluster" in answer.stderr


@pytest.mark.extended
async def test_a_port_where_something_else_listens_is_called_wrong(file):
    server = await asyncio.start_server(lambda reader, writer: writer.close(), "127.0.0.1", 0)
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    answer = await run("-c", address, "node", "list")
    server.close()
    assert "does not serve the cloudless API" in answer.stderr
    assert "port" in answer.stderr


@pytest.mark.extended
async def test_where_nobody_listens_nobody_answers(file):
    answer = await run("-c", CLOSED, "node", "list")
    assert answer.exit_code == 3
    assert "no coordinator is reachable" in answer.stderr


# --- what is known, without a network -----------------------------------------------------------


def test_the_address_cache_is_notified_only_of_changes():
    told = {"c1": "10.0.0.1:8080", "c2": "[fd00::2]:8080", "c3": ""}
    text = build_address_update("none", told)
    assert decode_addresses(text) == told
    assert build_address_update(fingerprint(text), told) == ""
    assert build_address_update("", told) == ""
    assert build_address_update("none", {}) == ""


def test_one_that_is_down_keeps_its_address_and_a_removed_one_is_forgotten():
    known = CoordinatorAddresses().with_advertised(
        {"a": "10.0.0.1:8080", "b": "10.0.0.2:8080", "c": "10.0.0.3:8080"}, "1"
    )
    assert known.with_advertised({"a": "10.0.0.1:8080", "b": ""}, "2").addresses(()) == (
        "10.0.0.1:8080",
        "10.0.0.2:8080",
    )


def test_each_coordinator_has_one_address_the_last_that_answered_comes_first():
    known = (
        CoordinatorAddresses()
        .with_advertised({"a": "10.0.0.1:8080", "b": "10.0.0.2:8080"}, "1")
        .with_observed("b", "localhost:9000")
    )
    assert known.addresses(("localhost:9000", "old:8080")) == ("localhost:9000", "10.0.0.1:8080", "old:8080")
    assert known.fallbacks(known.addresses(())) == ("10.0.0.2:8080",)


def test_what_was_learned_of_another_cluster_does_not_count(file):
    context = Context(name="prod", coordinators=("10.0.0.1:8080",), cluster_id="ours")
    KnownCoordinators(file, context).record_response(
        "10.0.0.1:8080", "a", encode_addresses({"a": "10.0.0.1:8080", "b": "x:1"})
    )
    assert KnownCoordinators(file, context).directory.addresses(()) == ("10.0.0.1:8080", "x:1")
    assert KnownCoordinators(file, Context(name="prod", coordinators=("x:2",))).directory == CoordinatorAddresses()


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("10.0.0.1:8080", "10.0.0.1:8080"),
        ("10.0.0.1:8070", "10.0.0.1:8080"),
        ("tunnel:8080", "tunnel:8080"),
        ("tunnel:8081", "tunnel:8080"),
        ("10.0.0.2:8071", "10.0.0.2:8082"),
        ("dns+c.example:8070", "dns+c.example:8080"),
        ("srv+_c._tcp.example", "srv+_c._tcp.example"),
    ],
)
def test_a_context_gets_the_port_of_the_api_whichever_was_given(given, expected):
    told = {"a": "10.0.0.1:8080", "b": "10.0.0.2:8082", "c": ""}
    assert find_api_addresses(Context(name="x", coordinators=(given,)), told) == (expected,)
    assert find_api_addresses(Context(name="x", coordinators=(given,)), {}) == (given,)


def test_the_ports_of_a_tunnel_stay_as_they_were_given():
    tunnel = Context(name="x", coordinators=("localhost:9000",), join_addresses=("localhost:9001",))
    assert find_api_addresses(tunnel, {"a": "10.0.0.1:8080"}) == ("localhost:9000",)
