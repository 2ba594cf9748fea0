"""A real agent process with a Docker engine of the tests' own, which is late, goes away, hangs, and comes back."""

from __future__ import annotations

import asyncio
import io
import os
import signal
import tarfile
from contextlib import closing, nullcontext
from dataclasses import replace
from typing import Any

import grpc
import psutil
import pytest

from cloudless.agent.host_cleanup import CleanupResult, clean_up_host
from cloudless.core.model import Probe, ProbeKind, RestartCondition, RestartPolicy
from cloudless.rpc.v1.agent_wal_pb2 import ReceiveWalRequest
from cloudless.rpc.v1.agent_wal_pb2_grpc import AgentWalServiceStub
from cloudless.settings import read_agent_settings
from tests.docker_engine import DockerDaemon, image_layer
from tests.processes.agent_docker_fixtures import (
    build_container,
    docker_exec,
    newest,
    start,
    state,
    told,
)
from tests.processes.agent_process import AgentProcess, Pair, assign_all, both_open, primary_of
from tests.processes.image_registry import ImageRegistry
from tests.processes.scripted_coordinator import build_task
from tests.waiting import until

# The engine is there before the agent, and until it has ended.
pytestmark = [pytest.mark.integration, pytest.mark.docker, pytest.mark.usefixtures("docker_daemon")]


def executors(pair: Pair) -> list[str]:
    """Return what the agent last said that it can run."""
    return list(primary_of(pair).stream.infos[-1].executors)


def running(daemon: DockerDaemon) -> list[str]:
    rows = [row for row in daemon.containers() if row["State"] == "running"]
    return sorted(row["Names"][0].removeprefix("/") for row in rows)


async def test_an_engine_that_comes_late_is_taken_in_and_said(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    docker_daemon.stop()
    assign_all(pair)
    start(agent, pair, docker_daemon)
    await both_open(pair)
    assert executors(pair) == ["process"]
    await asyncio.to_thread(docker_daemon.start)
    await until(lambda: executors(pair) == ["process", "docker"])
    primary_of(pair).stream.assign(build_container("t1"), revision=11)
    await until(lambda: state(pair, "t1") == "RUNNING")
    assert running(docker_daemon) == ["cloudless-t1-1"]
    assert agent.logged("no Docker engine is listening") == 1


async def test_a_killed_agent_finds_its_containers_again_though_the_engine_is_late(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    assign_all(pair, build_container("t1"))
    start(agent, pair, docker_daemon)
    await until(lambda: state(pair, "t1") == "RUNNING")
    before = docker_daemon.containers()
    await agent.end(signal.SIGKILL)
    docker_daemon.freeze()
    for one in pair:
        one.reports.clear()
    start(agent, pair, docker_daemon)
    await both_open(pair)
    await until(lambda: "state unknown" in told(pair, "t1"))
    assert state(pair, "t1") == "RUNNING"
    docker_daemon.thaw()
    await until(lambda: told(pair, "t1") == "" and state(pair, "t1") == "RUNNING")
    ids = {row["Id"] for row in docker_daemon.containers() if row["State"] == "running"}
    assert ids == {row["Id"] for row in before if row["State"] == "running"}


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_container_is_ended_in_time_though_its_agent_is_dead_or_frozen(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon, number: signal.Signals
) -> None:
    stubborn = build_container("t1", "sh", "-c", "trap '' TERM; while :; do sleep 0.1; done", stop_after_s=3.0)
    assign_all(pair, stubborn, build_container("t2"))
    start(agent, pair, docker_daemon)
    await until(lambda: state(pair, "t1") == state(pair, "t2") == "RUNNING")
    os.kill(agent.pid, number)
    try:
        await until(lambda: running(docker_daemon) == ["cloudless-t2-1"])
    finally:
        if number is signal.SIGSTOP:
            os.kill(agent.pid, signal.SIGCONT)
    if number is signal.SIGSTOP:
        await until(lambda: state(pair, "t1") == "STOPPED")
        assert running(docker_daemon) == ["cloudless-t2-1"]


async def test_a_frozen_engine_makes_its_own_tasks_unknown_and_no_others(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    assign_all(pair, build_container("t1"), build_task("p1", "sleep", "600"))
    start(agent, pair, docker_daemon)
    await until(lambda: [state(pair, name) for name in ("t1", "p1")] == ["RUNNING", "RUNNING"])
    attempt = newest(pair, "t1").attempt
    docker_daemon.freeze()
    stream = primary_of(pair).stream
    # More than may start at once, so that a start that waits for the engine would be in the way.
    containers = [build_container(f"c{number}") for number in range(6)]
    stream.assign(*containers, build_task("p2", "sleep", "600"), revision=11, complete=False)
    await until(lambda: state(pair, "p2") == "RUNNING")
    await until(lambda: "state unknown" in told(pair, "t1"))
    assert (state(pair, "t1"), state(pair, "p1"), told(pair, "p1")) == ("RUNNING", "RUNNING", "")
    assert stream.open, "the agent's own loop goes on"
    docker_daemon.thaw()
    await until(lambda: all(state(pair, task.id) == "RUNNING" for task in containers))
    await until(lambda: told(pair, "t1") == "")
    wanted = sorted(
        f"cloudless-{task_id}-{newest(pair, task_id).attempt}" for task_id in ("t1", *(c.id for c in containers))
    )
    assert running(docker_daemon) == wanted, f"{agent.log.read_text()}\n{docker_daemon.log_tail()}"
    assert newest(pair, "t1").attempt == attempt


async def test_images_that_are_slow_to_come_keep_no_other_task_from_starting(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    with ImageRegistry(image_layer("slow")) as registry:
        registry.open.clear()
        # More than may start at once.
        slow = [replace(build_container(f"s{n}"), spec=replace(build_container("s").spec, image=registry.image))
                for n in range(6)]  # fmt: skip
        assign_all(pair, *slow)
        start(agent, pair, docker_daemon)
        await until(lambda: all("pulling image" in told(pair, task.id) for task in slow))
        primary_of(pair).stream.assign(build_container("t1"), revision=11, complete=False)
        await until(lambda: state(pair, "t1") == "RUNNING")
        assert {state(pair, task.id) for task in slow} == {"STARTING"}


async def test_containers_that_exit_with_their_engine_are_restarted_once(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    assign_all(pair, build_container("t1"))
    start(agent, pair, docker_daemon)
    await until(lambda: state(pair, "t1") == "RUNNING")
    await asyncio.to_thread(docker_daemon.stop)
    await asyncio.to_thread(docker_daemon.start)
    # The second attempt may fall into the time that the engine needs to end.
    await until(lambda: newest(pair, "t1").attempt > 1 and state(pair, "t1") == "RUNNING")
    assert running(docker_daemon) == [f"cloudless-t1-{newest(pair, 't1').attempt}"]
    assert told(pair, "t1") == ""


async def test_an_agent_exits_though_its_engine_hangs(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    assign_all(pair, build_container("t1"))
    start(agent, pair, docker_daemon)
    await until(lambda: state(pair, "t1") == "RUNNING")
    docker_daemon.freeze()
    await until(lambda: "state unknown" in told(pair, "t1"))
    assert await agent.end(signal.SIGTERM) == 0


async def test_an_agent_that_shall_not_use_the_engine_does_not_look_for_it(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    assign_all(pair, build_container("t1"))
    agent.start(
        pair[0].address, pair[1].address, CLOUDLESS_DOCKER_HOST=docker_daemon.host, CLOUDLESS_DOCKER_ENABLED="false"
    )
    await until(lambda: state(pair, "t1") == "FAILED")
    assert "no docker executor" in told(pair, "t1")
    assert executors(pair) == ["process"]


async def test_an_agent_that_shall_no_longer_use_the_engine_looks_after_what_it_has_there(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    assign_all(pair, build_container("t1"))
    start(agent, pair, docker_daemon)
    await until(lambda: state(pair, "t1") == "RUNNING")
    await agent.end(signal.SIGTERM)
    for one in pair:
        one.reports.clear()
    agent.start(
        pair[0].address, pair[1].address, CLOUDLESS_DOCKER_HOST=docker_daemon.host, CLOUDLESS_DOCKER_ENABLED="false"
    )
    await until(lambda: state(pair, "t1") == "RUNNING" and newest(pair, "t1").pid)
    assert (executors(pair), running(docker_daemon)) == (["process"], ["cloudless-t1-1"])
    primary_of(pair).stream.assign(revision=11, complete=True)
    await until(lambda: not docker_daemon.containers())


def exec_probe(*command: str, **fields: Any) -> Probe:
    return Probe(kind=ProbeKind.EXEC, command=command, **{"period_s": 0.3, "timeout_s": 5.0, **fields})


async def test_a_container_is_ready_by_a_command_inside_it_and_an_engine_that_hangs_takes_that_from_nobody(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    probe = exec_probe("test", "-e", "/tmp/ok", failure_threshold=1, timeout_s=1.0)
    assign_all(pair, build_container("t1", readiness_probe=probe, liveness_probe=exec_probe("true", timeout_s=1.0)))
    start(agent, pair, docker_daemon)
    await until(lambda: "not ready: test exited with code 1" in told(pair, "t1"))
    await docker_exec(docker_daemon, "touch", "/tmp/ok")
    await until(lambda: newest(pair, "t1").ready)
    docker_daemon.freeze()
    await until(lambda: "state unknown" in told(pair, "t1"))
    # Long enough for several tries of each probe, which are no answers.
    beats = primary_of(pair).stream.heartbeats
    await until(lambda: primary_of(pair).stream.heartbeats >= beats + 20)
    assert newest(pair, "t1").ready
    docker_daemon.thaw()
    await until(lambda: told(pair, "t1") == "")
    await docker_exec(docker_daemon, "rm", "/tmp/ok")
    await until(lambda: not newest(pair, "t1").ready)
    report = newest(pair, "t1")
    assert (report.attempt, report.probe_failures) == (1, 0)


async def test_a_probe_that_the_engine_is_slow_to_start_has_not_failed(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    probe = exec_probe("true", failure_threshold=1, timeout_s=3.0)
    assign_all(pair, build_container("t1", readiness_probe=probe, liveness_probe=probe))
    start(agent, pair, docker_daemon)
    await until(lambda: newest(pair, "t1").ready)
    with docker_daemon.runtime_frozen():
        await asyncio.sleep(2 * probe.timeout_s)  # the delay under test
    await docker_exec(docker_daemon, "true")
    beats = primary_of(pair).stream.heartbeats
    await until(lambda: primary_of(pair).stream.heartbeats >= beats + 5)
    report = newest(pair, "t1")
    assert (report.ready, report.attempt, report.probe_failures) == (True, 1, 0)


async def test_a_hanging_liveness_probe_restarts_the_container_and_is_killed_with_its_children(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    script = "[ -e /tmp/seen ] || exit 0; trap '' TERM; setsid sleep 4711 & sleep 4711"
    probe = exec_probe("sh", "-c", script, timeout_s=0.5, failure_threshold=2)
    assign_all(pair, build_container("t1", liveness_probe=probe))
    start(agent, pair, docker_daemon)
    await until(lambda: state(pair, "t1") == "RUNNING")
    await docker_exec(docker_daemon, "touch", "/tmp/seen")
    await until(lambda: newest(pair, "t1").attempt == 2 and state(pair, "t1") == "RUNNING")
    report = newest(pair, "t1")
    assert report.probe_failures == 1
    messages = {one.message for coordinator in pair for one in coordinator.reports.get("t1", [])}
    expected = "the liveness probe failed 2 times in a row: the command sh did not finish within 0.5 s"
    assert any(expected in one for one in messages)
    await until(lambda: not [p for p in psutil.process_iter() if _words(p)[:2] == ["sleep", "4711"]])


def _words(process: psutil.Process) -> list[str]:
    try:
        return process.cmdline()
    except psutil.Error:
        return []


async def test_an_uninstall_removes_ended_containers_and_leaves_running_ones(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon
) -> None:
    once = RestartPolicy(condition=RestartCondition.NEVER)
    assign_all(pair, build_container("t1"), build_container("t2", "sh", "-c", ":", restart_policy=once))
    start(agent, pair, docker_daemon)
    await until(lambda: (state(pair, "t1"), state(pair, "t2")) == ("RUNNING", "COMPLETED"))
    await agent.end(signal.SIGKILL)
    told = {"NODE_ID": "n1", "DATA_DIR": str(agent.data_dir), "DOCKER_HOST": docker_daemon.host}
    told |= {"COORDINATOR_ADDR": pair[0].address, "AGENT_ADDR": "127.0.0.1:0"}
    left = await clean_up_host(read_agent_settings({f"CLOUDLESS_{name}": value for name, value in told.items()}))
    assert left == CleanupResult(running=("t1",))
    assert [row["Names"] for row in docker_daemon.containers()] == [["/cloudless-t1-1"]]


def import_receiver_image(daemon: DockerDaemon) -> str:
    """Return an image whose `pg_receivewal` runs until it is killed."""
    layer, script = io.BytesIO(image_layer()), b"#!/bin/sh\nexec sleep 600\n"
    with tarfile.open(fileobj=layer, mode="a") as archive:
        program = tarfile.TarInfo("bin/pg_receivewal")
        program.size, program.mode = len(script), 0o755
        archive.addfile(program, io.BytesIO(script))
    with closing(daemon.client()) as client:
        client.import_image_from_data(layer.getvalue(), repository="cloudless-test/receiver", tag="1")
    return "cloudless-test/receiver:1"


@pytest.mark.parametrize("hangs", [False, True], ids=["responsive", "hung"])
async def test_a_stopping_agent_does_not_wait_for_docker_to_remove_a_log_receiver(
    agent: AgentProcess, pair: Pair, docker_daemon: DockerDaemon, hangs: bool
) -> None:
    request = ReceiveWalRequest(
        stream={"id": "stream", "first_segment": f"{1:08}{1:016}", "segment_bytes": 16 << 20},
        image={"namespace": "default", "image": {"reference": import_receiver_image(docker_daemon)}},
    )
    assign_all(pair)
    start(agent, pair, docker_daemon)
    await both_open(pair)
    await until(lambda: "docker" in executors(pair))
    async with grpc.aio.insecure_channel(primary_of(pair).stream.hello.info.address) as channel:
        await AgentWalServiceStub(channel).ReceiveWal(request)
    await until(lambda: running(docker_daemon))
    with docker_daemon.runtime_frozen() if hangs else nullcontext():
        assert await agent.end() == 0
    assert agent.logged("cannot remove the container") == 0, "the agent waited until the removal timed out"
    start(agent, pair, docker_daemon)
    await until(lambda: not docker_daemon.containers())
