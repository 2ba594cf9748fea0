"""The Python client reads logged requests, and accepts times for the range of a log."""

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.errors import Unavailable
from cloudless.rpc.v1.request_log_pb2 import ListRequestsResponse
from cloudless.rpc.v1.workload_pb2 import ReadLogsResponse
from tests.unit.client.api.collections_fixtures import NOON, NOON_MS


def test_requests_are_filtered_by_the_cluster_and_converted(cluster, coordinator):
    line = {"time_ms": NOON_MS, "path": "/cart", "duration_ms": 1500, "held_ms": 250}
    coordinator.answer(rpc.LIST_REQUESTS, ListRequestsResponse(requests=[line]))
    (found,) = cluster.routes.requests(workload="shop/web", status="404, 5xx", slower_than=0.5, since=NOON)
    assert (found.time, found.path, found.duration, found.held) == (NOON, "/cart", 1.5, 0.25)
    sent = coordinator.requests[-1]
    assert (sent.namespace, sent.workloads, sent.statuses) == ("shop", ["web"], ["404", "5xx"])
    assert (sent.slower_than_ms, sent.since_ms, sent.until_ms) == (500, NOON_MS, 0)


def test_an_id_is_searched_everywhere_and_an_unreachable_proxy_is_an_error(cluster, coordinator):
    coordinator.answer(rpc.LIST_REQUESTS, ListRequestsResponse(omissions=[{"kind": "unreachable", "node_id": "n2"}]))
    with pytest.raises(Unavailable, match="n2"):
        list(cluster.routes.requests(id="3f2a9c1e"))
    assert coordinator.requests[-1].all_namespaces


def test_the_range_of_a_log_accepts_times(cluster, coordinator):
    coordinator.answer(rpc.READ_LOGS, [ReadLogsResponse(until_ms=NOON_MS)])
    assert list(cluster.workloads.logs("web", since=NOON, until=NOON)) == []
    assert (coordinator.requests[-1].since_ms, coordinator.requests[-1].until_ms) == (NOON_MS, NOON_MS)
