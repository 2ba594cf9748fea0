"""A test cluster for workloads with runs."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.core import keys
from cloudless.core.model import ClusterRecord, Run, TaskState
from cloudless.core.monitoring.problems.problem_list import find_suspects, find_workload_problems
from cloudless.core.orchestration import Explanation, explain_workload
from cloudless.core.orchestration.rollout_operations import restart
from cloudless.core.orchestration.runs.due_times import plan_due_runs
from cloudless.core.orchestration.runs.manual_runs import plan_manual_run
from cloudless.core.orchestration.runs.status import read_history
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state import StateMachine, Task
from tests.harness.builders import build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY, REF, Stage


class RunStage(Stage):
    def __init__(self, **spec: Any) -> None:
        super().__init__(now_ms=86_400_000)
        self.set_paused(False)
        for node_id in ("n0", "n1"):
            self.cluster.add_node(node_id, capacity=CAPACITY, agent_id=node_id)
        record = build_workload(**{"replicas": 1, "command": ("run", "v1"), **spec})
        self.cluster.add_workload(replace(record, updated_at_ms=self.now_ms))
        self.advance()

    @property
    def view(self) -> StateMachine:
        return self.cluster.machine

    @property
    def runs(self) -> tuple[Run, ...]:
        return read_history(self.view, self.record).runs

    @property
    def states(self) -> list[str]:
        return [run.state.value for run in self.runs]

    @property
    def run_task(self) -> Task:
        return next(self.view.tasks[run.task_id] for run in reversed(self.runs) if run.task_id)

    @property
    def replicas(self) -> list[str]:
        return sorted(task.desired.spec.command[-1] for task in self.tasks() if not task.ended and not task.desired.run)

    @property
    def problems(self) -> dict[str, tuple[str, ...]]:
        """The causes of each kind of problem."""
        problems = find_workload_problems(self.view, find_suspects(self.view), self.now_ms).problems
        return {problem.kind: problem.causes for problem in problems}

    def explain(self) -> Explanation:
        return explain_workload(self.view, *REF, self.now_ms)

    def set_paused(self, paused: bool) -> None:
        self.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15", automation_paused=paused))

    def advance(self, seconds: float = 0, *, agents: bool = True) -> None:
        self.pass_s(seconds)
        if change := plan_due_runs(self.view, self.view.workloads[REF], self.now_ms):
            assert not self.cluster.commit([change])
        (self.go_on if agents else self.plan)()

    def update(self, **spec: Any) -> None:
        self.put(updated_at_ms=self.now_ms)
        self.cluster.update_workload(**spec)
        self.advance()

    def restart(self) -> None:
        changed = restart(self.view, self.record, self.now_ms)
        puts = (PutRecord(keys.workload(*REF), changed.record), *changed.puts)
        self.cluster.commit([Change(puts=puts, deletes=changed.deletes)])
        self.advance()

    def request(self, *args: str) -> None:
        assert not self.cluster.commit([plan_manual_run(self.view, self.view.workloads[REF], args, self.now_ms)[1]])
        self.advance()

    def finish(self, exit_code: int = 0) -> None:
        state = TaskState.FAILED if exit_code else TaskState.COMPLETED
        self.cluster.report(self.run_task.id, state, exit_code=exit_code, finished_at_ms=self.now_ms)
        self.advance()
