"""A workload that comes after another starts as soon as that one is ready, not when everything is planned again."""

from dataclasses import replace

from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler, WorkloadSchedulerSettings
from cloudless.core import keys
from cloudless.core.model import StartAfter
from cloudless.core.orchestration.revisions import change_spec
from tests.harness.builders import build_workload
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.leading import CLOCK, leading, report


@virtually
async def test_a_workload_starts_as_soon_as_the_one_before_it_is_there_and_ready():
    async with leading() as cluster:
        await cluster.add_node("n1")
        await cluster.add_workload(build_workload("web", uid="uid-web", after=(StartAfter(workload="db"),)))
        scheduler = WorkloadScheduler(cluster.replica, CLOCK, WorkloadSchedulerSettings(resync_period_s=9999))
        async with running(scheduler.run(1, cluster.committer)):
            await CLOCK.sleep(5)
            assert not cluster.wanted()
            await cluster.add_workload(build_workload("db", uid="uid-db"))
            await CLOCK.sleep(5)
            (first,) = cluster.wanted()
            await cluster.put(keys.task_observed(first), report(first, 1))
            await CLOCK.sleep(5)
            assert sorted(task_id.partition("-")[0] for task_id in cluster.wanted()) == ["db", "web"]


@virtually
async def test_a_workload_starts_as_soon_as_the_rollout_before_it_stands_still():
    async with leading() as cluster:
        await cluster.add_node("n1")
        await cluster.add_workload(build_workload("db", uid="uid-db"))
        scheduler = WorkloadScheduler(cluster.replica, CLOCK, WorkloadSchedulerSettings(resync_period_s=9999))
        async with running(scheduler.run(1, cluster.committer)):
            await CLOCK.sleep(5)
            (first,) = cluster.wanted()
            await cluster.put(keys.task_observed(first), report(first, 1))
            await CLOCK.sleep(5)
            held = cluster.replica.machine.workloads["default", "db"].record
            changed = change_spec(cluster.replica.machine, held, replace(held.spec, command=("v2",)), 1).record
            await cluster.put(keys.workload("default", "db"), changed)
            await cluster.add_workload(build_workload("web", uid="uid-web", after=(StartAfter(workload="db"),)))
            await CLOCK.sleep(5)
            assert {task_id.partition("-")[0] for task_id in cluster.wanted()} == {"db"}
            paused = replace(changed, paused_generation=changed.rollout_generation)
            await cluster.put(keys.workload("default", "db"), paused)
            await CLOCK.sleep(5)
            assert "web" in {task_id.partition("-")[0] for task_id in cluster.wanted()}
