"""The list of problems names every failure, puts root causes first and gives advice in a safe order."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.model import (
    BackupSettings,
    BackupStatus,
    EventRecord,
    NodeNetwork,
    Resources,
    RestartCondition,
    RestartPolicy,
    StartAfter,
    TaskState,
)
from cloudless.core.model.node_condition import DISK_PRESSURE, PROXY_DOWN, RUNTIME_DOWN, SHUTTING_DOWN
from cloudless.core.monitoring.problems.catalog import OBJECTS_MAX, degrades_health
from cloudless.core.monitoring.problems.problem_list import PLANNED_TASKS_MAX, find_suspects
from cloudless.core.orchestration.task_statistics import RESTARTS_MIN, STABLE_MS
from cloudless.core.orchestration.unhealthy_replicas import STARTUP_GRACE_MS
from tests.unit.core.monitoring.problems.shop import HEALTHY, NOW_MS, Shop, claim

HUGE = Resources(cpu_millicores=1_000_000, memory_mb=64)
NEVER = RestartPolicy(condition=RestartCondition.NEVER)


@pytest.fixture
def shop():
    return Shop()


def test_a_healthy_cluster_has_no_problems_and_no_workload_is_analyzed(shop):
    shop.add("migrate", restart_policy=NEVER)
    shop.report("migrate", TaskState.COMPLETED, exit_code=0)
    assert shop.problems() == {}
    assert find_suspects(shop.view).due_ms == {}


def test_a_power_cut_lists_the_host_first_and_then_the_workloads_that_wait_for_it(shop):
    shop.cut_power("h1")
    problems = shop.problems()
    assert [(problem.severity, problem.message) for problem in problems.values()] == [
        ("error", "node h1 is offline"),
        ("error", "coordinator h1 does not respond"),
        ("critical", "shop/backup is waiting for h1, which holds its volume backups"),
        ("critical", "shop/db is waiting for h1, which holds its volume db-data"),
    ]
    node, db = problems["node-offline/h1"], problems["workload-waiting/shop/db"]
    assert (node.workloads, node.volumes) == (("shop/backup", "shop/db"), ("shop/backups", "shop/db-data"))
    assert (db.causes, db.nodes, db.volumes) == ((node.id,), ("h1",), ("shop/db-data",))
    assert db.tasks == (shop.task("db").id,)
    coordinator = problems["coordinator-down/h1"]
    assert coordinator.causes == (node.id,)
    assert node.since_ms == coordinator.since_ms == db.since_ms == NOW_MS


@pytest.mark.parametrize("problem_id", ["node-offline/h1", "coordinator-down/h1"])
def test_the_advice_names_the_only_copy_of_a_volume_before_it_suggests_a_replacement(shop, problem_id):
    shop.cut_power("h1")
    fix = shop.problems()[problem_id].fix
    steps = (
        "Start the host",
        "only copy of volumes shop/backups and shop/db-data",
        "has no backup of",
        "node add --prepare --replace root@HOST",
    )
    positions = [fix.index(step) for step in steps]
    assert positions == sorted(positions)
    assert "remove" not in fix


def test_the_problems_clear_when_the_host_returns(shop):
    shop.cut_power("h1")
    shop.cluster.set_reachable("h1", True)
    shop.observed = HEALTHY
    assert shop.problems() == {}


def test_a_stateless_workload_is_degraded_until_its_replacement_is_ready(shop):
    shop.cut_power("h2")
    redis = shop.problems()["workload-degraded/shop/redis"]
    assert redis.message == "shop/redis has 0 of 1 replicas ready because of the problem on h2"
    assert redis.causes == ("node-offline/h2",)
    shop.start_tasks()
    assert list(shop.problems()) == ["node-offline/h2", "coordinator-down/h2"]


def test_a_volume_on_a_replaced_disk_is_reported_without_a_node_problem(shop):
    shop.report("db", TaskState.FAILED, finished_at_ms=NOW_MS)
    shop.update_node("h1", agent_id="new-disk")
    (db,) = shop.problems().values()
    assert db.message == "shop/db is waiting for its volume db-data, whose disk on h1 is no longer in the cluster"
    steps = ("under a new name", *(f"volume {verb} shop/db-data" for verb in ("adopt", "delete", "import", "release")))
    positions = [db.fix.index(step) for step in steps]
    assert positions == sorted(positions)
    assert "Start node" not in db.fix


def test_a_stopped_docker_is_the_root_cause_of_the_workloads_on_its_node(shop):
    shop.set_condition("h2", RUNTIME_DOWN, "Docker is not running")
    shop.report("redis", TaskState.RUNNING, ready=False)
    node, redis = shop.problems().values()
    assert (node.kind, node.message, node.fix) == (RUNTIME_DOWN, "node h2: Docker is not running", "Repair it.")
    assert (node.severity, node.since_ms, node.workloads) == ("error", NOW_MS, ("shop/redis",))
    assert (redis.id, redis.severity, redis.causes) == ("workload-degraded/shop/redis", "critical", (node.id,))


@pytest.mark.parametrize(("warning", "severity"), [(False, "error"), (True, "warning")])
def test_a_condition_of_an_unknown_kind_is_a_problem_and_only_an_error_degrades_health(shop, warning, severity):
    shop.set_condition("h3", "fan-broken", "the fan\x1b[2J is broken", warning=warning)
    (problem,) = shop.problems().values()
    assert (problem.id, problem.severity) == ("fan-broken/h3", severity)
    assert problem.message == "node h3: the fan\\u001b[2J is broken"
    assert degrades_health(problem) is not warning


def test_a_full_disk_is_reported_once_with_or_without_a_condition(shop):
    shop.update_node("h3", unable={"start-tasks": "only 30 MB are free"})
    assert [p.message for p in shop.problems().values()] == ["node h3 cannot start containers: only 30 MB are free"]
    shop.set_condition("h3", DISK_PRESSURE, "the disk is full")
    assert list(shop.problems()) == ["disk-pressure/h3"]


def test_an_agent_that_restarts_is_not_a_problem(shop):
    shop.update_node("h3", unable={"start-tasks": "the agent is restarting"}, restarting=True)
    assert shop.problems() == {}


def test_an_offline_node_shows_its_last_report_instead_of_its_conditions(shop):
    shop.set_condition("h3", SHUTTING_DOWN, "the host was shut down")
    shop.cluster.set_reachable("h3", False)
    assert [p.message for p in shop.problems().values()] == ["node h3 is offline (last report: the host was shut down)"]


def test_network_faults_are_listed_unless_a_condition_covers_them(shop):
    network = NodeNetwork(kernel_fault="a", names_fault="b", proxy_fault="c", port_faults={"80/tcp": "d"})
    shop.update_node("h3", network=replace(network, firewall_cures=("ufw allow 80",)))
    kinds = ["nftables-fault", "name-server-fault", "proxy-fault", "port-unpublished", "firewall-blocks"]
    assert [problem.kind for problem in shop.problems().values()] == kinds
    assert [problem.kind for problem in shop.problems().values() if degrades_health(problem)] == kinds[:-1]
    shop.update_node("h3", network=replace(network, plain=True, port_faults={}))
    shop.set_condition("h3", PROXY_DOWN, "c")
    assert list(shop.problems()) == ["proxy-down/h3"]


def test_a_restricted_user_sees_the_root_cause_but_no_name_from_another_namespace(shop):
    shop.add("ledger", "bank", on="h1", volumes=(claim("accounts"),))
    ledger_id = shop.task("ledger").id
    shop.cut_power("h1")
    assert "bank/accounts" in shop.problems()["node-offline/h1"].fix
    visible = shop.problems("shop")
    assert visible["workload-waiting/shop/db"].causes == ("node-offline/h1",)
    assert "and of 1 volume in other projects" in visible["node-offline/h1"].fix
    assert not any(name in repr(visible) for name in ("bank", "ledger", "accounts", ledger_id))


def test_unplaced_tasks_are_reported_with_their_workload_and_the_reason(shop):
    shop.add("vast", requests=HUGE, replicas=2)
    (problem,) = shop.problems().values()
    assert problem.message.startswith(
        "shop/vast: 2 tasks have not been scheduled, because 0 of 3 nodes fit: 3 lack cpu"
    )
    assert (problem.kind, problem.since_ms, problem.causes) == ("workload-unplaced", NOW_MS, ())
    assert "`cloudless workload explain shop/vast`" in problem.fix


def test_a_workload_that_is_too_large_to_plan_is_reported_from_the_leaders_count(shop):
    shop.add("vast", requests=HUGE, replicas=PLANNED_TASKS_MAX + 1)
    shop.observed = replace(HEALTHY, tasks_unplaced=PLANNED_TASKS_MAX + 1)
    assert [p.message for p in shop.problems().values()] == [f"{PLANNED_TASKS_MAX + 1} tasks have not been scheduled"]


def test_a_crash_loop_is_a_problem_until_the_task_has_run_for_a_minute(shop):
    shop.report("redis", TaskState.BACKOFF, restarts=1, retries=1, finished_at_ms=NOW_MS)
    assert shop.problems() == {}
    shop.report("redis", TaskState.BACKOFF, restarts=RESTARTS_MIN, retries=RESTARTS_MIN, exit_code=2)
    assert shop.problems()["workload-crash-looping/shop/redis"].message == "shop/redis keeps failing: exit code 2"
    shop.report("redis", TaskState.RUNNING, started_at_ms=NOW_MS)
    assert list(shop.problems()) == ["workload-crash-looping/shop/redis"]
    shop.now_ms += STABLE_MS
    assert shop.problems() == {}


@pytest.mark.parametrize(("labels", "noun"), [({}, "task"), ({PROJECT_LABEL: "shop"}, "container")])
def test_tasks_that_the_leader_keeps_replacing_are_a_crash_loop(shop, labels, noun):
    shop.add("web", start=False)
    shop.cluster.add_workload(replace(shop.view.workloads["shop", "web"].record, labels=labels))
    for _ in range(RESTARTS_MIN):
        shop.report("web", TaskState.FAILED, message="no such image", finished_at_ms=shop.now_ms)
        shop.now_ms += 10_000
        shop.schedule()
    (problem,) = shop.problems().values()
    assert (problem.message, problem.since_ms) == (f"shop/web cannot start a {noun}: no such image", NOW_MS)


def test_a_job_that_has_failed_is_a_problem(shop):
    shop.add("migrate", restart_policy=NEVER)
    shop.report("migrate", TaskState.FAILED, exit_code=1)
    assert [p.message for p in shop.problems().values()] == [
        "shop/migrate has failed and will not be restarted: exit code 1"
    ]


def test_a_slow_start_is_a_problem_only_after_the_grace_period(shop):
    shop.add("web", start=False)
    shop.add("worker", start=False, after=(StartAfter(workload="web"),))
    shop.report("web", TaskState.STARTING, message="pulling the image")
    shop.now_ms += STARTUP_GRACE_MS
    assert shop.problems() == {}
    shop.now_ms += 1
    web, worker = shop.problems().values()
    assert (web.message, web.since_ms) == ("shop/web has 0 of 1 replicas ready: pulling the image", NOW_MS)
    assert worker.message.startswith("shop/worker has 0 of 1 replicas ready: new tasks are waiting until workload web")


def test_a_failing_readiness_probe_is_a_problem_immediately(shop):
    shop.add("web", replicas=2)
    shop.report("web", TaskState.RUNNING, ready=False, ready_since_ms=NOW_MS, message="HTTP 500")
    (problem,) = shop.problems().values()
    assert (problem.severity, problem.message) == ("error", "shop/web has 1 of 2 replicas ready: HTTP 500")


def test_the_lists_of_affected_objects_are_bounded(shop):
    shop.add("web", on="h3", replicas=OBJECTS_MAX + 5, requests=Resources(1, 1))
    shop.cut_power("h3")
    assert len(shop.problems()["node-offline/h3"].tasks) == OBJECTS_MAX


def test_a_lost_quorum_follows_the_coordinators_that_cause_it_and_no_replacement_is_suggested(shop):
    shop.observed = replace(HEALTHY, leader_id="", responding=frozenset({"h3"}))
    first, second, quorum = shop.problems().values()
    assert (quorum.id, quorum.severity, quorum.causes) == ("no-quorum", "critical", (first.id, second.id))
    assert "--replace" not in first.fix


def test_a_dead_coordinator_has_the_start_time_of_its_event(shop):
    shop.observed = replace(HEALTHY, responding=frozenset({"h1", "h2"}))
    for at_ms, kind, expected_ms in ((1_000, "CoordinatorLost", 1_000), (2_000, "CoordinatorReady", 0)):
        event = EventRecord(id=f"{at_ms:013d}-a", at_ms=at_ms, kind=kind, subject="coordinator/h3", message="")
        shop.cluster.put(keys.event(event.id), event)
        assert shop.problems()["coordinator-down/h3"].since_ms == expected_ms


@pytest.mark.parametrize(
    ("change", "problem_id"),
    [
        ({"leader_id": ""}, "no-leader"),
        ({"voters": frozenset({"h1", "h2"})}, "few-voters"),
        ({"health_problems": {"h1": "has no working etcd member"}}, "coordinator-unhealthy/h1"),
        ({"space_shortage": "etcd is full"}, "etcd-full"),
        ({"etcd_errors": ("CORRUPT",)}, "etcd-error"),
    ],
)
def test_the_problems_of_coordinators_degrade_health(shop, change, problem_id):
    shop.observed = replace(HEALTHY, **change)
    assert [(p.id, degrades_health(p)) for p in shop.problems().values()] == [(problem_id, True)]


def record_backup(shop, **fields):
    status = BackupStatus(last_success_at_ms=NOW_MS, last_name="b1", last_target="/d/backups", last_coordinator_id="h3")
    shop.cluster.put(keys.backup_status(), replace(status, **fields))


@pytest.mark.parametrize(
    "change",
    [{"missing_backups": {"h3": "b1"}}, {"members": frozenset({"h1", "h2", "h4"})}],
    ids=["file", "coordinator"],
)
def test_a_backup_whose_file_or_coordinator_is_gone_is_a_problem(shop, change):
    record_backup(shop)
    assert shop.problems() == {}
    shop.observed = replace(HEALTHY, **change)
    (problem,) = shop.problems().values()
    assert problem.message == "the last backup, b1, no longer exists; it was stored on coordinator h3"
    assert degrades_health(problem)
    record_backup(shop, last_name="b2", last_coordinator_id="h1")
    assert shop.problems() == {}


@pytest.mark.parametrize(
    ("missing", "down", "expected"),
    [
        (["h3"], [], []),
        ([], ["h3"], []),
        (["h2"], ["h3"], ["backup-unavailable"]),
        (["h2", "h3"], [], ["backup-missing"]),
    ],
)
def test_a_copied_backup_is_available_while_one_copy_is(shop, missing, down, expected):
    record_backup(shop, copied_to=("h2",))
    shop.observed = replace(HEALTHY, missing_backups=dict.fromkeys(missing, "b1"), responding=HEALTHY.voters - {*down})
    assert [problem_id for problem_id in shop.problems() if problem_id.startswith("backup")] == expected


def test_a_failed_copy_is_a_problem_only_if_no_other_copy_succeeded(shop):
    record_backup(shop, copy_error="coordinator h1: disk full")
    assert shop.problems()["backup-not-copied"].message.endswith("coordinator h1: disk full")
    record_backup(shop, copy_error="coordinator h1: disk full", copied_to=("h2",))
    assert shop.problems() == {}


def test_a_backup_is_unavailable_with_its_coordinator_unless_the_target_is_shared(shop):
    record_backup(shop)
    shop.observed = replace(HEALTHY, responding=frozenset({"h1", "h2"}))
    assert shop.problems()["backup-unavailable"].causes == ("coordinator-down/h3",)
    shop.cluster.put(keys.backup_settings(), BackupSettings(target="/d/backups/"))
    assert list(shop.problems()) == ["coordinator-down/h3"]


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        ({"failures_in_a_row": 1, "last_error": "denied"}, []),
        ({"failures_in_a_row": 2, "last_error": "denied"}, ["the last 2 scheduled backups failed: denied"]),
        ({"last_success_at_ms": NOW_MS - 4 * 3_600_000}, ["the last backup is 4.0 hours old"]),
    ],
)
def test_failing_and_old_backups_are_problems_while_the_schedule_is_enabled(shop, status, expected):
    record_backup(shop, **status)
    assert [problem.message for problem in shop.problems().values()] == expected
    shop.cluster.put(keys.backup_settings(), BackupSettings(enabled=False))
    assert shop.problems() == {}
