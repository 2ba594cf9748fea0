"""Wait until a node is empty, and say which tasks are still there and why."""

from __future__ import annotations

import re
import time

import click

from cloudless.cli.client.methods import EXPLAIN_WORKLOAD, GET_NODE, LIST_TASKS
from cloudless.cli.client.sync_client import Client
from cloudless.cli.operations.waiting import wait_for
from cloudless.cli.output.views import qualified
from cloudless.errors import CloudlessError, StoreTimeout
from cloudless.rpc.v1.node_pb2 import GetNodeRequest
from cloudless.rpc.v1.workload_pb2 import ExplainWorkloadRequest, ListTasksRequest, Task

SHOWN_MAX = 3
EXPLAIN_PERIOD_S = 2.0


def wait_drained(client: Client, node_id: str, timeout_s: float) -> None:
    """Return when a node has no tasks. Raises StoreTimeout with the tasks that are left and what they wait for."""
    told: set[str] = set()
    due_s = 0.0

    def look() -> tuple[bool, None, str]:
        nonlocal due_s
        live = client.call(GET_NODE, GetNodeRequest(node_id=node_id)).node.tasks_live
        if live and time.monotonic() >= due_s:
            _tell_new(_explain(client, node_id), told)
            due_s = time.monotonic() + EXPLAIN_PERIOD_S
        return not live, None, f"{node_id} still has {_name_tasks(client, node_id, live)}" if live else ""

    try:
        wait_for(look, timeout_s, f"drained: {node_id}")
    except StoreTimeout as timeout:
        reasons = _explain(client, node_id)
        raise StoreTimeout(
            "; ".join([timeout.message, *reasons]),
            hint=f"the node goes on emptying; `cloudless node drain {node_id} --deadline DURATION` stops what is left "
            "after that time",
        ) from None


def _tell_new(reasons: list[str], told: set[str]) -> None:
    """Print the reasons that are not among those `told`. One that differs only in a count or a time is not new."""
    for reason in reasons:
        name, _, why = reason.partition(": ")
        gist = f"{name}: {re.sub(r'[0-9.]+', '', why)}"
        if gist not in told:
            told.add(gist)
            click.echo(f"waiting for {reason}", err=True)


def _list_tasks(client: Client, node_id: str) -> list[Task]:
    return list(client.call(LIST_TASKS, ListTasksRequest(node_id=node_id)).tasks)


def _name_tasks(client: Client, node_id: str, live: int) -> str:
    """Return the tasks of a node by id and state, their number if they cannot be listed."""
    try:
        tasks = _list_tasks(client, node_id)
    except CloudlessError:
        tasks = []
    shown = [f"{task.desired.id} ({task.state})" for task in tasks[:SHOWN_MAX]]
    more = f" and {len(tasks) - SHOWN_MAX} more" if len(tasks) > SHOWN_MAX else ""
    return ", ".join(shown) + more if shown else f"{live} task(s)"


def _explain(client: Client, node_id: str) -> list[str]:
    """Return why the workloads of the tasks left do not move, as the cluster explains it."""
    reasons = []
    try:
        refs = dict.fromkeys((task.desired.namespace, task.desired.workload) for task in _list_tasks(client, node_id))
        for namespace, name in list(refs)[:SHOWN_MAX]:
            said = client.call(EXPLAIN_WORKLOAD, ExplainWorkloadRequest(namespace=namespace, name=name))
            waiting = [line for line in said.waiting if line not in said.verdict]
            reasons.append(f"{qualified(namespace, name)}: {'; '.join([said.verdict, *waiting])}")
    except CloudlessError:
        return reasons
    return reasons
