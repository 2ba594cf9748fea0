"""The setup that `test_image_volumes` shares with other test modules."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.model import (
    ClusterRecord,
    ExecutorKind,
    HeldVolume,
)
from tests.harness.builders import build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY
from tests.unit.core.orchestration.volumes_fixtures import DataStage

NAME = "web.image-volumes.0"


def build_service(labels=None, **spec):
    record = build_workload(**{"executor": ExecutorKind.DOCKER, "image": "app", "command": ("run", "v1"), **spec})
    return replace(record, labels={PROJECT_LABEL: "default"} if labels is None else labels)


def deploy(level="0.14", **service):
    stage = DataStage()
    stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level))
    for number in range(5):
        stage.cluster.add_node(f"n{number}", capacity=CAPACITY, agent_id=f"a{number}")
    stage.cluster.add_workload(build_service(**service))
    stage.go_on()
    return stage


def deploy_with_data(database="", **service):
    """Return a stage whose agent has reported an image volume, and the node of that volume."""
    stage = deploy(**service)
    node = stage.only().desired.node_id
    stage.hold(node, HeldVolume(id="first", namespace="default", name=NAME, created_at_ms=1, database=database))
    stage.go_on()
    return stage, node


def place_of(stage):
    task = stage.only().desired
    return task.node_id, task.volume_ids.get("image-volumes")
