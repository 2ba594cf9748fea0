"""`cluster what-if` and the doctor analyze a real cluster."""

import json

import pytest

from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster import COORDINATORS, manifest_of

pytestmark = pytest.mark.integration


def test_a_pinned_workload_makes_its_node_a_single_point_of_failure(cluster):
    def predict(*arguments):
        return run_cli(cluster, "cluster", "what-if", *arguments)

    cluster.apply(manifest_of("pinned", placement={"nodeSelector": {"cloudless.io/node": "agent-1"}}))
    cluster.until(lambda: [task.state for task in cluster.tasks("pinned")] == ["RUNNING"], "the task runs")
    report = json.loads(predict("--lose", "agent-1", "-o", "json").text)
    assert report["unavailableWorkloads"] == ["default/pinned"]
    assert "stranded" in predict("--lose", "agent-1").text
    assert "no task of default/pinned can run" in predict().text
    assert "the quorum is lost" in predict("--lose", COORDINATORS[0], "--lose", COORDINATORS[1]).text
    assert "no node, coordinator or zone" in predict("--lose", "missing").text
    cluster.until(lambda: "single-point-of-failure" in run_cli(cluster, "doctor").text, "the doctor reports the node")
