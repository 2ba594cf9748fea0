"""Wait until the cluster shows something: poll with a deadline, and say meanwhile what is missing."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar

import click

from cloudless.errors import NotFound, StoreTimeout, Unavailable

if TYPE_CHECKING:
    from cloudless.cli.client.sync_client import Client
    from cloudless.rpc.v1.network_pb2 import Exposure
    from cloudless.rpc.v1.workload_pb2 import ApplyResult

T = TypeVar("T")
_PAUSE_S_MIN = 0.02
_PAUSE_S_MAX = 0.2
_PAUSE_SHARE = 0.1
"""Of the time waited so far: what is done soon is seen soon, and a long wait asks seldom."""
_PROXY_START_S = 30.0


def wait_for(look: Callable[[], tuple[bool, T, str]], timeout_s: float, goal: str) -> T:
    """Return what `look` saw once it says it is done.

    `look` returns (done, value, what is missing). The missing is printed on stderr whenever it changes. Raises
    StoreTimeout, naming goal and the last thing missing; a cluster that cannot answer meanwhile counts as missing.
    """
    started_s, said = time.monotonic(), ""
    while True:
        try:
            done, value, missing = look()
        except Unavailable as error:
            done, missing = False, error.message
        if done:
            return value
        waited_s = time.monotonic() - started_s
        if waited_s >= timeout_s:
            raise StoreTimeout(
                f"not {goal} after {timeout_s:g} s: {missing}",
                hint="the cluster continues by itself; check again later",
            )
        if missing != said:
            click.echo(f"waiting: {missing}", err=True)
            said = missing
        time.sleep(min(_PAUSE_S_MAX, max(_PAUSE_S_MIN, waited_s * _PAUSE_SHARE)))


def wait_deleted(client: Client, namespace: str, name: str, timeout_s: float) -> None:
    """Return when there is no such workload. Raises StoreTimeout, which says how many tasks are left."""
    from cloudless.cli.client.methods import GET_WORKLOAD
    from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest

    def look() -> tuple[bool, None, str]:
        try:
            found = client.call(GET_WORKLOAD, GetWorkloadRequest(namespace=namespace, name=name)).workload
        except NotFound:
            return True, None, ""
        left = found.summary.active or found.summary.running
        return False, None, f"{namespace}/{name} is being deleted, {left} task(s) left"

    wait_for(look, timeout_s, f"deleted: {namespace}/{name}")


def wait_stopped(client: Client, namespace: str, name: str, timeout_s: float) -> None:
    """Return when no task of a workload is left on a reachable node, so that its volumes are free."""
    from cloudless.cli.client.methods import LIST_TASKS
    from cloudless.cli.client.paging import pages
    from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING
    from cloudless.rpc.v1.workload_pb2 import ListTasksRequest

    def look() -> tuple[bool, None, str]:
        request = ListTasksRequest(namespace=namespace, workload=name)
        tasks = (task for page in pages(client, LIST_TASKS, request) for task in page.tasks)
        stopping = sum(task.desired.desired != DESIRED_RUNNING and task.state != "UNKNOWN" for task in tasks)
        return not stopping, None, f"{namespace}/{name} has {stopping} task(s) that are still stopping"

    wait_for(look, timeout_s, f"stopped: {namespace}/{name}")


def wait_exposed(client: Client, applied: ApplyResult, timeout_s: float) -> Exposure:
    """Return where a workload is reached once the proxies have said where they listen, or what is known by then."""
    from cloudless.cli.client.methods import GET_WORKLOAD
    from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest

    request = GetWorkloadRequest(namespace=applied.namespace, name=applied.name, with_exposure=True)
    known = applied.exposure

    def look() -> tuple[bool, None, str]:
        nonlocal known
        known = client.call(GET_WORKLOAD, request).exposure
        return not known.proxy_starting, None, "the proxy is starting"

    with suppress(StoreTimeout, NotFound):  # the rollout has succeeded all the same
        wait_for(look, min(timeout_s, _PROXY_START_S), "listening")
    return known
