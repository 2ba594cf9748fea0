"""Poll the cluster until a condition is met or a timeout expires, and report progress in the meantime."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar

from cloudless.client.progress import ProgressKind, report
from cloudless.client.transport import cancellation
from cloudless.errors import CommitUncertain, NotFound, Unavailable, WaitTimeout

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.network_pb2 import Exposure
    from cloudless.rpc.v1.workload_pb2 import ApplyResult

T = TypeVar("T")
_POLL_INTERVAL_S_MIN = 0.02
_POLL_INTERVAL_S_MAX = 0.2
_POLL_INTERVAL_FRACTION = 0.1
"""The poll interval as a fraction of the elapsed time, so short waits end promptly and long waits poll rarely."""
_PROXY_START_S = 30.0
TRANSFER_REPORT_PERIOD_S = 30.0
"""The time after which a pending reason is reported again if only the amount of transferred data has changed."""
_AMOUNT = re.compile(r":? [\d.]+(?: ?[kKMGT]?i?B)? of [\d.]+ ?[kKMGT]?i?B\b")


def wait_for(
    poll: Callable[[], tuple[bool, T, str]],
    timeout_s: float,
    goal: str,
    get_blocked_s: Callable[[], float] = lambda: 0.0,
) -> T:
    """Call `poll` repeatedly until it reports completion, and return the value from the last call.

    `poll` returns (done, value, pending reason). The reason is reported whenever it changes, but the
    progress of a transfer is rate-limited. An unavailable cluster or a write with an unknown outcome counts as a
    pending reason. Raises WaitTimeout with the goal and the last reason.

    If `poll` is a long poll, `get_blocked_s` returns how long its last call waited for a change. That time counts
    toward the poll interval, which then only limits the request rate while changes are frequent.
    """
    started_s, last_reported, reported_after_s = time.monotonic(), "", 0.0
    while True:
        try:
            done, value, missing = poll()
        except (Unavailable, CommitUncertain) as error:
            done, missing = False, error.message
        if done:
            return value
        waited_s = time.monotonic() - started_s
        if waited_s >= timeout_s:
            state, _, subject = goal.partition(": ")  # for example, "deleted: default/web" or "running"
            condition = f"{subject} to be {state}" if subject else f"the state '{state}'"
            raise WaitTimeout(
                f"timed out after {timeout_s:g} s while waiting for {condition}: {missing}",
                hint="the operation continues in the background; check again later",
            )
        is_new = _AMOUNT.sub("", missing) != _AMOUNT.sub("", last_reported)
        if is_new or (missing != last_reported and waited_s - reported_after_s >= TRANSFER_REPORT_PERIOD_S):
            report(missing, ProgressKind.WAITING)
            last_reported, reported_after_s = missing, waited_s
        interval_s = min(_POLL_INTERVAL_S_MAX, max(_POLL_INTERVAL_S_MIN, waited_s * _POLL_INTERVAL_FRACTION))
        cancellation.sleep(max(0.0, interval_s - get_blocked_s()))


def wait_deleted(client: Client, namespace: str, name: str, timeout_s: float) -> None:
    """Wait until a workload no longer exists. Raises WaitTimeout with the number of remaining tasks."""
    from cloudless.client.transport.rpc_catalog import GET_WORKLOAD
    from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest

    def poll() -> tuple[bool, None, str]:
        try:
            workload = client.call(GET_WORKLOAD, GetWorkloadRequest(namespace=namespace, name=name)).workload
        except NotFound:
            return True, None, ""
        remaining = workload.summary.active or workload.summary.running
        return False, None, f"workload {namespace}/{name} is being deleted and still has {remaining} task(s)"

    wait_for(poll, timeout_s, f"deleted: {namespace}/{name}")


def wait_exposed(client: Client, applied: ApplyResult, timeout_s: float) -> Exposure:
    """Wait until a workload is exposed, and return its external addresses. The addresses are known once the proxies
    report their listen addresses.

    On timeout, return the most recent information.
    """
    from cloudless.client.transport.rpc_catalog import GET_WORKLOAD
    from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest

    request = GetWorkloadRequest(namespace=applied.namespace, name=applied.name, with_exposure=True)
    exposure = applied.exposure

    def poll() -> tuple[bool, None, str]:
        nonlocal exposure
        exposure = client.call(GET_WORKLOAD, request).exposure
        return not exposure.proxy_starting, None, "the proxy is starting"

    with suppress(WaitTimeout, NotFound):  # the rollout succeeded regardless
        wait_for(poll, min(timeout_s, _PROXY_START_S), "listening")
    return exposure
