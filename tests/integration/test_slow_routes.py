"""The doctor finds a route that is always slow, from the response times and the log of a real proxy."""

import os
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest

from cloudless.cli.doctor.fact_collection import collect_facts
from cloudless.core.monitoring.doctor import diagnose
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import ClusterSpec, with_cluster

pytestmark = [pytest.mark.integration, pytest.mark.slow]

SERVER = """
import http.server, os, time

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(3 * self.path.startswith("/orders"))
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["CLOUDLESS_PORT_HTTP"])), Handler).serve_forever()
"""
SAMPLE_TIMEOUT_S = 240
"""An agent records only whole minutes."""


def visit(cluster, path="/"):
    """Return the status, or None if the proxy does not respond."""
    agent = cluster.processes["agent-1"]
    with suppress(OSError), closing(HTTPConnection(agent.host, agent.ports["http"], timeout=60)) as connection:
        connection.request("GET", path, headers={"Host": "shop.test"})
        response = connection.getresponse()
        response.read()
        return response.status
    return None


@with_cluster(ClusterSpec(coordinators=1, agents=("agent-1",), proxy=True))
def test_the_doctor_reports_a_route_that_is_always_slow(cluster):
    route = {"host": "shop.test", "port": "http", "tls": "none"}
    cluster.apply(manifest_of("web", command=["python3", "-c", SERVER], ports=[{"name": "http"}], ingress=[route]))
    cluster.until(lambda: visit(cluster) == 200, "the proxy serves the site")
    addresses = tuple(coordinator.address() for coordinator in cluster.coordinators)

    def find_slow_route():
        visit(cluster, "/orders/17")
        findings = diagnose(collect_facts(addresses, 30, os.environ).facts)
        return next((finding for finding in findings if finding.code == "responses-slow"), None)

    finding = cluster.until(find_slow_route, "the doctor reports the route", timeout_s=SAMPLE_TIMEOUT_S)
    assert finding.says.startswith("shop.test is slow (95th percentile: ")
    assert finding.problem is None
    # On a busy test machine, the verdict may be a shortage, which has no paths.
    assert "is waiting for" in finding.says or finding.evidence[0].endswith("for /orders/:id")
