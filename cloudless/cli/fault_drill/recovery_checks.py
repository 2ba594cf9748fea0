"""Check for restarted tasks and stale reads after an injected fault.

No task may have restarted, and every coordinator must return all acknowledged writes.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from cloudless.cli.dev.processes import ticks
from cloudless.cli.fault_drill.report import Ack
from cloudless.cli.fault_drill.write_load import ANNOTATION, NAMESPACE
from cloudless.client.transport.async_client import AsyncClient
from cloudless.client.transport.rpc_catalog import GET_WORKLOAD, LIST_TASKS
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_LINEARIZABLE, ReadOptions
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING, TASK_STATE_RUNNING
from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest, ListTasksRequest

_READ_TIMEOUT_S = 10.0
_POLL_S = 0.1


@dataclass(frozen=True, slots=True)
class TaskSnapshot:
    """A snapshot of a running task, used to verify later that its attempt, PID and start time are unchanged."""

    attempt: int
    pid: int
    start_ticks: int | None
    node_id: str
    addresses: tuple[tuple[str, int], ...]


async def wait_for_surplus_tasks(client: AsyncClient, namespace: str, workload: str, timeout_s: float) -> None:
    """Wait until each replica has only one task, or until the timeout.

    If a killed agent restarts slowly, its tasks get replacements. The leader stops these shortly after the agent has
    returned, which must not count as a result of the next fault.
    """
    request = ListTasksRequest(namespace=namespace, workload=workload)
    deadline_s = time.monotonic() + timeout_s
    while time.monotonic() < deadline_s:
        tasks = (await client.call(LIST_TASKS, request, timeout_s=_READ_TIMEOUT_S)).tasks
        slots = [task.desired.slot for task in tasks if task.desired.desired == DESIRED_RUNNING]
        if len(slots) == len(set(slots)):
            return
        await asyncio.sleep(_POLL_S)


async def running_tasks(client: AsyncClient, namespace: str, workload: str) -> dict[str, TaskSnapshot]:
    """Return a snapshot of each running task of a workload, keyed by task ID.

    The displayed state is unsuitable, because it is UNKNOWN while an overloaded node misses its heartbeats.
    """
    request = ListTasksRequest(namespace=namespace, workload=workload)
    tasks = (await client.call(LIST_TASKS, request, timeout_s=_READ_TIMEOUT_S)).tasks
    return {
        t.desired.id: TaskSnapshot(
            t.observed.attempt,
            t.observed.pid,
            ticks(t.observed.pid),
            t.desired.node_id,
            tuple((t.observed.host or "127.0.0.1", port) for port in t.observed.ports.values()),
        )
        for t in tasks
        if t.observed.state == TASK_STATE_RUNNING and t.desired.desired == DESIRED_RUNNING
    }


async def find_restarted_tasks(
    client: AsyncClient, namespace: str, workload: str, before: dict[str, TaskSnapshot]
) -> list[str]:
    """Report the tasks that stopped or restarted during an injected fault.

    A task in `before` counts if it has stopped, has restarted or has a different process.
    """
    current_tasks = await running_tasks(client, namespace, workload)
    findings = []
    for task_id, previous in before.items():
        current = current_tasks.get(task_id)
        if current is None:
            findings.append(f"{task_id} is no longer running")
        elif (current.attempt, current.pid) != (previous.attempt, previous.pid):
            findings.append(
                f"task {task_id} was restarted: its attempt number changed from {previous.attempt} to "
                f"{current.attempt}, and its pid changed from {previous.pid} to {current.pid}"
            )
        elif ticks(previous.pid) is None or ticks(previous.pid) != previous.start_ticks:
            findings.append(
                f"task {task_id} is reported as running, but pid {previous.pid} has exited or belongs to another "
                "process"
            )
    return findings


async def find_stale_reads(clients: dict[str, AsyncClient], last: dict[str, Ack]) -> list[str]:
    """Read each test workload from every coordinator, and report linearizability violations (stale reads). Data is
    stale if it is older than the last acknowledged write.
    """
    findings = []
    for coordinator_id, client in clients.items():
        for ack in last.values():
            text = await _read_back(client, ack)
            if text:
                findings.append(
                    f"coordinator {coordinator_id} did not return the last write to workload {ack.name} (value "
                    f"{ack.number}, revision {ack.revision}): {text}"
                )
    return findings


async def _read_back(client: AsyncClient, ack: Ack) -> str:
    request = GetWorkloadRequest(
        read=ReadOptions(consistency=CONSISTENCY_LINEARIZABLE), namespace=NAMESPACE, name=ack.name
    )
    try:
        read = (await client.call(GET_WORKLOAD, request, timeout_s=_READ_TIMEOUT_S)).workload
    except CloudlessError as error:
        return f"the read failed with {error.code}: {error.message}"
    number = int(read.record.annotations.get(ANNOTATION, "0"))
    # Writes are still in progress, so a newer value at a later revision is also acceptable.
    if read.revision < ack.revision or number < ack.number:
        return (
            f"the read returned value {number} at revision {read.revision}, which is older than the acknowledged write"
        )
    return ""
