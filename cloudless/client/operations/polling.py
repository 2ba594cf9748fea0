"""Poll the cluster until a condition is met or a timeout expires, and report progress in the meantime."""

from __future__ import annotations

import copy
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from typing import TYPE_CHECKING, TypeVar

from cloudless.client.operations.timeouts import OngoingWork, get_limit_s
from cloudless.client.operations.wait_reporter import FailureReason, WaitReporter, format_reasons
from cloudless.client.transport import cancellation
from cloudless.core.reason_codes import HostReason
from cloudless.core.text.durations import format_duration
from cloudless.errors import CommitUncertain, NotFound, Unavailable, WaitTimeout

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.network_pb2 import Exposure
    from cloudless.rpc.v1.objects_pb2 import WorkloadSpec
    from cloudless.rpc.v1.workload_pb2 import ApplyResult

T = TypeVar("T")
POLL_INTERVAL_S_MIN = 0.02
_POLL_INTERVAL_S_MAX = 0.2
_POLL_INTERVAL_FRACTION = 0.1
"""The poll interval as a fraction of the elapsed time, so short waits end promptly and long waits poll rarely."""
PROXY_WAIT_S = 30.0


def wait_for(
    poll: Callable[[], tuple[bool, T, str | Mapping[str, str]]],
    timeout_s: float,
    goal: str,
    get_blocked_s: Callable[[], float] = lambda: 0.0,
    interval_min_s: float = POLL_INTERVAL_S_MIN,
) -> T:
    """Call `poll` repeatedly until it reports completion, and return the value from the last call.

    `poll` returns (done, value, pending reason). The reason can be a mapping with one reason for each subject, such as
    a service. `WaitReporter` reports them. An unavailable cluster or a write with an unknown outcome counts as a
    pending reason. Raises WaitTimeout with the goal and the last reason. A `DefaultTimeout` restarts while a reason is
    `OngoingWork`.

    If `poll` is a long poll, `get_blocked_s` returns how long its last call waited for a change. That time counts
    toward the poll interval, which then only limits the request rate while changes are frequent.
    """
    started_s = time.monotonic()
    expires_s: float = timeout_s
    with closing(WaitReporter()) as reporter:
        while True:
            try:
                done, value, missing = poll()
            except (Unavailable, CommitUncertain) as error:
                if isinstance(error, WaitTimeout) and error.needs_user:
                    raise
                done, missing = False, FailureReason(error.message)
                reporter.unmute()  # The next reason shows that the cluster has recovered.
            if done:
                return value
            waited_s = time.monotonic() - started_s
            reasons = {"": missing} if isinstance(missing, str) else missing
            if work := next((reason for reason in reasons.values() if isinstance(reason, OngoingWork)), ""):
                expires_s = min(waited_s + timeout_s, get_limit_s(timeout_s))
            if work and waited_s >= expires_s:
                raise WaitTimeout(
                    f"stopped waiting after {format_duration(round(expires_s))}, but the work continues: {work}",
                    hint="run `cloudless status` to check on it, or increase --wait-timeout",
                )
            if waited_s >= expires_s:
                state, _, subject = goal.partition(": ")  # for example, "deleted: default/web" or "running"
                condition = f"{subject} to be {state}" if subject else f"the state '{state}'"
                raise WaitTimeout(
                    f"timed out after {timeout_s:g} s while waiting for {condition}: {format_reasons(reasons)}",
                    hint="the operation continues in the background; check again later",
                )
            reporter.report(reasons, waited_s)
            interval_s = min(_POLL_INTERVAL_S_MAX, max(interval_min_s, waited_s * _POLL_INTERVAL_FRACTION))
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


def wait_for_network(client: Client, namespace: str, names: Iterable[str]) -> None:
    """Wait briefly until all nodes use the current routes and endpoints of the named workloads."""
    from cloudless.client.transport.rpc_catalog import GET_WORKLOAD
    from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest

    if name := min(names, default=""):  # The wait covers all workloads, so one request is enough.
        with suppress(NotFound, Unavailable):  # The change itself has succeeded.
            client.call(GET_WORKLOAD, GetWorkloadRequest(namespace=namespace, name=name, wait_for_network=True))


def wait_exposed(client: Client, applied: ApplyResult, timeout_s: float, *, with_network: bool = False) -> Exposure:
    """Wait until the proxies serve a workload's routes, and return its external addresses. The order of an ACME
    certificate is not awaited.

    On timeout, the most recent information is returned, with a fault for hosts that are not served. Routed ports that
    are closed cause a warning. `with_network` includes the wait of `wait_for_network`.
    """
    from cloudless.client.operations.network.routes import warn_about_closed_ports
    from cloudless.client.transport.rpc_catalog import GET_WORKLOAD
    from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest

    request = GetWorkloadRequest(
        namespace=applied.namespace, name=applied.name, with_exposure=True, wait_for_network=with_network
    )
    exposure = applied.exposure

    def poll() -> tuple[bool, WorkloadSpec, str]:
        nonlocal exposure
        response = client.call(GET_WORKLOAD, request)
        exposure = response.exposure
        is_loading = exposure.proxy_starting or HostReason.LOADING in exposure.unready_hosts.values()
        reason = "the proxy is starting" if exposure.proxy_starting else "the proxy is loading the routes"
        return not is_loading, response.workload.record.spec, reason

    with suppress(WaitTimeout, NotFound):  # the rollout succeeded regardless
        warn_about_closed_ports(client, wait_for(poll, min(timeout_s, PROXY_WAIT_S), "listening"))
    if loading := sorted(host for host, reason in exposure.unready_hosts.items() if reason == HostReason.LOADING):
        exposure = copy.deepcopy(exposure)  # A prefetched response is shared with the next call.
        exposure.faults.append(
            f"not every proxy serves {', '.join(loading)} yet; run `cloudless ingress list` to check"
        )
    return exposure
