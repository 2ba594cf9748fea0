"""Time one scheduling decision on 5,000 nodes that run 20,000 tasks, without etcd or agents.

Each decision plans a new workload with ten replicas. `tests.bench.mixed` defines the constraints.
"""

from __future__ import annotations

import time

from cloudless.cli.fault_drill.report import percentile
from cloudless.core.orchestration import plan_workloads
from cloudless.core.scheduling import FreeCapacity
from cloudless.core.state import StateMachine
from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_most
from tests.bench.mixed import mixed_view, mixed_workload, name_of

NODES, TASKS, WORKLOADS = 5_000, 20_000, 40


async def measure(bench: Bench) -> list[Figure]:
    nodes, numbers = bench.size(NODES), range(bench.size(WORKLOADS))
    view = mixed_view(nodes, [mixed_workload(number, 10) for number in numbers], running=bench.size(TASKS))
    capacity = FreeCapacity(view)  # The leader also keeps it between decisions.
    times_ms = [_time_decision_ms(view, number, capacity) for _ in range(bench.rounds) for number in numbers]
    text = f"time to plan one workload with 10 replicas and mixed constraints on {nodes:,} nodes"
    return [
        Figure("decide_p50", f"{text}, p50", "ms", (percentile(times_ms, 0.5),)),
        Figure("decide_p95", f"{text}, p95", "ms", (percentile(times_ms, 0.95),), at_most(50)),
    ]


def _time_decision_ms(view: StateMachine, number: int, capacity: FreeCapacity) -> float:
    started_s = time.perf_counter()
    capacity.refresh((), {})
    result = plan_workloads(view, [("default", name_of(number))], 1_700_000_000_000, 7, {}, capacity)
    elapsed_s = time.perf_counter() - started_s
    assert result.workloads[0].changes or result.workloads[0].unplaced
    return elapsed_s * 1_000
