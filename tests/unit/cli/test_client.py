"""The clients against real gRPC servers: failover, request ids, typed errors, streams that resume."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Iterator

import grpc
import pytest

from cloudless.client.transport.async_client import AsyncClient
from cloudless.client.transport.errors import _first_line, to_error
from cloudless.client.transport.rpc_catalog import GET_NODE, LIST_NODES, SCALE_WORKLOAD, TRANSFER_LEADER, WATCH
from cloudless.client.transport.sync_client import Client
from cloudless.client.transport.watch import follow
from cloudless.errors import (
    CloudlessError,
    CommitUncertain,
    FieldViolation,
    InvalidSpec,
    NotFound,
    NotLeader,
    Unavailable,
    all_errors,
    outcome_of,
)
from cloudless.rpc.v1.cluster_pb2 import TransferLeaderRequest
from cloudless.rpc.v1.common_pb2 import ErrorDetail
from cloudless.rpc.v1.event_pb2 import WatchRequest, WatchResponse
from cloudless.rpc.v1.node_pb2 import GetNodeRequest, ListNodesRequest, ListNodesResponse, Node
from cloudless.rpc.v1.workload_pb2 import ScaleWorkloadRequest, ScaleWorkloadResponse
from tests.unit.cli.scripted_coordinator import FakeCoordinator
from tests.waiting import DEADLINE_S, NEVER_S

CLOSED = "127.0.0.1:1"


@pytest.fixture
def coordinators() -> Iterator[list[FakeCoordinator]]:
    made = [FakeCoordinator() for _ in range(3)]
    yield made
    for coordinator in made:
        coordinator.stop()


@pytest.fixture
def hang() -> Iterator[Callable[[object], object]]:
    """Return a request handler that blocks until the test has ended."""
    ended = threading.Event()
    yield lambda request: ended.wait()
    ended.set()


def test_the_next_coordinator_is_asked_when_one_is_away(coordinators: list[FakeCoordinator]) -> None:
    coordinators[0].answer(LIST_NODES, ListNodesResponse(nodes=[Node(id="n1")]))
    with Client((CLOSED, coordinators[0].address)) as client:
        assert client.call(LIST_NODES, ListNodesRequest()).nodes[0].id == "n1"


def test_a_write_keeps_its_request_id_over_all_attempts(coordinators: list[FakeCoordinator]) -> None:
    coordinators[0].answer(SCALE_WORKLOAD, NotLeader("the leader is away"))
    coordinators[1].answer(SCALE_WORKLOAD, CommitUncertain("no answer from the store"))
    coordinators[2].answer(SCALE_WORKLOAD, ScaleWorkloadResponse())
    with Client([c.address for c in coordinators]) as client:
        client.call(SCALE_WORKLOAD, ScaleWorkloadRequest(name="hello", replicas=2))
    ids = {request.options.request_id for c in coordinators for request in c.requests}
    assert len(ids) == 1
    assert all(ids)


def test_a_request_id_given_is_kept(coordinators: list[FakeCoordinator]) -> None:
    coordinators[0].answer(SCALE_WORKLOAD, ScaleWorkloadResponse())
    request = ScaleWorkloadRequest(name="hello")
    request.options.request_id = "mine"
    with Client((coordinators[0].address,)) as client:
        client.call(SCALE_WORKLOAD, request)
    assert coordinators[0].requests[0].options.request_id == "mine"


def test_the_coordinator_that_answered_is_asked_first_next_time(coordinators: list[FakeCoordinator]) -> None:
    coordinators[0].answer(LIST_NODES, NotLeader("there is no leader"))
    coordinators[1].answer(LIST_NODES, ListNodesResponse())
    with Client((CLOSED, *(c.address for c in coordinators))) as client:
        client.call(LIST_NODES, ListNodesRequest())
        client.call(LIST_NODES, ListNodesRequest())
    assert [len(c.requests) for c in coordinators] == [1, 2, 0]


@pytest.mark.extended
@pytest.mark.parametrize("attempts_time_out", [True])
def test_a_coordinator_that_hangs_is_left_after_one_attempt(coordinators: list[FakeCoordinator], hang) -> None:
    coordinators[0].answer(LIST_NODES, hang)
    coordinators[1].answer(LIST_NODES, ListNodesResponse(nodes=[Node(id="n1")]))
    with Client([c.address for c in coordinators[:2]], timeout_s=DEADLINE_S) as client:
        assert client.call(LIST_NODES, ListNodesRequest()).nodes


@pytest.mark.extended
def test_an_unreachable_cluster_is_reported_before_the_timeout() -> None:
    with (
        Client((CLOSED,), timeout_s=NEVER_S) as client,
        pytest.raises(Unavailable, match="no coordinator is reachable"),
    ):
        client.call(LIST_NODES, ListNodesRequest())


def test_a_write_without_an_answer_is_uncertain(coordinators: list[FakeCoordinator], hang) -> None:
    coordinators[0].answer(SCALE_WORKLOAD, hang)
    coordinators[0].answer(LIST_NODES, ListNodesResponse())
    with Client((coordinators[0].address,), timeout_s=DEADLINE_S) as client:
        client.call(LIST_NODES, ListNodesRequest())  # Connecting must not use up the short timeout.
        with pytest.raises(CommitUncertain):
            client.call(SCALE_WORKLOAD, ScaleWorkloadRequest(name="hello"), timeout_s=0.5)


def test_a_transfer_without_an_answer_is_not_repeated(coordinators: list[FakeCoordinator]) -> None:
    for coordinator in coordinators:
        coordinator.answer(TRANSFER_LEADER, grpc.StatusCode.DEADLINE_EXCEEDED)
    client = Client([c.address for c in coordinators], timeout_s=DEADLINE_S)
    with client, pytest.raises(CommitUncertain):
        client.call(TRANSFER_LEADER, TransferLeaderRequest())
    assert sum(len(c.requests) for c in coordinators) == 1


@pytest.mark.parametrize("error_class", list(all_errors()))
def test_every_typed_error_arrives_as_itself(error_class: type[CloudlessError]) -> None:
    detail = ErrorDetail(code=error_class.code, message="what happened", hint="what to do")
    error = to_error(detail)
    assert error.code == error_class.code
    assert outcome_of(type(error)) == outcome_of(error_class)
    assert (error.message, error.hint) == ("what happened", "what to do")


def test_an_error_of_a_newer_version_is_still_an_error() -> None:
    assert type(to_error(ErrorDetail(code="of-the-future", message="m"))) is CloudlessError


def test_problems_travel_one_by_one(coordinators: list[FakeCoordinator]) -> None:
    problems = (FieldViolation("spec.replicas", "must not be negative"), FieldViolation("spec.image", "is empty"))
    coordinators[0].answer(GET_NODE, InvalidSpec(problems))
    with Client((coordinators[0].address,)) as client, pytest.raises(InvalidSpec) as caught:
        client.call(GET_NODE, GetNodeRequest(node_id="n1"))
    assert caught.value.problems == problems


def test_a_watch_resumes_at_another_coordinator_without_gap_or_repeat(coordinators: list[FakeCoordinator]) -> None:
    def first(request: WatchRequest) -> Iterator[object]:
        yield from (WatchResponse(revision=r) for r in (request.from_revision, request.from_revision + 1))
        yield Unavailable("stopping")

    def second(request: WatchRequest) -> Iterator[object]:
        yield from (WatchResponse(revision=r) for r in range(request.from_revision, request.from_revision + 5))

    coordinators[0].answer(WATCH, first)
    coordinators[1].answer(WATCH, second)
    with Client([c.address for c in coordinators[:2]]) as client:
        seen = [answer.revision for answer in itertools.islice(follow(client, 10, ()), 5)]
    assert seen == [10, 11, 12, 13, 14]


async def test_the_asyncio_client_fails_over_under_one_request_id(coordinators: list[FakeCoordinator]) -> None:
    coordinators[0].answer(SCALE_WORKLOAD, NotLeader("away"))
    coordinators[1].answer(SCALE_WORKLOAD, ScaleWorkloadResponse())
    async with AsyncClient((CLOSED, *(c.address for c in coordinators[:2]))) as client:
        await client.call(SCALE_WORKLOAD, ScaleWorkloadRequest(name="hello"))
    ids = {request.options.request_id for c in coordinators for request in c.requests}
    assert len(ids) == 1


async def test_the_asyncio_client_raises_typed_errors(coordinators: list[FakeCoordinator]) -> None:
    coordinators[0].answer(GET_NODE, NotFound("no node n9", hint="`cloudless node list`"))
    async with AsyncClient((coordinators[0].address,)) as client:
        with pytest.raises(NotFound, match="no node n9"):
            await client.call(GET_NODE, GetNodeRequest(node_id="n9"))


@pytest.mark.parametrize(
    ("details", "told"),
    [
        ("Stream removed (Socket closed)", "Stream removed (Socket closed)"),
        (
            "failed to connect; last error: UNKNOWN: ipv4:1.2.3.4:80: Connection refused",
            "Connection refused",
        ),
        ("no connection [errors: {a: Connection refused}]", "Connection refused"),
        ("", "no connection"),
        (
            "failed to connect to all addresses; last error: UNAVAILABLE: ipv4:1.2.3.4:80: tcp handshaker shutdown",
            "the connection attempt timed out",
        ),
        ("failed to connect to remote host: Timeout occurred: FD Shutdown", "the connection attempt timed out"),
    ],
)
def test_the_reason_for_a_lost_connection_is_reported_with_or_without_brackets(details: str, told: str) -> None:
    assert _first_line(details) == told
