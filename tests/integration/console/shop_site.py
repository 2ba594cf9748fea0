"""A site behind the real proxy, and responses that stand in for the states of a cluster that take long to stage."""

import json
import sys
from contextlib import closing
from dataclasses import replace
from http.client import HTTPConnection

from google.protobuf.json_format import MessageToDict

from tests.integration.cluster import manifest_of
from tests.integration.console.team import CONSOLE_CLUSTER

PROXY_CLUSTER = replace(CONSOLE_CLUSTER, proxy=True)
_SERVER = """
import http.server, os, time

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(1.2 if self.path.startswith("/report") else 0)
        self.send_response(500 if self.path == "/checkout" else 200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", "0")
        self.end_headers()

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["CLOUDLESS_PORT_HTTP"])), Handler).serve_forever()
"""


def deploy_service(cluster, name, host, replicas=1, **route_options):
    """Deploy a web server in the project `shop`. Its path /checkout fails, and /report is slow."""
    ingress = [{"host": host, "tls": "none", **route_options}]
    spec = {"command": [sys.executable, "-c", _SERVER], "ports": [{"name": "http"}], "ingress": ingress}
    document = json.loads(manifest_of(name, replicas=replicas, **spec))
    document["metadata"]["namespace"] = "shop"
    cluster.apply(json.dumps(document))
    expected = 200 if replicas else 503
    cluster.until(lambda: visit(cluster, host, "/")[0] == expected, f"{host} responds with {expected}")


def visit(cluster, host, path):
    """Return the status and the request ID, or 0 and "" if the proxy is not listening."""
    agent = cluster.processes["agent-1"]
    with closing(HTTPConnection(agent.host, agent.ports["http"], timeout=60)) as connection:
        try:
            connection.request("GET", path, headers={"Host": host})
            response = connection.getresponse()
            response.read()
            return response.status, response.headers["X-Request-Id"]
        except OSError:
            return 0, ""


def respond(route, message):
    """Answer an intercepted call with a protobuf message, encoded like a response of the HTTP API."""
    route.fulfill(json=MessageToDict(message, always_print_fields_with_no_presence=True))
