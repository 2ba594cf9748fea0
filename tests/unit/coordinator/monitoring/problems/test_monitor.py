"""Coordinators keep the start time of each problem, and notice that the last backup no longer exists."""

import asyncio
from dataclasses import replace

import pytest

from cloudless.coordinator.monitoring.problems.backup_presence import BackupPresence
from cloudless.coordinator.monitoring.problems.monitor import REFRESH_PERIOD_S, ProblemMonitor
from cloudless.core import keys
from cloudless.core.backups.state import build_name
from cloudless.core.model import BackupSettings, BackupStatus, NodeStatus, Reachability, TaskState
from cloudless.core.orchestration.task_statistics import RESTARTS_MIN, STABLE_MS
from tests.harness.builders import build_workload
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.leading import CLOCK, leading, report
from tests.unit.core.monitoring.problems.shop import HEALTHY, NOW_MS


@virtually
async def test_a_problem_without_a_recorded_start_keeps_the_time_of_its_detection_until_it_clears():
    async with leading() as cluster:
        observed = replace(HEALTHY, space_shortage="etcd is full")
        monitor, started_ms = ProblemMonitor(cluster.replica, CLOCK, lambda: observed), CLOCK.wall_ms()
        async with running(monitor.run()):
            await asyncio.sleep(60)
            assert 0 <= monitor.list_all()[0].since_ms - started_ms <= 1000 * REFRESH_PERIOD_S
            observed = HEALTHY
            await asyncio.sleep(2 * REFRESH_PERIOD_S)
            observed = replace(HEALTHY, space_shortage="etcd is full")
            assert monitor.list_all()[0].since_ms == CLOCK.wall_ms()


@virtually
async def test_a_coordinator_that_starts_later_reports_the_same_problem_with_the_same_start_time():
    async with leading() as cluster:
        await cluster.add_node("n1")
        await cluster.put(keys.node_status("n1"), NodeStatus(reachability=Reachability.UNREACHABLE, since_ms=1234))
        await cluster.replica.linearize(timeout_s=1)
        first = ProblemMonitor(cluster.replica, CLOCK).list_all()
        await asyncio.sleep(600)
        assert ProblemMonitor(cluster.replica, CLOCK).list_all() == first
        assert [(problem.id, problem.since_ms) for problem in first] == [("node-offline/n1", 1234)]


@virtually
async def test_a_cached_problem_expires_although_the_state_does_not_change():
    async with leading() as cluster:
        await cluster.add_node("n1")
        await cluster.add_workload(build_workload())
        await cluster.add_task("t1", "n1")
        restarted = replace(report("t1", 1, TaskState.RUNNING), retries=RESTARTS_MIN, started_at_ms=CLOCK.wall_ms())
        await cluster.put(keys.task_observed("t1"), restarted)
        await cluster.replica.linearize(timeout_s=1)
        monitor = ProblemMonitor(cluster.replica, CLOCK)
        assert [problem.kind for problem in monitor.list_all()] == ["workload-crash-looping"]
        await asyncio.sleep(STABLE_MS / 1000)
        assert monitor.list_all() == []


@pytest.mark.parametrize(("shared", "checker"), [(False, "holder"), (True, "leader")])
def test_a_deleted_backup_is_reported_by_the_coordinator_that_can_see_its_location(tmp_path, shared, checker):
    async def run():
        async with leading() as cluster:
            name = build_name("cluster", NOW_MS, 81)
            status = BackupStatus(
                last_success_at_ms=NOW_MS + 1, last_name=name, last_target=str(tmp_path), last_coordinator_id="holder"
            )
            await cluster.put(keys.backup_settings(), BackupSettings(target=str(tmp_path) if shared else ""))
            await cluster.put(keys.backup_status(), status)
            await cluster.replica.linearize(timeout_s=5)
            checks = {
                own_id: BackupPresence(
                    own_id, cluster.replica, CLOCK, tmp_path, lambda own_id=own_id: own_id == "leader"
                )
                for own_id in ("holder", "leader", "other")
            }

            async def list_missing():
                await asyncio.gather(*(check.check() for check in checks.values()))
                return {own_id: check.missing for own_id, check in checks.items() if check.missing}

            (tmp_path / name).write_bytes(b"backup")
            assert await list_missing() == {}
            (tmp_path / name).unlink()
            assert await list_missing() == {checker: name}
            (tmp_path / build_name("cluster", NOW_MS + 60_000, 90)).write_bytes(b"a newer manual backup")
            assert await list_missing() == {}

    asyncio.run(run())


@pytest.mark.parametrize("rule", ["scan_workloads", "WorkloadAnalysis", "find_route_problems", "link_workload_causes"])
@virtually
async def test_a_rule_that_raises_an_exception_is_reported_and_hides_no_other_problem(monkeypatch, rule):
    def fail(*args):
        raise KeyError("private/name")

    async with leading() as cluster:
        await cluster.add_node("n1")
        await cluster.add_workload(build_workload())
        await cluster.add_task("t1", "n1")
        await cluster.put(keys.node_status("n1"), NodeStatus(reachability=Reachability.UNREACHABLE))
        await cluster.replica.linearize(timeout_s=1)
        monitor = ProblemMonitor(cluster.replica, CLOCK)
        monkeypatch.setattr(f"cloudless.core.monitoring.problems.problem_list.{rule}", fail)
        for _ in range(2):  # the second call uses the cache
            problems = {problem.kind: problem for problem in monitor.list_all()}
            assert {"node-offline", "rule-failed"} <= problems.keys()
            assert "private" not in problems["rule-failed"].message
        monkeypatch.undo()
        await cluster.add_node("n2")
        await cluster.replica.linearize(timeout_s=1)
        assert "rule-failed" not in {problem.kind for problem in monitor.list_all()}
