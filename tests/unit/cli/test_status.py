"""`cloudless status` shows the problems, the projects and the servers on one screen."""

import grpc
import pytest
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.cli.output import status_overview
from cloudless.cli.output.object_views import now_ms
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.errors import Denied
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE
from tests.unit.cli.scripted_coordinator import FakeCoordinator

GIB = 1 << 30
WEB = {"name": "web", "state": "RUNNING", "running": 1}
ROUTE = {"url": "https://shop.example.com/", "workload": "web", "state": "READY"}


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    yield made
    made.stop()


def project(namespace="shop", **fields):
    return {"namespace": namespace, "services": [WEB]} | fields


def volume(age_min, **fields):
    return {"last_backup_at_ms": now_ms() - age_min * 60_000} | fields


def serve(coordinator, *projects, leader="h1", staleness_s=0, **fields):
    header = {"leader_id": leader, "coordinator_id": coordinator.address, "staleness_s": staleness_s}
    status = {"health": "ok", "coordinators": [{"record": {"id": "h1"}, "leader": bool(leader), "linked": True}]}
    node = {"id": "h1", "phase": "READY", "info": {"capacity": {"memory_mb": 1536}, "memory_reserve_mb": 512}}
    usage = {"node_id": "h1", "usage": {"memory_bytes": GIB}, "disk_free_bytes": 30 * GIB, "disk_total_bytes": 40 * GIB}
    coordinator.answer(rpc.GET_STATUS, rpc.GET_STATUS.response(header=header, **status | fields))
    coordinator.answer(rpc.LIST_PROJECTS, rpc.LIST_PROJECTS.response(projects=projects))
    coordinator.answer(rpc.LIST_NODES, rpc.LIST_NODES.response(nodes=[node]))
    coordinator.answer(rpc.READ_NODE_USAGE, rpc.READ_NODE_USAGE.response(nodes=[usage]))


def run(addresses, *words):
    return CliRunner().invoke(cli, ["-c", addresses, *words], env={"CLOUDLESS_COORDINATORS": ""})


def find_row(result, name):
    return next(" ".join(line.split()[1:]) for line in result.stdout.splitlines() if line.startswith(f"{name} "))


def test_three_projects_fit_in_80_columns(coordinator):
    routes = [ROUTE | {"url": "https://www.bakery.example.com/"}, ROUTE | {"url": "https://bakery.example.com/"}]
    serve(
        coordinator,
        project("bakery", routes=routes, last_release={"number": 12}, volumes=[volume(5), volume(20)]),
        project("fleet", last_release={"number": 1}, volumes=[{}]),
        project(routes=[ROUTE], last_release={"number": 3}, volumes=[volume(30, is_backup_on_own_node=True)]),
    )
    assert run(coordinator.address, "status").stdout.splitlines() == [
        "Health: ok, no problems",
        "",
        "PROJECT  HEALTH   RELEASE  LAST BACKUP         URL",
        "bakery   healthy  12       20 min ago          https://bakery.example.com (+1)",
        "fleet    healthy  1        none                -",
        "shop     healthy  3        30 min ago (local)  https://shop.example.com",
        "",
        "SERVER  STATE  MEMORY         DISK",
        "h1      ready  50% of 2.1 GB  25% of 42.9 GB",
        "",
        "Coordinators: 1 of 1 connected, and h1 is the leader",
    ]
    assert len(coordinator.requests) == 4


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"services": []}, "no services"),
        ({"preview_of": "production"}, "running"),
        ({"services": [], "is_removed": True, "last_release": {"number": 4}}, "removed"),
        ({"services": [WEB, {"state": "PENDING", "restarting": 1}]}, "failing"),
        ({"services": [WEB, {"state": "COMPLETED"}]}, "healthy"),
        ({"services": [WEB, {"state": "SCHEDULED", "last_run_failed": True}]}, "degraded"),
        ({"services": [WEB | {"rollout_failure": ""}]}, "degraded"),
        ({"services": [WEB, {"state": "SCALED_TO_ZERO"}]}, "partly stopped"),
        ({"services": [{"state": "SCALED_TO_ZERO"}]}, "stopped"),
        ({"routes": [ROUTE | {"state": "NO_CERTIFICATE"}]}, "degraded https://shop.example.com"),
        ({"routes": [ROUTE | {"state": "MAINTENANCE"}]}, "maintenance https://shop.example.com"),
        ({"last_release": {"number": 4, "status": "RELEASE_STATUS_FAILED"}}, "healthy 4 failed"),
        ({"volumes": [{"backups_scheduled": True}]}, "healthy pending"),
    ],
)
def test_the_row_of_a_project(coordinator, fields, expected):
    serve(coordinator, project(**fields))
    assert find_row(run(coordinator.address, "status"), "shop") == expected


def test_a_backup_does_not_hide_a_volume_without_one(coordinator):
    serve(coordinator, project(volumes=[volume(20), {}]))
    assert find_row(run(coordinator.address, "status"), "shop") == "healthy 20 min ago (1 of 2)"


@pytest.mark.parametrize(
    ("problem", "expected"),
    [
        ({"id": "route-failing/shop/web", "severity": "critical"}, "failing"),
        ({"id": "route-no-proxy", "severity": "critical", "routes": ["/"], "workloads": ["shop/web"]}, "failing"),
        ({"id": "volume-backup-failed/shop/data", "severity": "error"}, "degraded"),
        ({"id": "volume-backup-skipped/shop/data", "severity": "warning"}, "healthy"),
        ({"id": "node-offline/h2", "severity": "error", "workloads": ["shop/web"]}, "healthy"),
    ],
)
def test_a_problem_changes_the_health_of_its_project_only(coordinator, problem, expected):
    serve(coordinator, project(), project("shop-2"), cluster_problems=[problem])
    result = run(coordinator.address, "status")
    assert (find_row(result, "shop"), find_row(result, "shop-2")) == (expected, "healthy")


@pytest.mark.parametrize("fields", [{"cluster_problems_omitted": 1}, {"cluster_problems": [{"kind": "rule-failed"}]}])
def test_an_incomplete_list_of_problems_confirms_no_health(coordinator, fields):
    serve(coordinator, project(), **fields)
    assert find_row(run(coordinator.address, "status"), "shop") == "unknown"


def test_a_terminal_wraps_a_problem_below_its_text(monkeypatch, capsys):
    monkeypatch.setattr("cloudless.cli.output.wrapping._count_columns", lambda: 30)
    problem = {"severity": "critical", "message": "the node h1 has been offline", "fix": "Run `cloudless doctor` now."}
    status_overview._show_problems(rpc.GET_STATUS.response(health="degraded", cluster_problems=[problem]))
    assert capsys.readouterr().out.splitlines()[2:] == [
        "critical  the node h1 has been",
        "          offline",
        "          fix: Run",
        "          `cloudless doctor`",
        "          now.",
    ]


def test_an_empty_cluster_has_no_table(coordinator):
    serve(coordinator)
    coordinator.answer(rpc.LIST_NODES, rpc.LIST_NODES.response())
    text = run(coordinator.address, "status").stdout
    assert [line.partition(".")[0] for line in text.splitlines()[2:5:2]] == [
        "No projects are deployed",
        "No servers have joined",
    ]
    assert ("PROJECT" in text, "SERVER" in text) == (False, False)


def test_without_a_quorum_nothing_is_called_healthy(coordinator):
    serve(coordinator, project(), leader="", staleness_s=40, health="unavailable", coordinators_away=["h2", "h3"])
    result = run(coordinator.address, "status")
    assert result.exit_code == 3
    assert result.stdout.startswith("Health: unavailable; this is the last known state, from 40s ago\n")
    assert (find_row(result, "shop"), find_row(result, "h1").split()[0]) == ("unknown", "unknown")
    assert find_row(result, "h3") == "- no - -"
    assert {request.read.consistency for request in coordinator.requests if hasattr(request, "read")} == {
        CONSISTENCY_STALE
    }


def test_the_projects_come_from_the_coordinator_with_current_state(coordinator):
    isolated = FakeCoordinator()
    try:
        serve(isolated, project("old"), staleness_s=40, health="unavailable")
        serve(coordinator, project())
        result = run(f"{isolated.address},{coordinator.address}", "status")
    finally:
        isolated.stop()
    assert (result.exit_code, find_row(result, "shop")) == (0, "healthy")
    assert len(isolated.requests) == 1


def test_a_restricted_user_sees_their_projects_on_a_0_14_coordinator(coordinator):
    def list_projects(request):
        if request.namespace != "shop":
            return Denied("the user cannot make requests across all namespaces")
        return rpc.LIST_PROJECTS.response(projects=[project()])

    serve(coordinator)
    coordinator.answer(rpc.LIST_PROJECTS, list_projects)
    coordinator.answer(rpc.WHO_AM_I, rpc.WHO_AM_I.response(namespaces=["shop", "shop-pr-*"]))
    assert find_row(run(coordinator.address, "status"), "shop") == "healthy"


def test_a_failed_read_leaves_the_other_sections_and_the_exit_code(coordinator):
    serve(coordinator, project())
    coordinator.answer(rpc.READ_NODE_USAGE, grpc.StatusCode.UNIMPLEMENTED)
    result = run(coordinator.address, "status")
    assert (result.exit_code, find_row(result, "shop"), find_row(result, "h1")) == (0, "healthy", "ready - -")
    assert result.stderr.startswith("warning: cannot read the memory and disk usage: ")


@pytest.mark.parametrize("output", ["wide", "json", "yaml", "name"])
def test_the_other_formats_equal_those_of_cluster_status(coordinator, output):
    serve(coordinator, project(), health="unavailable")
    short, long = (run(coordinator.address, *words, "-o", output) for words in (["status"], ["cluster", "status"]))
    assert (short.exit_code, short.stdout) == (3, long.stdout)
    assert len(coordinator.requests) == 2


def test_memory_beyond_a_configured_capacity_is_not_shown_as_a_share(coordinator):
    serve(coordinator)
    usage = {"node_id": "h1", "usage": {"memory_bytes": 3 * GIB}}
    coordinator.answer(rpc.READ_NODE_USAGE, rpc.READ_NODE_USAGE.response(nodes=[usage]))
    assert find_row(run(coordinator.address, "status"), "h1") == "ready 3.2 GB used -"


def test_the_headline_names_a_project_that_fails_before_it_has_a_problem(coordinator):
    serve(coordinator, project("blog"), project(services=[WEB | {"state": "FAILED"}]))
    assert run(coordinator.address, "status").stdout.splitlines()[0] == "Health: ok, but shop is failing"


def test_a_release_that_restores_an_earlier_one_is_marked(coordinator):
    serve(coordinator, project(last_release={"number": 3, "restored_number": 1}))
    assert find_row(run(coordinator.address, "status"), "shop") == "healthy 3 rollback"
