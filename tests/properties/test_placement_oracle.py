"""Check plans for several workloads against the placement rules, and small clusters by trying every node.

The oracle (`placement_rules`) reads only records. No placement may violate a rule at the time it is made. A task stays
unplaced only if no node fits, and no other node ranks higher than the chosen node (`best_node`). The plan after an
applied plan is empty. Preempted tasks have a lower priority, free enough capacity, and are all necessary.
"""

from __future__ import annotations

from itertools import combinations

from cloudless.core import keys
from cloudless.core.model import (
    Desired,
    Resources,
    SchedulerRecord,
    TaskDesired,
)
from cloudless.core.orchestration import plan_workloads
from cloudless.core.scheduling import FreeCapacity, Placed, PlacementRequest, get_scheduler_settings, place
from cloudless.core.state import Task
from tests.harness.builders import TestCluster, build_workload
from tests.harness.placement_rules import find_breaches
from tests.properties.best_node import judge_node
from tests.properties.placement_oracle_fixtures import (
    NAMES,
    Draw,
    carry_out,
    holding,
    obey,
    standing,
    started,
    telling,
)

SEEDS = range(300)


def test_no_rule_is_broken_at_the_moment_of_placement_and_a_plan_carried_out_is_followed_by_an_empty_one() -> None:
    for seed in SEEDS:
        with telling(seed) as draw:
            judge_rounds(draw, draw.cluster())


def judge_rounds(draw: Draw, cluster: TestCluster) -> None:
    for _ in range(3):
        carry_out(cluster)
        # One that was planned first may want to be near one that was planned after it.
        for _ in NAMES:
            carry_out(cluster)
        again = plan_workloads(cluster.machine, [("default", name) for name in NAMES], 0, 1, {})
        assert not again.plan.changes, "nothing has changed, and yet there is something to do"
        obey(cluster)
        cluster.update_workload(draw.choice(NAMES), replicas=draw.randint(0, 5), placement=draw.placement())


def test_on_a_small_cluster_a_node_is_found_exactly_if_one_keeps_all_rules() -> None:
    for seed in SEEDS:
        with telling(seed) as draw:
            judge_next(draw.cluster())


def judge_next(cluster: TestCluster) -> None:
    """Each workload's next task, beside what a first round has placed, by trying every node."""
    carry_out(cluster)
    obey(cluster)
    for name in NAMES:
        record = cluster.machine.workloads["default", name].record
        possible = {
            node_id
            for node_id in cluster.machine.nodes
            if not find_breaches(standing(cluster, record), node_id, cluster.machine.nodes, holding(cluster))
        }
        ports = tuple((port.host_port, port.protocol) for port in record.spec.ports)
        request = PlacementRequest(
            namespace="default",
            workload=name,
            seed="next",
            requests=record.spec.requests,
            placement=record.spec.placement,
            host_ports=ports,
            labels=record.labels,
        )
        (outcome,) = place([request], cluster.machine, FreeCapacity(cluster.machine))
        if isinstance(outcome, Placed):
            assert outcome.node_id in possible
        else:
            assert not possible, outcome.diagnosis.text


def test_on_a_small_cluster_no_node_that_keeps_all_rules_suits_better_than_the_one_taken() -> None:
    judged = 0
    for seed in SEEDS:
        with telling(seed) as draw:
            cluster = draw.cluster()
            draw.characters(cluster)
            judged += judge_best(cluster)
    assert judged > len(SEEDS) // 3, f"only {judged} times there was a choice: the draw tests little"


def judge_best(cluster: TestCluster) -> int:
    """Compare the node of each workload's next task with all the others; return how often there was a choice."""
    carry_out(cluster)
    obey(cluster)
    machine, wishes, judged = cluster.machine, get_scheduler_settings(cluster.machine), 0
    for name in NAMES:
        record, others = machine.workloads["default", name].record, holding(cluster)
        wanted = standing(cluster, record)
        possible = [n for n in machine.nodes if not find_breaches(wanted, n, machine.nodes, others)]
        if len(possible) < 2:
            continue
        ports = tuple((port.host_port, port.protocol) for port in record.spec.ports)
        request = PlacementRequest(
            namespace="default",
            workload=name,
            seed="next",
            requests=record.spec.requests,
            placement=record.spec.placement,
            host_ports=ports,
            labels=record.labels,
        )
        (outcome,) = place([request], machine, FreeCapacity(machine))
        assert isinstance(outcome, Placed)
        suits = {n: judge_node(wanted, n, machine.nodes, others, wishes) for n in possible}
        taken = suits[outcome.node_id]
        better = {n: s for n, s in suits.items() if taken.is_worse_than(s, wishes.balance > 0)}
        assert not better, f"{name}: {outcome.node_id} was taken ({taken}), wishes {wishes}: {better}"
        judged += len(set(suits.values())) > 1
    return judged


def test_preempted_tasks_have_lower_priority_free_enough_capacity_and_could_not_have_stayed() -> None:
    judged = 0
    for seed in SEEDS:
        with telling(seed) as draw:
            judged += judge_preemption(draw.cluster(), draw.randint(1, 9), draw.requests())
    assert judged > len(SEEDS) // 20, "hardly anybody made way: the draw tests nothing"


def judge_preemption(cluster: TestCluster, priority: int, requests: Resources) -> bool:
    """Return whether anybody made way."""
    cluster.put(keys.SCHEDULER, SchedulerRecord(preemption=True))
    for _ in range(2):
        carry_out(cluster)
        obey(cluster)
    machine = cluster.machine
    if any(not task.wanted and not task.ended for task in machine.tasks.values()):
        return False
    made = build_workload("high", uid="high", replicas=1, requests=requests, priority=priority)
    cluster.add_workload(made)
    high = standing(cluster, made)
    result = plan_workloads(machine, [("default", "high")], 0, 1, {})
    starts = [task for change in result.plan.changes if (task := started(change)) is not None]
    victims = [machine.tasks[put.record.id] for change in result.plan.changes for put in change.puts
               if isinstance(put.record, TaskDesired) and put.record.desired is Desired.STOPPED]  # fmt: skip

    def priority_of(task: Task) -> int:
        return machine.workloads["default", task.desired.workload].record.spec.priority

    def fits(node_id: str, gone: frozenset[str]) -> bool:
        return not find_breaches(high, node_id, machine.nodes, holding(cluster, gone))

    lower = {
        node_id: [
            t for t in machine.tasks.values() if t.active and t.desired.node_id == node_id and priority_of(t) < priority
        ]
        for node_id in machine.nodes
    }
    if any(fits(node_id, frozenset()) for node_id in machine.nodes):
        assert starts
        assert not victims
        return False
    assert not starts
    if not victims:
        assert not any(fits(node_id, frozenset(t.id for t in tasks)) for node_id, tasks in lower.items())
        return False
    (home,) = {task.desired.node_id for task in victims}
    gone = frozenset(task.id for task in victims)
    assert all(priority_of(task) < priority for task in victims)
    assert fits(home, gone)
    assert not any(fits(home, gone - {task_id}) for task_id in gone)
    cheapest = min(
        max(priority_of(task) for task in some)
        for node_id, tasks in lower.items()
        for size in range(1, len(tasks) + 1)
        for some in combinations(tasks, size)
        if fits(node_id, frozenset(task.id for task in some))
    )
    promises = [
        machine.workloads["default", task.desired.workload].record.spec.rollout.max_unavailable
        for tasks in lower.values()
        for task in tasks
    ]
    if min(promises) >= 4:
        assert max(priority_of(task) for task in victims) == cheapest, "no promise stands in the way of the lowest"
    return True
