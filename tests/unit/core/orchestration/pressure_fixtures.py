"""The workloads and queries that the tests of memory and disk pressure share."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import Rollout, RolloutStrategy, Volume, WorkloadMode
from cloudless.core.orchestration import explain_workload
from tests.unit.core.orchestration.rollouts import REF

RECREATE = {"rollout": Rollout(strategy=RolloutStrategy.RECREATE)}
WITH_VOLUME = {"volumes": (Volume(name="data", mount_path="/data", persistent=True),)}
PER_NODE = {"mode": WorkloadMode.PER_NODE}
STOP_FIRST = {"rollout": Rollout(max_surge=0, max_unavailable=1)}


def explain(stage):
    return explain_workload(stage.cluster.machine, *REF, stage.now_ms)


def list_nodes(stage):
    return sorted(task.desired.node_id for task in stage.active())


def update_info(stage, node_id, **fields):
    stage.cluster.put(keys.node_info(node_id), replace(stage.cluster.machine.nodes[node_id].info, **fields))
