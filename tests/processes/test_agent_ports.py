"""A real agent tries the ports of its tasks, and says why one takes no connection."""

from __future__ import annotations

import sys
import time

import grpc.aio
import pytest

from cloudless.core.model import Port
from cloudless.rpc.v1.agent_pb2 import TryTaskPortRequest
from cloudless.rpc.v1.agent_pb2_grpc import AgentPortServiceStub
from tests.processes.agent_docker_fixtures import build_container, start, state
from tests.processes.agent_process import assign_all, primary_of
from tests.processes.scripted_coordinator import build_task
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.integration
LISTEN = "import socket, sys, time; held = socket.create_server((sys.argv[1], int(sys.argv[2]))); time.sleep(600)"


async def expect(pair, task_id, fault, hint=""):
    """Ask until the agent says so: a task runs before it listens."""
    await until(lambda: state(pair, task_id) == "RUNNING")
    async with grpc.aio.insecure_channel(primary_of(pair).stream.hello.info.address) as channel:
        expires_s = time.monotonic() + DEADLINE_S
        while True:
            said = await AgentPortServiceStub(channel).TryTaskPort(TryTaskPortRequest(task_id=task_id, port="http"))
            if fault in said.fault and hint in said.hint and bool(fault) == bool(said.fault):
                return
            assert time.monotonic() < expires_s, said


async def test_a_process_that_does_not_listen_for_others_is_found_out(agent, pair):
    def listen(task_id, host):
        command = (sys.executable, "-c", LISTEN, host, "$(CLOUDLESS_PORT_HTTP)")
        return build_task(task_id, *command, ports=(Port(name="http"),))

    deaf = build_task("deaf", "sleep", "600", ports=(Port(name="http"),))
    assign_all(pair, listen("good", "127.0.0.2"), listen("local", "127.0.0.1"), deaf)
    agent.start(pair[0].address, pair[1].address, CLOUDLESS_AGENT_ADDR="127.0.0.2:0")
    await expect(pair, "good", "")
    await expect(pair, "local", "is bound only to the loopback address", "0.0.0.0")
    await expect(pair, "deaf", "nothing listens", "$CLOUDLESS_PORT_HTTP")
    for task_id, port in (("good", "other"), ("unknown", "http")):
        async with grpc.aio.insecure_channel(primary_of(pair).stream.hello.info.address) as channel:
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await AgentPortServiceStub(channel).TryTaskPort(TryTaskPortRequest(task_id=task_id, port=port))
        assert refused.value.code() is grpc.StatusCode.NOT_FOUND


@pytest.mark.docker
async def test_a_container_is_not_taken_to_listen_because_dockers_relay_does(docker_daemon, agent, pair):
    def serve(task_id, address):
        ports = (Port(name="http", container_port=80),)
        return build_container(task_id, "/bin/busybox", "httpd", "-f", "-p", address, ports=ports)

    assign_all(pair, serve("good", "80"), serve("local", "127.0.0.1:80"), serve("other", "3000"))
    start(agent, pair, docker_daemon)
    await expect(pair, "good", "")
    await expect(pair, "local", "port 80 in the container is bound only to the loopback address", "0.0.0.0")
    await expect(pair, "other", "nothing listens on port 80 in the container, only on 3000", "containerPort")
