"""Request the diagnosis of the slow routes for `cluster doctor`."""

from __future__ import annotations

from dataclasses import replace

from cloudless.client.transport.rpc_catalog import DIAGNOSE_SLOW_ROUTES
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.doctor.facts import ClusterFacts, SlowRouteFacts
from cloudless.core.network.requests.path_times import PathTime
from cloudless.errors import CloudlessError, Denied
from cloudless.ports import Credentials
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions
from cloudless.rpc.v1.slow_route_pb2 import DiagnoseSlowRoutesRequest, RouteDiagnosis

DIAGNOSIS_TIMEOUT_S = 20.0
"""The coordinator waits several seconds for each agent that does not respond."""


def add_slow_routes(cluster: ClusterFacts, timeout_s: float, credentials: Credentials | None) -> ClusterFacts:
    serving = [c.address for c in cluster.coordinators if c.health and c.health != "unavailable"]
    if not serving:
        return cluster
    request = DiagnoseSlowRoutesRequest(read=ReadOptions(consistency=CONSISTENCY_STALE))
    try:
        with Client(serving, timeout_s, credentials) as client:
            response = client.call(DIAGNOSE_SLOW_ROUTES, request)
    except Denied:
        return cluster
    except CloudlessError as error:
        return replace(cluster, slow_route_gaps=(error.message,))
    omitted = [f"further slow routes: {response.routes_omitted}"] if response.routes_omitted else []
    routes = tuple(map(_to_facts, response.routes))
    return replace(cluster, slow_routes=routes, slow_route_gaps=(*response.warnings, *omitted))


def _to_facts(route: RouteDiagnosis) -> SlowRouteFacts:
    return SlowRouteFacts(
        route=route.route,
        problem_id=route.problem_id,
        message=route.message,
        fix=route.fix,
        paths=tuple(PathTime(path.path, path.requests, path.total_ms) for path in route.paths),
    )
