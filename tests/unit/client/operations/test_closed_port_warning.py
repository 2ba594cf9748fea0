"""A deployment warns about the routed ports that no readiness probe has tested."""

from types import SimpleNamespace

import pytest

from cloudless.client.operations.network.routes import warn_about_closed_ports
from cloudless.client.progress import reporting_to
from cloudless.rpc.v1.network_pb2 import ExplainRouteResponse
from cloudless.rpc.v1.objects_pb2 import WorkloadSpec


@pytest.mark.parametrize(
    ("required", "verdict", "count"), [([], "problem", 1), ([], "ok", 0), (["http"], "problem", 0)]
)
def test_a_closed_port_causes_a_warning(required, verdict, count):
    response = ExplainRouteResponse(checks=[{"subject": "task", "verdict": verdict, "text": "only on 8000"}])
    routes = [{"hosts": [host], "port": "http"} for host in ("a.test", "b.test")]
    spec = WorkloadSpec(service={"routes": routes}, readiness_probe={"required_ports": required})
    events = []
    with reporting_to(events.append):
        warn_about_closed_ports(SimpleNamespace(call=lambda method, request: response), spec)
    assert ["only on 8000" in str(event) for event in events] == [True] * count
