"""Requests for a running task, from a coordinator's handlers to a real agent server with a fake machine.

`tests/integration/test_compose_commands.py` covers the same requests with Docker.
"""

import asyncio
import signal
from dataclasses import replace
from types import SimpleNamespace

import grpc
import pytest

from cloudless.adapters.grpc.channel import INSECURE
from cloudless.agent.api.exec import AgentExec
from cloudless.agent.tasks.actions.task_stopper import LIFETIME_S, StopTimeouts
from cloudless.coordinator.api.task_streams.agent_requests import AgentRequestHandlers
from cloudless.coordinator.api.task_streams.copy_files import CopyHandlers
from cloudless.coordinator.api.task_streams.exec import ExecHandlers
from cloudless.core import keys
from cloudless.core.model import Desired, ExecutorKind, TaskState
from cloudless.core.tasks.signals import parse_signal
from cloudless.errors import AgentUnreachable, Conflict, Denied, InvalidSpec
from cloudless.rpc.v1 import exec_pb2 as pb
from tests.unit.agent.exec_fixtures import add_task, start, world  # noqa: F401
from tests.waiting import until

CONTEXT = SimpleNamespace(time_remaining=lambda: None)


@pytest.fixture
def cluster(world):  # noqa: F811
    return world


def build_handlers(handler_class, cluster):
    return handler_class(SimpleNamespace(access=cluster.access, dialer=INSECURE))


async def read_stream(handler, request):
    async def send():
        yield request

    return [response async for response in handler(send(), CONTEXT)]


def pretend_container(cluster):
    """Make the coordinator, but not the agent, treat the task as a container."""
    desired = cluster.runner.tasks["web-0"].desired
    spec = replace(desired.spec, executor=ExecutorKind.DOCKER, image="web")
    cluster.access.cluster.put(keys.task_desired("web-0"), replace(desired, spec=spec))


async def test_a_process_task_never_runs_a_command_as_another_user(cluster):
    handlers = ExecHandlers(cluster.access, INSECURE)
    with pytest.raises(Conflict, match="process task"):
        await read_stream(handlers.ExecTaskAsUser, start("say", user="root"))
    with pytest.raises(InvalidSpec, match="only by the method ExecTaskAsUser"):
        await read_stream(handlers.ExecTask, start("say", user="root"))
    assert cluster.access.events == []
    pretend_container(cluster)
    with pytest.raises(Denied, match="not a container"):
        await read_stream(handlers.ExecTaskAsUser, start("say", user="root"))
    assert [event.message for event in cluster.access.events] == [
        "ran the program 'say' as user 'root' on node n1 (default/web)"
    ]


@pytest.mark.parametrize("user", ["", "a b", "a:b:c", ":0", "root\n"])
async def test_a_malformed_user_is_rejected(cluster, user):
    with pytest.raises(InvalidSpec, match="USER:GROUP"):
        await read_stream(ExecHandlers(cluster.access, INSECURE).ExecTaskAsUser, start("say", user=user))


async def test_a_request_that_the_agent_does_not_implement_is_reported(cluster, monkeypatch):
    async def unimplemented(self, requests, context):
        await context.abort(grpc.StatusCode.UNIMPLEMENTED, "")
        yield

    monkeypatch.setattr(AgentExec, "ExecTaskAsUser", unimplemented)
    pretend_container(cluster)
    with pytest.raises(AgentUnreachable, match="does not support this request"):
        await read_stream(ExecHandlers(cluster.access, INSECURE).ExecTaskAsUser, start("say", user="root"))


async def test_files_of_a_process_task_are_never_copied(cluster, tmp_path):
    copy = build_handlers(CopyHandlers, cluster).CopyTaskFiles
    request = pb.CopyTaskFilesRequest(start={"task_id": "web-0", "path": str(tmp_path)})
    with pytest.raises(Conflict, match="process task"):
        await read_stream(copy, request)
    pretend_container(cluster)
    with pytest.raises(Conflict, match="not a container"):
        await read_stream(copy, request)
    assert [event.kind for event in cluster.access.events] == ["TaskCopy"]
    with pytest.raises(InvalidSpec, match="absolute path"):
        await read_stream(copy, pb.CopyTaskFilesRequest(start={"task_id": "web-0", "path": "relative"}))


async def test_malformed_signals_and_timeouts_are_rejected(cluster):
    handlers = build_handlers(AgentRequestHandlers, cluster)
    with pytest.raises(InvalidSpec, match="Linux signal"):
        await handlers.SignalTask(pb.SignalTaskRequest(task_id="web-0", signal="SIGNOPE"), CONTEXT)
    for timeout_s in (-1, 3601, float("nan")):
        with pytest.raises(InvalidSpec, match="between 0 and 3600"):
            await handlers.SetTaskStopTimeout(
                pb.SetTaskStopTimeoutRequest(task_id="web-0", timeout_s=timeout_s), CONTEXT
            )


def test_signals_are_parsed_by_name_or_linux_number():
    assert [parse_signal(text) for text in ("hup", "SIGKILL", "9", "10", "31", "rtmin+3", "64")] == [
        *("SIGHUP", "SIGKILL", "SIGKILL", "SIGUSR1", "SIGSYS", "SIGRTMIN+3", "64")
    ]


async def test_a_stop_timeout_replaces_the_grace_period_and_shortens_a_running_stop(cluster, monkeypatch):
    add_task(cluster, "db-0", stop_grace_s=1000)
    await until(lambda: cluster.runner.tasks["db-0"].state is TaskState.RUNNING)
    cluster.machine.attempts["db-0", 1].stubborn = True
    delays, call_later = [], asyncio.get_running_loop().call_later
    monkeypatch.setattr(
        asyncio.get_running_loop(),
        "call_later",
        lambda delay, *args, **kwargs: (delays.append(delay), call_later(delay, *args, **kwargs))[1],
    )

    async def set_timeout(timeout_s, **fields):
        request = pb.SetTaskStopTimeoutRequest(task_id="db-0", timeout_s=timeout_s, **fields)
        await build_handlers(AgentRequestHandlers, cluster).SetTaskStopTimeout(request, CONTEXT)

    await set_timeout(3000)
    await set_timeout(0, dry_run=True)
    cluster.runner.assign(replace(cluster.runner.tasks["db-0"].desired, desired=Desired.STOPPED))
    await until(lambda: 3000 in delays)
    assert 1000 not in delays
    await set_timeout(0)
    await until(lambda: cluster.runner.tasks["db-0"].state is TaskState.STOPPED)
    assert cluster.runner.tasks["db-0"].signal == signal.SIGKILL


def test_a_stop_timeout_expires_and_applies_only_when_the_cluster_stops_the_task():
    clock = SimpleNamespace(monotonic_s=lambda: 0.0)
    timeouts = StopTimeouts(clock)
    timeouts.set("db-0", 5)

    def find(state=TaskState.STOPPING, unhealthy=""):
        return timeouts.find(SimpleNamespace(id="db-0", state=state, unhealthy=unhealthy))

    assert (find(), find(TaskState.RUNNING), find(unhealthy="no coordinator is reachable")) == (5, None, None)
    clock.monotonic_s = lambda: LIFETIME_S
    assert find() is None
