"""Turn the counters of tasks and the host into the shortage readings of a minute."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.agent.usage_history.resource_sampler import ResourceSampler
from cloudless.core.model import ExecutorKind
from cloudless.core.monitoring.usage_history import shortages
from cloudless.core.monitoring.usage_history.series import NODE
from cloudless.core.tasks.resource_usage import UNKNOWN, ShortageCounters, Usage


class FakeNode:
    """Serves as the sampler's clock, task runner and executor."""

    def __init__(self):
        self.now_s, self.tasks, self.host = 0, {}, ShortageCounters()
        self._sampler = ResourceSampler(self, self, lambda: Usage(counters=self.host))

    def monotonic_s(self):
        return self.now_s

    def find_executor(self, task_id):
        return self

    async def measure_usage(self, task_ids):
        return {task_id: self.tasks[task_id].usage for task_id in task_ids}

    def run_task(self, task_id, attempt=1, executor=ExecutorKind.DOCKER, **counters):
        desired = SimpleNamespace(namespace="shop", workload="db", spec=SimpleNamespace(executor=executor))
        usage = Usage(counters=replace(shortages.NEW_TASK_COUNTERS, **counters))
        self.tasks[task_id] = SimpleNamespace(id=task_id, pid=1, attempt=attempt, desired=desired, usage=usage)

    async def sample(self, *metrics, owner="shop/db"):
        self.now_s += 60
        values = await self._sampler.sample()
        return [values[owner, "", metric] for metric in metrics]


@pytest.fixture
async def node():
    node = FakeNode()
    await node.sample()
    return node


async def test_a_workload_has_the_pressure_of_its_worst_task_and_the_traffic_of_all(node):
    node.run_task("a", periods=600, throttled_periods=150, cpu_wait_s=6, io_wait_s=61, disk_bytes=6000)
    node.run_task("b", cpu_wait_s=30, memory_wait_s=3, disk_bytes=600)
    assert await node.sample(*shortages.WORKLOAD_METRICS) == [25, 50, 5, 100, 110, 0]
    assert await node.sample(*shortages.WORKLOAD_METRICS) == [0] * 6


async def test_the_counters_of_a_task_that_is_older_than_the_agent_need_two_samples():
    node = FakeNode()
    node.run_task("a", cpu_wait_s=9000)
    assert set(await node.sample(*shortages.WORKLOAD_METRICS)) == {UNKNOWN}


async def test_a_missing_or_reset_counter_is_unknown(node):
    node.run_task("a", cpu_wait_s=30)
    node.run_task("b", io_wait_s=UNKNOWN, refaulted_bytes=UNKNOWN)
    assert await node.sample(shortages.IO_PRESSURE, shortages.MEMORY_LIMIT_REFAULTS) == [UNKNOWN, UNKNOWN]
    node.run_task("a", cpu_wait_s=6)
    assert await node.sample(shortages.CPU_PRESSURE, shortages.MEMORY_PRESSURE) == [UNKNOWN, 0]


@pytest.mark.parametrize(("executor", "expected"), [(ExecutorKind.DOCKER, 50), (ExecutorKind.PROCESS, UNKNOWN)])
async def test_only_a_container_restarts_with_new_counters(node, executor, expected):
    node.run_task("a", executor=executor, cpu_wait_s=6)
    await node.sample()
    node.run_task("a", attempt=2, executor=executor, cpu_wait_s=30)
    assert await node.sample(shortages.CPU_PRESSURE) == [expected]


@pytest.mark.parametrize(("is_at_limit", "expected"), [(True, 1000), (False, 0)])
async def test_refaults_count_only_at_the_memory_limit(node, is_at_limit, expected):
    node.run_task("a", refaulted_bytes=60_000, is_at_memory_limit=is_at_limit)
    assert await node.sample(shortages.MEMORY_LIMIT_REFAULTS) == [expected]


async def test_the_host_has_pressure_and_steal_time(node):
    node.host = ShortageCounters(cpu_wait_s=100, io_wait_s=7, cpu_ticks=5000, stolen_ticks=40)
    assert set(await node.sample(*shortages.HOST_METRICS, owner=NODE)) == {UNKNOWN}
    node.host = ShortageCounters(cpu_wait_s=115, io_wait_s=7, cpu_ticks=17_000, stolen_ticks=1840)
    assert await node.sample(*shortages.HOST_METRICS, owner=NODE) == [25, UNKNOWN, 0, 15]
