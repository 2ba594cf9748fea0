"""The setup that `test_placement_oracle` shares with other test modules."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, TypeVar

from cloudless.core import keys
from cloudless.core.model import (
    COST_LABEL,
    NETWORK_PENALTY_LABEL,
    Desired,
    NodeOperator,
    NodeTerm,
    Placement,
    Port,
    PortProtocol,
    Resources,
    Rollout,
    SchedulerRecord,
    SpreadTopology,
    Taint,
    TaintEffect,
    TaskDesired,
    TaskState,
    Toleration,
    TolerationOperator,
    Topology,
    WorkloadRecord,
    WorkloadTerm,
)
from cloudless.core.orchestration import plan_workloads
from cloudless.core.plan import Change
from cloudless.core.scheduling import get_scheduler_settings
from cloudless.core.state import Task
from tests.harness.builders import TestCluster, build_workload
from tests.harness.placement_rules import Standing, find_breaches

T = TypeVar("T")
NAMES = ("w0", "w1", "w2")
_PORTS = (
    Port(name="a", host_port=80),
    Port(name="b", host_port=53),
    Port(name="c", host_port=53, protocol=PortProtocol.UDP),
)


class Draw(random.Random):
    """Draws small clusters, and workloads that want much of them and of each other. One seed, one cluster.

    Drawn so, hundreds are tried in the time in which hypothesis draws a few.
    """

    def some(self, items: Sequence[T], most: int) -> tuple[T, ...]:
        """Return up to so many of the items, none half of the time."""
        return tuple(self.sample(items, self.randint(0, most))) if self.random() < 0.5 else ()

    def cluster(self) -> TestCluster:
        cluster = TestCluster()
        for n in range(self.randint(1, 4)):
            cpu, memory, gpus = self.randint(200, 1000), self.randint(200, 1000), self.randint(0, 2)
            cluster.add_node(
                f"n{n}",
                zone=self.choice("ab"),
                region=self.choice(["r1", "r1", "r2"]),
                capacity=Resources(cpu, memory, gpus=gpus),
                labels=self.labels(),
            )
            cluster.set_node_spec(f"n{n}", taints=self.taints())
        cluster.put(keys.SCHEDULER, self.settings())
        for name in NAMES:
            made = build_workload(
                name,
                uid=name,
                replicas=self.randint(0, 4),
                requests=self.requests(),
                placement=self.placement(),
                ports=self.some(_PORTS, 2),
                priority=self.choice([0, 0, 3, 7]),
                rollout=Rollout(max_surge=0, max_unavailable=self.randint(1, 4)),
            )
            cluster.add_workload(replace(made, labels=self.choice([{}, {"app": "a"}, {"app": "b"}])))
        return cluster

    def requests(self) -> Resources:
        return Resources(self.randint(0, 400), self.randint(0, 400), gpus=self.choice([0, 0, 1]))

    def labels(self) -> dict[str, str]:
        disk = self.choice(["", "ssd", "hdd"])
        return ({"disk": disk} if disk else {}) | ({COST_LABEL: self.choice("12")} if self.random() < 0.3 else {})

    def taints(self) -> tuple[Taint, ...]:
        if self.random() < 0.6:
            return ()
        return (Taint(key=self.choice(["gpu", "old"]), effect=self.choice(list(TaintEffect))),)

    def settings(self) -> SchedulerRecord:
        pack = self.choice([0, 50])
        weights: dict[str, Any] = {
            name: self.choice([0, 50]) for name in ("affinity", "locality", "reliability", "cost", "network")
        }
        balance = 0 if pack else self.choice([0, 50])
        return replace(SchedulerRecord(pack=pack, balance=balance, preemption=self.random() < 0.5), **weights)

    def characters(self, cluster: TestCluster) -> None:
        """Let nodes be more or less reliable and well reached, and larger, so that there is a choice."""
        wishes = get_scheduler_settings(cluster.machine)
        cluster.put(keys.SCHEDULER, replace(wishes, locality=self.choice([wishes.locality, 500])))
        for node_id, node in list(cluster.machine.nodes.items()):
            assert node.info is not None
            size = self.randint(2, 4)
            capacity = sum([node.info.capacity] * size, Resources())
            cluster.put(keys.node_info(node_id), replace(node.info, capacity=capacity))
            penalty = {NETWORK_PENALTY_LABEL: self.choice(["0", "0.5", "1"])} if self.random() < 0.5 else {}
            cluster.set_node_spec(node_id, taints=node.spec.taints, labels=penalty)
            assert node.status is not None
            cluster.put(keys.node_status(node_id), replace(node.status, reliability=self.choice([1.0, 1.0, 0.6, 0.0])))

    def placement(self) -> Placement:
        return Placement(
            zones=self.some("ab", 1),
            regions=self.some(["r1", "r2"], 1) if self.random() < 0.3 else (),
            node_selector={"disk": "ssd"} if self.random() < 0.15 else {},
            spread_topology=self.choice(list(SpreadTopology)),
            tolerations=tuple(
                Toleration(key=key, operator=self.choice(list(TolerationOperator)))
                for key in self.some(["gpu", "old"], 2)
            ),
            node_affinity=tuple(self.node_term() for _ in self.some("xx", 2)),
            workload_affinity=tuple(self.workload_term() for _ in self.some("xx", 2)),
            workload_anti_affinity=tuple(self.workload_term() for _ in self.some("xx", 2)),
        )

    def node_term(self) -> NodeTerm:
        operator = self.choice(list(NodeOperator))
        compares = operator in (NodeOperator.IN, NodeOperator.NOT_IN)
        return NodeTerm(
            key="disk", operator=operator, values=("ssd",) if compares else (), weight=self.choice([0, 0, 1, 30])
        )

    def workload_term(self) -> WorkloadTerm:
        named = self.random() < 0.6
        return WorkloadTerm(
            workload=self.choice(NAMES) if named else "",
            labels={} if named else self.choice([{"app": "a"}, {"app": "b"}]),
            topology=self.choice(list(Topology)),
            weight=self.choice([0, 0, 1, 30]),
        )


def standing(cluster: TestCluster, record: WorkloadRecord, task: TaskDesired | None = None) -> Standing:
    return Standing(
        namespace=record.namespace,
        workload=record.name,
        labels=record.labels,
        placement=record.spec.placement,
        requests=record.spec.requests,
        ports=frozenset((port.host_port, port.protocol) for port in record.spec.ports if port.host_port),
        executor=record.spec.executor,
        node_id=task.node_id if task is not None else "",
        staying=task is None or task.desired is Desired.RUNNING,
    )


def holding(cluster: TestCluster, without: frozenset[str] = frozenset()) -> list[Standing]:
    """Return every task that has not ended."""
    machine = cluster.machine
    return [
        standing(cluster, machine.workloads["default", task.desired.workload].record, task.desired)
        for task_id, task in sorted(machine.tasks.items())
        if not task.ended and task_id not in without
    ]


def started(change: Change) -> TaskDesired | None:
    (put,) = change.puts
    assert isinstance(put.record, TaskDesired)
    return put.record if put.record.desired is Desired.RUNNING else None


def carry_out(cluster: TestCluster) -> list[Task]:
    """Plan all workloads, check each start in order, and commit. Return the tasks that must stop."""
    result = plan_workloads(cluster.machine, [("default", name) for name in NAMES], 0, 1, {})
    victims: list[Task] = []
    for change in result.plan.changes:
        task = started(change)
        if task is not None:
            record = cluster.machine.workloads["default", task.workload].record
            breaches = find_breaches(standing(cluster, record), task.node_id, cluster.machine.nodes, holding(cluster))
            assert not breaches, (task.id, task.node_id, breaches)
        else:
            (put,) = change.puts
            assert isinstance(put.record, TaskDesired)
            victims.append(cluster.machine.tasks[put.record.id])
        assert not cluster.commit([change])
    return victims


@contextmanager
def telling(seed: int) -> Iterator[Draw]:
    """Draw with a seed, and name it should anything fail."""
    try:
        yield Draw(seed)
    except AssertionError as error:
        raise AssertionError(f"seed {seed}: {error}") from error


def obey(cluster: TestCluster) -> None:
    for task in list(cluster.machine.tasks.values()):
        if not task.wanted and not task.ended:
            cluster.report(task.id, TaskState.STOPPED)
        elif task.wanted and task.state is None:
            cluster.report(task.id, TaskState.RUNNING)
