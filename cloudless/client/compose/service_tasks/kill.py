"""Implement `compose kill`, which stops services immediately or sends a signal to their containers."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.compose.service_lifecycle import stop_workloads
from cloudless.client.compose.service_tasks.selection import list_active_tasks, select_running
from cloudless.client.compose.service_tasks.stop_timeout import StopTimeout
from cloudless.client.operations.tasks.agent_requests import send_signal
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.project_workloads import get_service_name
from cloudless.core.tasks.signals import KILL
from cloudless.errors import AgentUnreachable
from cloudless.rpc.v1.workload_pb2 import Workload


def kill_services(client: Client, workloads: Sequence[Workload], signal: str, timeout_s: float) -> list[str]:
    """Send a signal to the tasks of the workloads, and return the names of the services that had a task.

    Docker does not restart a killed container. SIGKILL therefore stops the services with a grace period of zero.
    """
    tasks = list_active_tasks(client, workloads)
    if signal == KILL:
        uids = {entry.task.desired.workload_uid for entry in tasks}
        active = [workload for workload in workloads if workload.record.uid in uids]
        if active:
            stop_workloads(client, active, timeout_s, stop_timeout=StopTimeout(0), in_order=False)
        return list(dict.fromkeys(map(get_service_name, active)))
    running = select_running(tasks)
    for entry in running:
        send_signal(client, entry.id, signal)
    if unreachable := [entry.id for entry in tasks if entry.task.state == "UNKNOWN"]:
        raise AgentUnreachable(
            f"signal {signal} was sent to {len(running)} container(s), but not to container {', '.join(unreachable)}",
            hint="run `cloudless status` to see why the node is unavailable",
        )
    return list(dict.fromkeys(entry.service for entry in running))
