"""When Docker stops, no view shows a dead container as ready, and commands name the cause."""

import json
from dataclasses import replace

import pytest

from cloudless.client.transport.rpc_catalog import GET_WORKLOAD, LIST_ENDPOINTS, LIST_EVENTS, LIST_NODES, LIST_TASKS
from cloudless.rpc.v1.event_pb2 import ListEventsRequest
from cloudless.rpc.v1.names_pb2 import ListEndpointsRequest
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest, ListTasksRequest
from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import Isolation, with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK
from tests.integration.console_page import chromium, console, go, open_page

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    with_cluster(replace(COMPOSE_CLUSTER, isolation=Isolation.NEW_CLUSTER)),
]


def read_views(shell):
    """Return what each view of the API and the CLI shows about the project's only task."""
    call, namespace = shell.cluster.call, shell.folder.name
    (task,) = call(LIST_TASKS, ListTasksRequest(namespace=namespace)).tasks
    summary = call(GET_WORKLOAD, GetWorkloadRequest(namespace=namespace, name="redis")).workload.summary
    (row,) = json.loads(shell.compose("ps", "-o", "json").stdout)
    return {
        "task": (task.state, task.observed.ready),
        "summary": (summary.state, summary.running, summary.ready, summary.unknown),
        "endpoints": len(call(LIST_ENDPOINTS, ListEndpointsRequest(namespace=namespace, workload="redis")).endpoints),
        "cluster status": shell.cluster.status().tasks_running,
        "compose ps": (row["state"], row["ready"]),
        "task list": read_columns(shell, "task", "STATE", "READY"),
        "workload list": read_columns(shell, "workload", "STATE", "READY"),
        "workload explain": shell.cloudless("workload", "explain", f"{namespace}/redis").stdout.splitlines()[0],
    }


def read_columns(shell, kind, *names):
    header, row = shell.cloudless(kind, "list", "-n", shell.folder.name).stdout.splitlines()
    return tuple(row[header.index(name) :].split()[0] for name in names)


def list_conditions(cluster):
    nodes = cluster.call(LIST_NODES, ListNodesRequest()).nodes
    return [condition.kind for node in nodes for condition in node.info.conditions if not condition.warning]


def test_outage_of_docker_leaves_no_view_that_shows_a_dead_container_as_ready(shell, docker_daemon):
    cluster = shell.cluster
    service = f"image: {IMAGE}, command: httpd -f -p 6379, expose: [6379], restart: always, {QUICK}"
    shell.write("compose.yaml", f"services: {{redis: {{{service}}}}}")
    shell.compose("up", "-d")
    healthy = read_views(shell)
    assert (healthy["task"], healthy["endpoints"], healthy["cluster status"]) == (("RUNNING", True), 1, 1)
    (task_id,) = shell.tasks()

    docker_daemon.stop()
    try:
        cluster.until(lambda: list_conditions(cluster) == ["runtime-down"] * 2, "both nodes report the failure")
        assert read_views(shell) == {
            "task": ("UNKNOWN", False),
            "summary": ("DEGRADED", 0, 0, 1),
            "endpoints": 0,
            "cluster status": 0,
            "compose ps": ("UNKNOWN", "-"),
            "task list": ("UNKNOWN", "-"),
            "workload list": ("DEGRADED", "0"),
            "workload explain": "outage/redis: DEGRADED: 0 of 1 running",
        }
        with console(cluster) as address, chromium() as browser:
            page = open_page(browser, address)
            go(page, f"tasks/{task_id}")
            page.wait_for_selector(".facts .state >> text=unknown")
        assert "its Docker engine is unavailable" in shell.compose("exec", "-T", "redis", "true", code=4).stderr
        for words in (("exec", task_id, "--", "true"), ("restart", task_id)):
            refused = shell.cloudless("task", *words)
            assert (refused.returncode, "Docker is not running" in refused.stderr) == (5, True), refused.stderr
        logs = shell.compose("logs", "redis", code=3)
        assert "Docker engine" in logs.stdout + logs.stderr
    finally:
        docker_daemon.start()

    cluster.until(lambda: not list_conditions(cluster), "the conditions clear")
    cluster.until(lambda: read_views(shell) == healthy, "the task is ready again")
    assert list(shell.tasks()) == [task_id]
    events = {(event.kind, event.message) for event in cluster.call(LIST_EVENTS, ListEventsRequest()).events}
    assert ("NodeConditionReported", "runtime-down: Docker is not running") in events
    assert ("NodeConditionCleared", "the node no longer reports runtime-down") in events
