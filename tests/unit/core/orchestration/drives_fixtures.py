"""The setup that `test_drives` shares with other test modules."""

from __future__ import annotations

from cloudless.core.model import Rollout, Volume
from tests.harness.builders import build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY
from tests.unit.core.orchestration.volumes_fixtures import DataStage

DATA = Volume(name="data", mount_path="/data", host_path="/nas/db", network_drive="/nas")
GRACE_S = 10.0


def build_stage(volume=DATA, nodes=3, replicas=1, rollout=None, **spec):
    stage = DataStage()
    for number in range(nodes):
        stage.cluster.add_node(f"n{number}", capacity=CAPACITY, capabilities=("mounts", "mount:/nas"))
    spec = {"command": ("run", "v1"), "volumes": (volume,), "stop_grace_s": GRACE_S, **spec}
    stage.cluster.add_workload(build_workload(replicas=replicas, rollout=rollout or Rollout(), **spec))
    stage.go_on()
    return stage
