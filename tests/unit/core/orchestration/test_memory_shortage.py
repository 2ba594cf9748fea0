"""The leader stops an old task first if the agent reports that the node lacks the memory for two tasks."""

import pytest

from cloudless.core import keys
from cloudless.core.model import ClusterRecord, Rollout, RolloutPhase, RolloutStrategy, TaskState
from cloudless.core.orchestration.start_first.interruptions import predict_memory_shortage
from cloudless.core.orchestration.start_first.memory_shortage import NO_MEMORY, MemoryForecast
from tests.unit.core.orchestration.update_order_fixtures import PREFERRED, Site

EXPLICIT = Rollout(max_surge=1, max_unavailable=0)


def begin_update(level="0.15", **spec):
    site = Site(**spec)
    site.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level))
    site.change("v2")
    site.plan()
    return site


def block_new_tasks(site):
    active = [task for task in site.tasks() if task.active]
    old_ids = {task.desired.slot: task.id for task in active if task.desired.task_generation == 1}
    for task in active:
        if task.desired.checks_memory:
            code = f"waiting-for-memory/{old_ids[task.desired.slot]}"
            site.cluster.report(task.id, TaskState.BACKOFF, reason_code=code)


@pytest.mark.parametrize("rollout", [PREFERRED, EXPLICIT])
def test_the_old_task_stops_for_its_blocked_replacement_and_the_rollout_says_why(rollout):
    site = begin_update(rollout=rollout)
    assert site.versions() == {"v1": 1, "v2": 1}
    block_new_tasks(site)
    site.term += 1
    assert f"the old task stops first because {NO_MEMORY}" in site.plan().waiting
    assert site.versions() == {"v2": 1}
    site.monitor()
    assert (site.versions(), site.notes.phase) == ({"v2": 1}, RolloutPhase.COMPLETED)


def test_only_one_replica_stops_at_a_time():
    site = begin_update(replicas=3, rollout=Rollout(max_surge=3, max_unavailable=0))
    block_new_tasks(site)
    site.plan()
    assert site.versions() == {"v1": 2, "v2": 3}


@pytest.mark.parametrize(
    ("level", "rollout"), [("0.14", EXPLICIT), ("0.15", Rollout(strategy=RolloutStrategy.BLUE_GREEN))]
)
def test_no_task_is_blocked_if_its_old_task_would_never_stop(level, rollout):
    site = begin_update(level, rollout=rollout)
    assert not site.find("v2").desired.checks_memory


@pytest.mark.parametrize(
    ("replicas", "is_changed", "interrupts"), [(1, True, True), (1, False, False), (2, True, False)]
)
def test_a_forecast_counts_the_earlier_updates_of_a_release(replicas, is_changed, interrupts):
    site = Site(replicas=replicas)
    view, memory = (
        site.cluster.machine,
        MemoryForecast({"n0": 1000 << 20}, {task.id: 600 << 20 for task in site.tasks()}),
    )
    assert not predict_memory_shortage(view, site.record, memory, is_changed=is_changed)
    reason = f"{NO_MEMORY} (the old task uses 629.1 MB, and node n0 can spare 419.4 MB)"
    assert predict_memory_shortage(view, site.record, memory, is_changed=True) == (reason if interrupts else "")
