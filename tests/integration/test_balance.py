"""Compose services share the nodes, and the commands that the doctor prints for an imbalance correct it."""

import json
import re
from collections import Counter
from dataclasses import replace

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import Isolation, with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER

UNUSED_CLUSTER = replace(COMPOSE_CLUSTER, isolation=Isolation.NEW_CLUSTER)
"""The failed tasks of other tests would lower the reliability of a node, which affects the placement."""
pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(UNUSED_CLUSTER)]

SERVICE = {
    "image": IMAGE,
    "command": ["sleep", "1000000"],
    "restart": "always",
    "init": True,
    "x-cloudless": {"rollout": {"minReady": "0s"}},
}
APPLICATIONS = ("wiki", "blog")


def write_project(shell, *unrelated):
    services = dict.fromkeys(unrelated, SERVICE)
    for name in APPLICATIONS:
        services[name] = SERVICE | {"depends_on": [f"{name}-db"]}
        services[f"{name}-db"] = SERVICE | {"volumes": [f"{name}:/{name}"]}
    shell.write("compose.yaml", json.dumps({"services": services, "volumes": dict.fromkeys(APPLICATIONS)}))


def map_nodes(shell):
    return {row["service"]: row["node"] for row in json.loads(shell.compose("ps", "-o", "json").stdout)}


def test_planned_nodes_are_the_nodes_that_up_uses(shell):
    write_project(shell, "mail", "cron")
    plans = json.loads(shell.cloudless("plan", "-o", "json").stdout)
    shell.compose("up", "-d")
    nodes = map_nodes(shell)
    assert nodes == {plan["name"]: plan["placement"]["nodes"][0] for plan in plans}
    assert all(nodes[name] == nodes[f"{name}-db"] for name in APPLICATIONS)
    assert min(Counter(nodes.values())[agent.name] for agent in shell.cluster.agents) >= 2


def test_imbalance_is_corrected_by_the_doctors_commands(shell):
    write_project(shell)
    shell.paste("cloudless cluster scheduler set --pack 50 && cloudless node cordon agent-2")
    shell.compose("up", "-d")
    shell.paste("cloudless node uncordon agent-2")
    shell.compose("exec", "-T", "blog-db", "sh", "-c", "echo saved >/blog/post")

    findings = json.loads(shell.cloudless("doctor", "-o", "json").stdout)["findings"]
    (fix,) = (finding["cure"] for finding in findings if finding["code"] == "nodes-unbalanced")
    shell.paste("set -e; " + re.findall("`(.*)`", fix)[0])

    expected = {"blog": "agent-2", "blog-db": "agent-2", "wiki": "agent-1", "wiki-db": "agent-1"}
    shell.cluster.until(lambda: map_nodes(shell) == expected, "each node runs one application and its database")
    assert shell.compose("exec", "-T", "blog-db", "cat", "/blog/post").stdout == "saved\n"
    assert "nodes-unbalanced" not in shell.cloudless("doctor").stdout
