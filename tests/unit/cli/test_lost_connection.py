"""The outcome of a call whose coordinator dies after it has received the request."""

import asyncio
import socket
import subprocess
import sys
import threading
from functools import partial
from unittest.mock import Mock

import pytest

from cloudless.client.operations.polling import wait_for
from cloudless.client.transport.async_client import AsyncClient
from cloudless.client.transport.failover import NoCoordinatorReachable
from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD, EXEC_TASK, LIST_NODES, SCALE_WORKLOAD, SIGNAL_TASK
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CommitUncertain
from tests.unit.cli.scripted_coordinator import FakeCoordinator
from tests.waiting import DEADLINE_S

DYING_SERVER = """
import concurrent.futures, os, grpc

class Handler(grpc.GenericRpcHandler):
    def service(self, details):
        if details.method.endswith("/GetStatus"):  # The client reads the feature level before its first change.
            return None
        return grpc.unary_unary_rpc_method_handler(lambda request, context: os._exit(0))

server = grpc.server(concurrent.futures.ThreadPoolExecutor(1), [Handler()])
port = server.add_insecure_port("127.0.0.1:0")
server.start()
print(port, flush=True)
server.wait_for_termination()
"""


@pytest.fixture
def dying():
    with subprocess.Popen([sys.executable, "-c", DYING_SERVER], stdout=subprocess.PIPE) as process:
        yield f"127.0.0.1:{int(process.stdout.readline())}"
        process.kill()


@pytest.fixture
def healthy():
    coordinator = FakeCoordinator()
    for method in (SCALE_WORKLOAD, SIGNAL_TASK, EXEC_TASK):
        coordinator.answer(method, method.response())
    yield coordinator
    coordinator.stop()


@pytest.fixture(params=["blocking", "asyncio"])
def call(request):
    async def call_async(method, *addresses, **fields):
        async with AsyncClient(addresses, DEADLINE_S) as client:
            return await client.call(method, method.request(**fields))

    def call_blocking(method, *addresses, **fields):
        with Client(addresses, DEADLINE_S) as client:
            return client.call(method, method.request(**fields))

    return call_async if request.param == "asyncio" else partial(asyncio.to_thread, call_blocking)


@pytest.mark.extended
@pytest.mark.parametrize(("method", "error"), [(SCALE_WORKLOAD, CommitUncertain), (LIST_NODES, NoCoordinatorReachable)])
async def test_only_a_write_has_an_unknown_outcome(call, dying, method, error):
    with pytest.raises(error):
        await call(method, dying)


@pytest.mark.extended
async def test_a_dry_run_has_no_unknown_outcome(call, dying):
    with pytest.raises(NoCoordinatorReachable):
        await call(APPLY_WORKLOAD, dying, dry_run=True)


@pytest.mark.extended
@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize("attempts_time_out", [True])
async def test_a_slow_only_coordinator_gets_another_attempt(call, healthy, dry_run):
    retried = threading.Event()

    def answer(request):
        if len(healthy.requests) > 1:
            retried.set()
        retried.wait(DEADLINE_S)
        return APPLY_WORKLOAD.response()

    healthy.answer(APPLY_WORKLOAD, answer)
    await call(APPLY_WORKLOAD, healthy.address, dry_run=dry_run)
    assert retried.is_set()


async def test_an_idempotent_write_fails_over(call, dying, healthy):
    await call(SCALE_WORKLOAD, dying, healthy.address)
    assert len(healthy.requests) == 1


async def test_a_signal_is_not_repeated(call, dying, healthy):
    with pytest.raises(CommitUncertain, match="may or may not have taken effect"):
        await call(SIGNAL_TASK, dying, healthy.address)
    assert not healthy.requests


def test_a_command_is_not_repeated(dying, healthy):
    with Client((dying, healthy.address), DEADLINE_S) as client, pytest.raises(CommitUncertain):
        list(client.duplex(EXEC_TASK, lambda: iter([EXEC_TASK.request()])))
    assert not healthy.requests


@pytest.mark.extended
async def test_a_refused_connection_has_delivered_nothing(call, healthy):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        await call(SIGNAL_TASK, address, healthy.address)
        with pytest.raises(NoCoordinatorReachable):
            await call(SCALE_WORKLOAD, address)


def test_a_wait_continues_after_an_uncertain_write():
    poll = Mock(side_effect=[CommitUncertain("the connection was lost"), (True, "n1", "")])
    assert wait_for(poll, DEADLINE_S, "removed") == "n1"
