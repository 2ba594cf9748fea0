"""Serve the coordinator's health check and metrics endpoints over HTTP. The endpoints report liveness, readiness, the
leader role, and the metrics of the coordinator and its etcd member.

Load balancers can select coordinators by role: /leader, /follower and /read-only return 200, or 503 with the reasons.
The state is considered fresh for `READY_STALENESS_MAX_S` after it was last confirmed to be up to date.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping

from cloudless import __version__
from cloudless.adapters.etcd.admin_client import EtcdAdmin
from cloudless.adapters.etcd_process.supervisor import Phase
from cloudless.adapters.http.messages import JSON, HttpResponse
from cloudless.adapters.http.server import RouteHandler
from cloudless.coordinator.components import Components
from cloudless.errors import CloudlessError

READY_STALENESS_MAX_S = 5.0
ETCD_METRICS_BYTES_MAX = 4 << 20
MAX_STALENESS = "maxStalenessS"
PAGES: Mapping[str, str] = {
    "/livez": "Returns 200 while the coordinator's event loop is running. No client certificate is required. "
    "With `?ready`, it returns the status code of /readyz.",
    "/readyz": f"Returns 200 if the coordinator's copy of the cluster state is at most {READY_STALENESS_MAX_S:g} "
    "seconds out of date.",
    "/healthz": "Returns the same status code as /readyz. The JSON body contains details about the coordinator and "
    "any reasons why it is not ready.",
    "/leader": "Returns 200 if the coordinator is the leader and its copy of the cluster state is up to date. Use "
    "this endpoint to route requests to the leader.",
    "/follower": "Returns 200 if the coordinator is not the leader and its copy of the cluster state is up to date.",
    "/read-only": f"Returns 200 if the coordinator's state is at most {MAX_STALENESS} seconds old (default "
    f"{READY_STALENESS_MAX_S:g}). Use it to route reads. With a large value, reads continue without a "
    "quorum and are marked as stale.",
    "/metrics": "Returns the coordinator's metrics in Prometheus format.",
    "/metrics/etcd": "Returns the metrics of the coordinator's etcd member, or 503 if etcd does not respond.",
}


def build_pages(
    components: Callable[[], Components | None],
    waiting_for: Callable[[], str],
    render_metrics: Callable[[], str],
    admin: EtcdAdmin,
) -> dict[str, RouteHandler]:
    """Build the HTTP handlers for the health check and metrics endpoints, keyed by URL path. A handler takes the query
    parameters.

    `waiting_for` returns the reason why startup is waiting. It is used while there are no components because the etcd
    member is not a voter yet.

    `admin` fetches the etcd member's metrics, so that etcd needs no separate metrics listener. etcd's
    `--listen-metrics-urls` is not used, because over plain HTTP it requires no certificate, and with TLS it accepts
    only certificates that also grant access to the store.
    """

    def reasons(staleness_max_s: float = READY_STALENESS_MAX_S) -> list[str]:
        return _find_unready_reasons(components(), waiting_for(), staleness_max_s)

    def live(query: Mapping[str, str]) -> HttpResponse:
        # The proxies of the published console have no certificate for /readyz. They do not receive the reasons.
        return HttpResponse(503, "not ready\n") if "ready" in query and reasons() else HttpResponse(200, "ok\n")

    def ready(query: Mapping[str, str]) -> HttpResponse:
        return _status_response("ready", reasons())

    def leader(query: Mapping[str, str]) -> HttpResponse:
        current = components()
        role_reasons = (
            []
            if current is not None and current.leadership.leading_term > 0
            else [f"not the leader{_describe_leader(current)}"]
        )
        return _status_response("leader", reasons() or role_reasons)

    def follower(query: Mapping[str, str]) -> HttpResponse:
        current = components()
        is_leader = current is not None and current.leadership.leading_term > 0
        return _status_response("follower", reasons() or (["this coordinator is the leader"] if is_leader else []))

    def read_only(query: Mapping[str, str]) -> HttpResponse:
        staleness_max_s = _read_staleness(query)
        if staleness_max_s is None:
            return HttpResponse(400, f"the parameter {MAX_STALENESS} must be a non-negative number of seconds\n")
        return _status_response("readable", reasons(staleness_max_s))

    def health(query: Mapping[str, str]) -> HttpResponse:
        problems = reasons()
        document = {"ready": not problems, "reasons": problems, **_describe(components())}
        return HttpResponse(503 if problems else 200, json.dumps(document, indent=1) + "\n", JSON)

    async def etcd_metrics(query: Mapping[str, str]) -> HttpResponse:
        try:
            return HttpResponse(200, await admin.metrics(ETCD_METRICS_BYTES_MAX))
        except CloudlessError as error:
            return HttpResponse(503, f"{error.message}\n")

    return {
        "/livez": live,
        "/readyz": ready,
        "/healthz": health,
        "/leader": leader,
        "/follower": follower,
        "/read-only": read_only,
        "/metrics": lambda query: HttpResponse(200, render_metrics()),
        "/metrics/etcd": etcd_metrics,
    }


def _status_response(status: str, reasons: list[str]) -> HttpResponse:
    """Return a 200 response if `reasons` is empty, otherwise a 503 response that lists the reasons."""
    if not reasons:
        return HttpResponse(200, f"{status}\n")
    return HttpResponse(503, f"not {status}\n" + "".join(f"{reason}\n" for reason in reasons))


def _find_unready_reasons(components: Components | None, waiting_for: str, staleness_max_s: float) -> list[str]:
    """Return the reasons why the coordinator is not ready. The cluster state may be missing or older than
    `staleness_max_s`. The list is empty if the state is fresh.
    """
    if components is None:
        waits = f": {waiting_for}" if waiting_for else ""
        return [f"this coordinator is not a voter in a cluster yet{waits}"]
    if not components.replica.loaded.is_set():
        return ["the cluster state has not been loaded yet"]
    if components.replica.staleness_s <= staleness_max_s:
        return []
    reasons = [
        "this coordinator's copy of the cluster state may be stale: it was last known to be current "
        f"{components.replica.staleness_s:.1f} s ago"
    ]
    phase = components.supervisor.state.phase
    if phase is not Phase.RUNNING:
        reasons.append(f"the local etcd member is not running ({phase.value})")
    return reasons


def _describe_leader(components: Components | None) -> str:
    leader = components.replica.find_leader() if components is not None else None
    return f": the leader is {leader.record.coordinator_id}" if leader else ": no leader is known"


def _read_staleness(query: Mapping[str, str]) -> float | None:
    """Parse the query parameter that specifies how stale the coordinator's copy of the cluster state may be. Return the
    limit in seconds, or None if the value is invalid.
    """
    text = query.get(MAX_STALENESS, query.get("max_staleness_s", ""))
    try:
        seconds = float(text) if text else READY_STALENESS_MAX_S
    except ValueError:
        return None
    return seconds if 0 <= seconds < math.inf else None


def _describe(components: Components | None) -> dict[str, object]:
    if components is None:
        return {"version": __version__}
    leader, last = components.replica.find_leader(), components.leadership.leader()
    cluster = components.replica.machine.cluster
    loaded = components.replica.loaded.is_set()
    return {
        "version": __version__,
        "clusterId": cluster.id if cluster else "",
        "coordinator": components.settings.node_id,
        "role": components.leadership.role.value,
        "leader": leader.record.coordinator_id if leader else "",
        "term": last.term if last else 0,
        "revision": components.replica.machine.revision,
        "stalenessSeconds": round(components.replica.staleness_s, 3) if loaded else None,
        "etcd": components.supervisor.state.phase.value,
    }
