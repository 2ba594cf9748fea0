"""The commands that the doctor prints for an imbalance correct it."""

import json
import re
from collections import Counter

import pytest

from cloudless.core.compose_labels import PROJECT_LABEL
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of

pytestmark = [pytest.mark.integration, pytest.mark.root]
PAIRS = {"blog": "blog-db", "chat": "chat-db", "wiki": "wiki-db"}


def apply_service(cluster, name, **spec):
    manifest = json.loads(manifest_of(name, **spec))
    manifest["metadata"]["labels"] = {PROJECT_LABEL: "default"}
    cluster.apply(json.dumps(manifest))
    cluster.until(lambda: find_node(cluster, name), f"{name} runs")


def find_node(cluster, name):
    nodes = [task.desired.node_id for task in cluster.tasks(name) if task.state == "RUNNING"]
    return nodes[0] if len(nodes) == 1 else None


def test_the_doctors_commands_spread_applications_with_their_databases(cluster):
    must(run_cli(cluster, "cluster", "scheduler", "set", "--pack", "50"))
    for web, db in PAIRS.items():
        apply_service(cluster, db, volumes=[{"name": "data", "mountPath": f"/{db}", "persistent": True}])
        apply_service(cluster, web, after=[{"workload": db}])
    assert len({find_node(cluster, name) for pair in PAIRS.items() for name in pair}) == 1

    findings = json.loads(run_cli(cluster, "doctor", "-o", "json").text)["findings"]
    (fix,) = (finding["cure"] for finding in findings if finding["code"] == "nodes-unbalanced")
    for command in re.findall(r"cloudless ([^;`]+)", fix):
        must(run_cli(cluster, *command.split()))

    def count_pairs():
        return Counter((find_node(cluster, web), find_node(cluster, db)) for web, db in PAIRS.items())

    expected = {(agent.name, agent.name): 1 for agent in cluster.agents}
    cluster.until(lambda: count_pairs() == expected, "each node runs one application and its database")
    assert "nodes-unbalanced" not in run_cli(cluster, "doctor").text
