"""The blocking client sends a request only if it and the coordinator have authenticated each other."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import grpc
import pytest

from cloudless.client.transport.failover import NoCoordinatorReachable
from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.client.transport.sync_client import Client
from cloudless.core.identity.identity_uri import IdentityKind
from tests.unit.coordinator.identity.authorizer_fixtures import THEIRS, build
from tests.waiting import DEADLINE_S

ANN = build(IdentityKind.PERSON, "ann")
COORDINATOR = build(IdentityKind.COORDINATOR, "c1")
OUTSIDER = replace(build(IdentityKind.PERSON, "bob", THEIRS), roots_pem=ANN.roots_pem)


class AnswerEverything(grpc.GenericRpcHandler):
    def service(self, handler_call_details):
        return grpc.unary_unary_rpc_method_handler(lambda request, context: b"")


def call(server_credentials, client_credentials):
    server = grpc.server(ThreadPoolExecutor(1), handlers=[AnswerEverything()])
    if server_credentials is None:
        port = server.add_insecure_port("127.0.0.1:0")
    else:
        key_pair = (server_credentials.key_pem, server_credentials.chain_pem)
        port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([key_pair], ANN.roots_pem, True))
    server.start()
    try:
        with Client((f"127.0.0.1:{port}",), DEADLINE_S, client_credentials) as client:
            return client.call(replace(LIST_NODES, attempt_s=DEADLINE_S), LIST_NODES.request())
    finally:
        server.stop(0).wait()


def test_a_user_reaches_a_coordinator_of_the_same_cluster():
    assert call(COORDINATOR, ANN) == LIST_NODES.response()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("server_credentials", "client_credentials"),
    [
        pytest.param(build(IdentityKind.COORDINATOR, "c1", THEIRS), ANN, id="a coordinator of another cluster"),
        pytest.param(build(IdentityKind.AGENT, "n1"), ANN, id="an agent"),
        pytest.param(ANN, ANN, id="a user"),
        pytest.param(None, ANN, id="a plaintext server"),
        pytest.param(COORDINATOR, OUTSIDER, id="a client that the server rejects"),
    ],
)
def test_a_call_fails_unless_both_sides_are_authenticated(server_credentials, client_credentials):
    with pytest.raises(NoCoordinatorReachable):
        call(server_credentials, client_credentials)
