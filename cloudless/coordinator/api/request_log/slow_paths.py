"""Find the paths of a route that have the most total response time on all proxies."""

from __future__ import annotations

from typing import NamedTuple

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.request_log.agent_queries import AgentQuery
from cloudless.coordinator.api.request_log.selection import exclude_unlogged_routes
from cloudless.core.network.requests.path_times import PathTime, PathTimes
from cloudless.core.network.requests.request_filter import RequestFilter
from cloudless.core.state import View
from cloudless.rpc.request_log import encode_filter
from cloudless.rpc.v1.agent_request_log_pb2 import SumPathTimesRequest, SumPathTimesResponse
from cloudless.rpc.v1.request_log_pb2 import RequestOmission


class SlowPaths(NamedTuple):
    paths: list[PathTime]
    omissions: list[RequestOmission]


async def find_slow_paths(
    view: View, dialer: Dialer, *, owner: str, route: str, since_ms: int, until_ms: int, count: int
) -> SlowPaths:
    """Only the current workload named `owner` counts. The caller must have authorized its namespace."""
    namespace, _, name = owner.partition("/")
    if (workload := view.workloads.get((namespace, name))) is None:
        return SlowPaths([], [])
    scopes = {owner: workload.record.created_at_ms}
    wanted = RequestFilter(scopes=scopes, route=route, since_ms=since_ms, until_ms=until_ms)
    wanted, unlogged = exclude_unlogged_routes(view, wanted)
    request = SumPathTimesRequest(filter=encode_filter(wanted))
    query: AgentQuery[SumPathTimesResponse] = AgentQuery(view, dialer, lambda _, stub: stub.SumPathTimes(request))
    await query.run()
    times = PathTimes()
    for response in query.responses.values():
        for total in response.paths:
            times.add(total.path, total.requests, total.total_ms)
    return SlowPaths(times.list_largest(count), [*query.omissions, *unlogged])
