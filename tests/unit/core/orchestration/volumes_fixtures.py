"""The setup that `test_volumes` shares with other test modules."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from cloudless.core import keys
from cloudless.core.model import (
    HeldVolume,
    Rollout,
    Volume,
    VolumeRecord,
)
from cloudless.core.orchestration import WorkloadPlan, plan_workload
from cloudless.core.state import Task
from cloudless.core.volumes.volume_lookup import find_volume
from tests.harness.builders import build_node, build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY, REF, Stage

DATA = Volume(name="data", mount_path="/data", persistent=True)
TOGETHER = replace(DATA, shared=True)


@dataclass(slots=True)
class DataStage(Stage):
    """`away_s`: how long nodes have been silent."""

    away_s: Mapping[str, float] = field(default_factory=dict)

    @classmethod
    def holding(cls, replicas: int = 1, nodes: int = 3, volume: Volume = DATA, **rollout: object) -> DataStage:
        stage = cls()
        for number in range(nodes):
            stage.cluster.add_node(f"n{number}", capacity=CAPACITY, agent_id=f"a{number}")
        spec = {"command": ("run", "v1"), "volumes": (volume,), "rollout": Rollout(**rollout)}  # type: ignore[arg-type]
        stage.cluster.add_workload(build_workload(replicas=replicas, **spec))
        stage.go_on()
        return stage

    def decide(self) -> WorkloadPlan:
        return plan_workload(self.cluster.machine, *REF, self.now_ms, self.term, self.away_s)

    def volume(self, name: str = "web.data.0") -> VolumeRecord:
        known = find_volume(self.cluster.machine, "default", name)
        assert known is not None
        return known.record

    def silence(self, node_id: str) -> None:
        self.cluster.set_reachable(node_id, False)
        self.away_s = {node_id: 1_000_000.0}

    def return_of(self, node_id: str) -> None:
        self.away_s = {}
        self.cluster.set_reachable(node_id, True)

    def release(self, name: str = "web.data.0") -> None:
        released = replace(self.volume(name), node_id="", agent_id="", released_at_ms=self.now_ms)
        self.cluster.put(keys.volume("default", name), released)

    def hold(self, node_id: str, *held: HeldVolume, **info: object) -> None:
        before = self.cluster.machine.nodes[node_id].info or build_node(node_id)
        self.cluster.put(keys.node_info(node_id), replace(before, volumes=held, **info))  # type: ignore[arg-type]

    def active(self) -> list[Task]:
        return [task for task in self.tasks() if task.active]

    def only(self) -> Task:
        (task,) = self.active()
        return task


def text_of(plan: WorkloadPlan) -> str:
    return "\n".join([*plan.waiting, *(diagnosis.text for _, diagnosis in plan.unplaced)])
