"""All views of the cluster's problems agree. The CLI reads responses that the real API handlers have built."""

import json
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from cloudless import __version__
from cloudless.cli.doctor import host_facts
from cloudless.cli.main import cli
from cloudless.cli.output.problem_views import format_problems
from cloudless.client.transport import rpc_catalog
from cloudless.coordinator.api.cluster.status import ClusterHandlers
from cloudless.coordinator.api.nodes import NodeHandlers
from cloudless.coordinator.api.tasks import TaskHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.metrics_collector import count_problems
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.core import keys
from cloudless.core.compose.compose_terms import to_compose_terms
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.model import BackupStatus, LeaderRecord, Resources, TaskState, node_condition
from cloudless.core.monitoring.problems.catalog import KINDS
from cloudless.core.state import StoredEntry
from cloudless.rpc.v1 import cluster_pb2, event_pb2, node_pb2, workload_pb2
from cloudless.rpc.v1.problem_pb2 import ClusterProblem
from generators.reference.problems import write_manual
from tests.architecture.tree import ROOT
from tests.harness.virtual_time import virtually
from tests.unit.cli.scripted_coordinator import FakeCoordinator
from tests.unit.cli.typed_commands import check_options
from tests.unit.coordinator.api.cluster_fixtures import MEMBERS, PEERS, QUOTA
from tests.unit.coordinator.api.scheduler_fixtures import CONTEXT, build_access
from tests.unit.coordinator.leading import CLOCK, leading
from tests.unit.core.monitoring.problems.shop import NOW_MS, Shop

EXPECTED = [
    "node-offline/h1",
    "workload-waiting/shop/backup",
    "workload-waiting/shop/db",
    "workload-crash-looping/shop/worker",
    "coordinator-down/h1",
    "runtime-down/h2",
    "workload-degraded/shop/redis",
    "workload-unplaced/shop/vast",
    "backup-missing",
    "disk-pressure/h3",
]


def break_shop():
    """Cut the power of h1, stop Docker on h2, fill the disk of h3, crash a worker and delete the last backup."""
    shop = Shop()
    shop.add("worker", on="h3")
    shop.add("vast", requests=Resources(1_000_000, 64))
    shop.report("worker", TaskState.BACKOFF, restarts=3, retries=3, exit_code=1, message="exit code 1")
    shop.cut_power("h1")
    shop.set_condition("h2", node_condition.RUNTIME_DOWN, "Docker is not running")
    shop.report("redis", TaskState.RUNNING, ready=False)
    shop.set_condition("h3", node_condition.DISK_PRESSURE, "the disk is almost full", warning=True)
    backup = BackupStatus(last_success_at_ms=NOW_MS, last_name="b1", last_target="/b", last_coordinator_id="h3")
    shop.cluster.put(keys.backup_status(), backup)
    shop.observed = replace(shop.observed, missing_backups={"h3": "b1"})
    for workload in list(shop.view.workloads.values()):
        shop.cluster.add_workload(replace(workload.record, labels={PROJECT_LABEL: "shop"}))
    return shop


def unpack(response, message_class):
    return message_class.FromString(response.SerializeToString())


@pytest.fixture(scope="module")
def served():
    shop, coordinator, metrics = break_shop(), FakeCoordinator(), {}

    @virtually
    async def record_responses():
        async with leading() as cluster:
            await cluster.put(keys.election(1), LeaderRecord(coordinator_id="c1"))
            for event in shop.cluster.history:
                assert isinstance(event, StoredEntry)
                await cluster.put(event.key, event.record)
            await cluster.replica.linearize(timeout_s=1)
            access, monitor = build_access(cluster), ProblemMonitor(cluster.replica, CLOCK, lambda: shop.observed)
            status = ClusterHandlers(access, SimpleNamespace(), MEMBERS, PEERS, CLOCK, __version__, QUOTA, monitor)
            nodes, workloads = NodeHandlers(access, lambda _: None, monitor), WorkloadHandlers(access, problems=monitor)
            statuses = {
                namespace: await status.GetStatus(cluster_pb2.GetStatusRequest(namespace=namespace), CONTEXT)
                for namespace in ("", "shop")
            }
            described = {
                id: await nodes.GetNode(node_pb2.GetNodeRequest(node_id=id), CONTEXT) for id in shop.view.nodes
            }
            explained = {
                name: await workloads.ExplainWorkload(
                    workload_pb2.ExplainWorkloadRequest(namespace=namespace, name=name), CONTEXT
                )
                for namespace, name in shop.view.workloads
            }
            listed = await workloads.ListWorkloads(workload_pb2.ListWorkloadsRequest(), CONTEXT)
            tasks = {
                name: await TaskHandlers(access).ListTasks(
                    workload_pb2.ListTasksRequest(namespace="shop", workload=name, all=True), CONTEXT
                )
                for name in ("", *explained)
            }
            coordinator.answer(rpc_catalog.GET_STATUS, lambda request: statuses[request.namespace])
            coordinator.answer(rpc_catalog.GET_NODE, lambda request: described[request.node_id])
            coordinator.answer(rpc_catalog.EXPLAIN_WORKLOAD, lambda request: explained[request.name])
            coordinator.answer(rpc_catalog.LIST_NODES, await nodes.ListNodes(node_pb2.ListNodesRequest(), CONTEXT))
            coordinator.answer(rpc_catalog.LIST_WORKLOADS, unpack(listed, workload_pb2.ListWorkloadsResponse))
            coordinator.answer(
                rpc_catalog.LIST_TASKS, lambda request: unpack(tasks[request.workload], workload_pb2.ListTasksResponse)
            )
            coordinator.answer(rpc_catalog.LIST_EVENTS, event_pb2.ListEventsResponse())
            coordinator.answer(rpc_catalog.WHO_AM_I, rpc_catalog.WHO_AM_I.response())
            metrics.update(count_problems(monitor.list_all()))

    record_responses()

    def run(*words):
        result = CliRunner().invoke(cli, ["-c", coordinator.address, *words], env={"CLOUDLESS_COORDINATORS": ""})
        assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
        return result

    problems = json.loads(run("status", "-o", "json").stdout)["clusterProblems"]
    yield SimpleNamespace(run=run, metrics=metrics, problems={problem["id"]: problem for problem in problems})
    coordinator.stop()


def shown_in(served, result, reword=str):
    """Return the IDs of the problems whose messages appear in a command's output, in the order of the output."""
    output = result.stdout + result.stderr
    positions = {id: output.find(f"{reword(problem['message'])} (for ") for id, problem in served.problems.items()}
    return sorted((id for id in positions if positions[id] >= 0), key=positions.get)


@pytest.mark.parametrize("command", [("status",), ("cluster", "status")])
def test_the_status_lists_every_problem_with_its_fix_and_root_causes_first(served, command):
    entries = re.findall(r"(critical|error|warning) .*\[([a-z-]+)\S*\]$", served.run(*command).stdout, re.MULTILINE)
    assert entries[:3] == [("critical", kind) for kind in ("node-offline", "runtime-down", "workload-unplaced")]
    result = served.run(*command, "-o", "wide")
    assert shown_in(served, result) == list(served.problems) == EXPECTED
    assert all(f"fix: {problem['fix']}" in result.stdout for problem in served.problems.values())
    assert re.search(r"^health +degraded$", result.stdout, re.MULTILINE)
    assert re.search(r"^nodes +2 of 3 ready, 1 offline, 1 with a fault$", result.stdout, re.MULTILINE)
    assert re.search(r"^state backup +the backup from \S+ ago no longer exists$", result.stdout, re.MULTILINE)


def test_a_silenced_group_is_collapsed_and_shows_the_reason():
    root = ClusterProblem(
        id="a", group="a", headline="h1 failed", fix="Fix it.", silenced_until_ms=1, silence_reason="disk"
    )
    headline, silence = format_problems([root, ClusterProblem(id="b", group="a")])
    assert (headline, silence.split(": ")[-1]) == ("silenced  h1 failed  [a]", "disk")


def test_the_earlier_json_keys_contain_the_messages_of_the_same_problems(served):
    status = json.loads(served.run("status", "-o", "json").stdout)
    assert status["problems"] == [served.problems[id]["message"] for id in EXPECTED[:-1]]
    assert status["taskProblems"] == [served.problems[id]["message"] for id in EXPECTED if id.startswith("workload-")]
    assert status["backupProblem"] == served.problems["backup-missing"]["message"]


@pytest.mark.parametrize("command", [("doctor",), ("cluster", "doctor")])
def test_the_doctor_has_a_finding_for_every_problem(served, command, monkeypatch):
    monkeypatch.setattr(host_facts, "_list_local_members", lambda: iter(()))
    result = served.run(*command, "-o", "json")
    findings = {f["problemId"]: f for f in json.loads(result.stdout)["findings"] if f["problemId"]}
    assert {id: (f["says"], f["cure"]) for id, f in findings.items()} == {
        id: (problem["message"], problem["fix"]) for id, problem in served.problems.items()
    }
    codes = [findings[id]["code"] for id in ("node-offline/h1", "runtime-down/h2", "backup-missing", EXPECTED[2])]
    assert (codes, result.exit_code) == (["nodes-offline", "node-failing", "backups-unwell", "tasks-unwell"], 1)


def test_the_doctor_does_not_show_a_problem_as_less_severe_than_the_status(served, monkeypatch):
    monkeypatch.setattr(host_facts, "_list_local_members", lambda: iter(()))
    outage = served.problems["workload-waiting/shop/db"]
    result = served.run("doctor")
    (group,) = (text for text in result.stdout.split("\n\n") if f"also: {outage['message']}  [tasks-unwell]" in text)
    assert group.startswith("critical node h1 is offline")
    assert re.search(r"\d critical, \d error", result.stderr)
    assert "trouble" not in result.stderr
    findings = json.loads(served.run("doctor", "-o", "json").stdout)["findings"]
    assert [f["severity"] for f in findings if f["problemId"] == outage["id"]] == ["warning"]


def test_the_node_views_show_the_problems_of_the_nodes(served):
    expected = {"h1": "node-offline/h1", "h2": "runtime-down/h2", "h3": "disk-pressure/h3"}
    listed = served.run("node", "list")
    assert shown_in(served, listed) == list(expected.values())
    assert [f"{row.split()[-1]}/{row.split()[0]}" for row in listed.stdout.splitlines()[1:]] == list(expected.values())
    for node in json.loads(served.run("node", "list", "-o", "json").stdout):
        assert [problem["id"] for problem in node["clusterProblems"]] == [expected[node["id"]]]
        assert shown_in(served, served.run("node", "describe", node["id"])) == [expected[node["id"]]]


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("db", ["node-offline/h1", "workload-waiting/shop/db"]),
        ("redis", ["runtime-down/h2", "workload-degraded/shop/redis"]),
        ("vast", ["workload-unplaced/shop/vast"]),
        ("worker", ["node-offline/h1", "workload-crash-looping/shop/worker"]),
    ],
)
def test_explain_and_compose_ps_show_a_workloads_problem_after_its_cause(served, name, expected):
    assert shown_in(served, served.run("workload", "explain", f"shop/{name}")) == expected
    assert shown_in(served, served.run("compose", "-p", "shop", "ps", name), to_compose_terms) == expected
    (row,) = json.loads(served.run("compose", "-p", "shop", "ps", name, "-o", "json").stdout)
    assert row["problems"] == [id for id in expected if f"shop/{name}" in served.problems[id]["workloads"]]


def test_explain_states_only_once_that_a_workload_waits_for_its_volume(served):
    lines = served.run("workload", "explain", "shop/db").stdout.splitlines()
    assert [line.split()[0] for line in lines] == ["shop/db:", "error", "fix:", "critical", "fix:"]
    assert "closest match" in served.run("workload", "explain", "shop/db", "-o", "wide").stdout


def test_explain_states_only_once_why_no_node_fits_or_a_task_exits(served):
    assert served.run("workload", "explain", "shop/worker").stdout.count("exit code 1") == 1
    assert served.run("workload", "explain", "shop/vast").stdout.count("0 of 3 nodes fit") == 1


def test_the_metric_counts_the_same_problems(served):
    labels = [(problem["kind"], problem["severity"]) for problem in served.problems.values()]
    assert served.metrics == {label: labels.count(label) for label in labels}


def test_a_crashing_workload_is_displayed_as_restarting_and_keeps_its_json_state(served):
    (row,) = [line for line in served.run("workload", "list").stdout.splitlines() if " worker " in line]
    assert row.split()[2] == "RESTARTING"
    assert served.run("workload", "explain", "shop/worker").stdout.startswith("shop/worker: RESTARTING: 0 of 1")
    listed = json.loads(served.run("workload", "list", "-o", "json").stdout)
    assert [w["summary"]["state"] for w in listed if w["record"]["name"] == "worker"] == ["PENDING"]


def test_every_command_in_a_fix_exists(served):
    fixes = " ".join(problem["fix"] for problem in served.problems.values())
    commands = set(re.findall(r"`(cloudless [^`]+)`", fixes))
    assert commands
    for command in commands:
        check_options(command)


def test_the_reference_page_is_current_and_lists_every_kind_of_condition():
    page = (ROOT / "docs" / "reference" / "problems.md").read_text(encoding="utf-8")
    assert page == write_manual(), "run `python -m generators.reference`"
    assert KINDS.keys() >= node_condition.RUNTIME_FAILURES | node_condition.PRESSURES
