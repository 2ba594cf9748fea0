"""The setup that `test_agent_docker` shares with other test modules."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from cloudless.core.model import ExecutorKind, RestartCondition, RestartPolicy, TaskDesired
from cloudless.rpc.v1.objects_pb2 import TaskObserved, TaskState
from tests.docker_engine import IMAGE, DockerDaemon
from tests.processes.agent_process import AgentProcess, Pair
from tests.processes.scripted_coordinator import build_task

SLEEP = ("sh", "-c", "trap 'exit 143' TERM; sleep 600 & wait")
ALWAYS = RestartPolicy(condition=RestartCondition.ALWAYS, backoff_s=0.2)


def build_container(task_id: str, *command: str, **fields: Any) -> TaskDesired:
    fields = {"restart_policy": ALWAYS, **fields}
    return build_task(task_id, *(command or SLEEP), executor=ExecutorKind.DOCKER, image=IMAGE, **fields)


def start(agent: AgentProcess, pair: Pair, daemon: DockerDaemon) -> None:
    agent.start(pair[0].address, pair[1].address, CLOUDLESS_DOCKER_HOST=daemon.host, CLOUDLESS_DOCKER_ENABLED="auto")


def newest(pair: Pair, task_id: str) -> TaskObserved:
    """Return the newest report about a task from either coordinator, or an empty report if there is none."""
    found = [report for one in pair if (report := one.newest(task_id))]
    return max(found, key=lambda report: report.sequence, default=TaskObserved())


def state(pair: Pair, task_id: str) -> str:
    return TaskState.Name(newest(pair, task_id).state).removeprefix("TASK_STATE_")


def told(pair: Pair, task_id: str) -> str:
    """Return the newest report's message."""
    return newest(pair, task_id).message


async def docker_exec(daemon: DockerDaemon, *command: str) -> None:
    """Run a command in the one container there is."""

    def run() -> None:
        with contextlib.closing(daemon.client()) as client:
            (row,) = client.containers()
            client.exec_start(client.exec_create(row["Id"], list(command))["Id"])

    await asyncio.to_thread(run)
