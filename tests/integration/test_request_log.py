"""On three nodes with real proxies, an ID leads to its line after a release, an agent's crash and a failover."""

import json
import urllib.request
from contextlib import closing
from http.client import HTTPConnection

import pytest

from cloudless.client.transport.rpc_catalog import LIST_REQUESTS
from cloudless.rpc.v1.request_log_pb2 import ListRequestsRequest
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import AGENTS, ClusterSpec, declare_cluster, enable_proxy, start_cluster

pytestmark = pytest.mark.integration

SERVER = ["python3", "-m", "http.server", "$(CLOUDLESS_PORT_HTTP)", "--bind", "127.0.0.1"]


@pytest.fixture
def cluster(tmp_path):
    with declare_cluster(ClusterSpec(), tmp_path) as cluster:
        for agent in cluster.agents:
            enable_proxy(agent)
        start_cluster(cluster)
        yield cluster


def release(cluster, version, **options):
    route = {"host": "shop.test", "port": "http", "tls": "none", **options}
    manifest = manifest_of("web", env={"VERSION": version}, command=SERVER, ports=[{"name": "http"}], ingress=[route])
    cluster.apply(manifest)


def visit(cluster, node, path="/"):
    """Return the status and the request ID."""
    agent = cluster.processes[node]
    with closing(HTTPConnection(agent.host, agent.ports["http"], timeout=60)) as connection:
        try:
            connection.request("GET", path, headers={"Host": "shop.test"})
            response = connection.getresponse()
            response.read()
            return response.status, response.getheader("X-Request-Id")
        except OSError:
            return 0, ""


def list_requests(cluster, *via, **fields):
    return cluster.call(LIST_REQUESTS, ListRequestsRequest(**fields), *via)


def find_lines(cluster, request_id):
    lines = list_requests(cluster, id=request_id[:13], all_namespaces=True).requests
    return [(line.node_id, line.path, line.status) for line in lines]


def test_an_id_leads_to_its_line(cluster):
    release(cluster, "1")
    cluster.until(lambda: all(visit(cluster, node)[0] == 200 for node in AGENTS), "every proxy serves the site")
    cursor = list_requests(cluster, tail=True, statuses=["4xx"]).next_cursor
    ids = {node: visit(cluster, node, "/missing?secret=1")[1] for node in AGENTS}

    def are_all_found():
        return all(find_lines(cluster, id) == [(node, "/missing", 404)] for node, id in ids.items())

    cluster.until(are_all_found, "each ID leads to its line")
    followed = list_requests(cluster, cursor=cursor, statuses=["4xx"])
    assert sorted(line.id for line in followed.requests) == sorted(ids.values())
    assert not followed.omissions

    (first_task,) = cluster.tasks("web")
    assert {line.task_id for line in followed.requests} == {first_task.desired.id}
    release(cluster, "2")
    cluster.until(
        lambda: first_task.desired.id not in [task.desired.id for task in cluster.tasks("web")], "the task is replaced"
    )
    assert are_all_found()

    cluster.stop("agent-1")
    cluster.kill("agent-2")
    assert {(item.kind, item.node_id) for item in list_requests(cluster).omissions} == {
        ("unreachable", "agent-1"),
        ("unreachable", "agent-2"),
    }
    _, unattended_id = visit(cluster, "agent-3", "/later")
    cluster.restart_agents("agent-1", "agent-2")
    cluster.until(are_all_found, "each ID leads to its line after the restarts")

    survivor = cluster.followers()[0]
    cluster.kill(cluster.leader())
    resumed = cluster.until(
        lambda: list_requests(cluster, survivor, cursor=followed.next_cursor, statuses=["4xx"]), "the cursor resumes"
    )
    assert [line.id for line in resumed.requests] == [unattended_id]

    url = (
        f"http://{cluster.processes[survivor].address('http')}/v1/requests?statuses=404&statuses=5xx&id={unattended_id}"
    )
    with urllib.request.urlopen(url, timeout=60) as response:
        assert [line["path"] for line in json.load(response)["requests"]] == ["/later"]

    release(cluster, "2", requestLog=False)
    hidden = list_requests(cluster)
    assert (list(hidden.requests), hidden.omissions[-1].kind) == ([], "route-log-off")
