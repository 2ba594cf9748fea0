"""The output, output formats and exit codes of CLI commands."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import click
import pytest
import yaml
from click.testing import CliRunner

from cloudless.cli import root_command
from cloudless.cli.command_table import COMMANDS
from cloudless.cli.install.service_paths import Layout
from cloudless.cli.install.systemd import ServiceState, Systemd
from cloudless.cli.output.object_views import count_pending, format_taint
from cloudless.cli.root_command import cli
from cloudless.client.operations.tasks.logs import LINE_BYTES_MAX, LineSplitter
from cloudless.client.transport import rpc_catalog
from cloudless.core.monitoring.doctor.facts import HostFacts, PortFacts
from cloudless.errors import (
    AlreadyExists,
    CloudlessError,
    CommitUncertain,
    Denied,
    FieldViolation,
    InvalidSpec,
    NoSpace,
    NotFound,
    Unavailable,
)
from cloudless.rpc.v1 import cluster_pb2, event_pb2, node_pb2, objects_pb2, workload_pb2
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_BOUNDED, CONSISTENCY_STALE, ResponseHeader
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator

NODE = node_pb2.Node(
    id="agent-1",
    phase="READY",
    tasks_live=2,
    last_heard_s=0.4,
    revision=17,
    info=objects_pb2.NodeInfo(
        id="agent-1",
        zone="zone-a",
        capacity=objects_pb2.Resources(cpu_millicores=2000, memory_mb=2048),
        labels={"disk": "ssd"},
    ),
    reserved=objects_pb2.Resources(cpu_millicores=250, memory_mb=64),
)


@pytest.fixture
def coordinator() -> Iterator[FakeCoordinator]:
    made = FakeCoordinator()
    made.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse(nodes=[NODE]))
    made.answer(rpc_catalog.GET_NODE, node_pb2.GetNodeResponse(node=NODE))
    yield made
    made.stop()


def every_command() -> Iterator[list[str]]:
    """Yield the path of every command and group there is."""
    queue: list[tuple[list[str], click.Command]] = [([], cli)]
    while queue:
        path, command = queue.pop()
        yield path
        if isinstance(command, click.Group):
            context = click.Context(command)
            for name in command.list_commands(context):
                found = command.get_command(context, name)
                assert found is not None
                queue.append(([*path, name], found))


# --- the program --------------------------------------------------------------------------------


@pytest.mark.parametrize("path", list(every_command()), ids=" ".join)
def test_every_command_explains_itself(path: list[str]) -> None:
    result = CliRunner().invoke(cli, [*path, "--help"])
    assert result.exit_code == 0, result.output
    assert result.output.startswith("Usage:")


def test_library_logs_for_servers_are_hidden_from_cli_users(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("LOGURU_LEVEL", raising=False)
    monkeypatch.setattr(cli, "main", lambda **_: None)
    root_command.run()
    assert os.environ.pop("LOGURU_LEVEL") == "WARNING"


@pytest.mark.parametrize("words", [["--help"], ["version"], ["node", "list", "--help"], ["dev", "up", "--help"]])
def test_help_and_version_import_click_and_nothing_slow(words: list[str]) -> None:
    program = (
        "import sys\n"
        "before = set(sys.modules)\n"
        "from cloudless.cli.main import cli\n"
        "try: cli.main(args=sys.argv[1:], prog_name='cloudless')\n"
        "except SystemExit: pass\n"
        "slow = {'asyncio', 'concurrent', 'email', 'http', 'json', 'logging', 'multiprocessing', 'socket', 'ssl',"
        " 'subprocess', 'tempfile'}\n"
        "allowed = (sys.stdlib_module_names - slow) | {'click', 'cloudless'}\n"
        "added = {name.partition('.')[0] for name in set(sys.modules) - before}\n"
        "light = ('', '.progress', '.connection', '.environment', '.identity', '.identity.namespace_source')\n"
        "ours = set(sys.modules) - {f'cloudless.client{name}' for name in light}\n"
        "below = {name.split('.')[1] for name in ours if name.startswith('cloudless.')}\n"
        "sys.exit(', '.join(sorted(added - allowed) + sorted(below - {'cli', 'errors'})) or 0)\n"
    )
    done = subprocess.run([sys.executable, "-c", program, *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_exit_codes_are_documented_and_match_the_one_table() -> None:
    from cloudless.errors import OUTCOMES

    text = CliRunner().invoke(cli, ["--help-all"]).output.partition("Exit codes:")[2]
    documented = {int(line.split()[0]) for line in text.splitlines() if line.strip()}
    assert {outcome.exit_code for outcome in OUTCOMES.values()} <= documented


@pytest.mark.parametrize(("words", "near"), [(["wrkload"], "workload"), (["node", "drane"], "drain")])
def test_a_mistyped_command_is_answered_with_the_nearest(words: list[str], near: str) -> None:
    result = CliRunner().invoke(cli, words)
    assert result.exit_code == 2
    assert f"did you mean {near}?" in result.output


def test_the_version_is_available_in_machine_readable_form(coordinator: FakeCoordinator) -> None:
    record = objects_pb2.CoordinatorRecord(id="c1", version="0.1.0", etcd_version="3.5.30")
    status = cluster_pb2.GetStatusResponse(coordinators=[cluster_pb2.CoordinatorStatus(record=record)])
    coordinator.answer(rpc_catalog.GET_STATUS, status)
    assert list(json.loads(run(coordinator, "version", "-o", "json").stdout)) == ["version"]
    told = json.loads(run(coordinator, "version", "--cluster", "-o", "json").stdout)
    assert told["coordinators"] == [{"id": "c1", "version": "0.1.0", "etcdVersion": "3.5.30"}]


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_completion_is_printed(shell: str) -> None:
    output = CliRunner().invoke(cli, ["completion", shell]).output
    assert "_CLOUDLESS_COMPLETE" in output


def test_every_command_listed_can_be_imported() -> None:
    context = click.Context(cli)
    assert all(cli.get_command(context, name) for name in COMMANDS)


# --- failures -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (NotFound("no node"), 4),
        (AlreadyExists("there is one"), 5),
        (Denied("not yours"), 6),
        (NoSpace("full"), 3),
        (CloudlessError("odd"), 70),
    ],
)
def test_a_typed_error_is_printed_and_gives_its_exit_code(
    coordinator: FakeCoordinator, error: CloudlessError, code: int
) -> None:
    coordinator.answer(rpc_catalog.GET_NODE, error)
    result = run(coordinator, "node", "get", "agent-1")
    assert result.exit_code == code
    assert f"error: {error.message}" in result.stderr
    assert result.stdout == ""


def test_every_problem_has_a_line_and_the_hint_comes_last(coordinator: FakeCoordinator) -> None:
    problems = [
        FieldViolation("spec.replicas", "must not be negative"),
        FieldViolation("spec.imag", "unknown; did you mean image?"),
    ]
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, InvalidSpec(problems, hint="see examples/"))
    result = run(coordinator, "workload", "apply", "-f", "-", stdin="kind: Workload")
    assert result.exit_code == 2
    assert result.stderr.splitlines() == [
        "error: refused: 2 problems",
        "  spec.replicas: must not be negative",
        "  spec.imag: unknown; did you mean image?",
        "hint: see examples/",
    ]


def test_a_manifest_that_is_not_there_is_a_user_error(coordinator: FakeCoordinator) -> None:
    result = run(coordinator, "workload", "apply", "-f", "no-such-file.yaml")
    assert result.exit_code == 2
    assert "no-such-file.yaml" in result.stderr


def test_no_coordinator_exits_with_three_and_prints_a_hint() -> None:
    result = CliRunner().invoke(cli, ["--coordinator", "127.0.0.1:1", "--timeout", "1", "node", "list"])
    assert result.exit_code == 3
    assert "error:" in result.stderr


@pytest.mark.parametrize(
    "words", [["-c", "srv+nonsense"], ["--consistency", "sometimes"], ["--consistency", "bounded:x"]]
)
def test_a_wrong_option_is_a_usage_error(words: list[str]) -> None:
    assert CliRunner().invoke(cli, [*words, "node", "list"]).exit_code == 2


# --- options ------------------------------------------------------------------------------------


def test_options_may_stand_before_or_after_the_command(coordinator: FakeCoordinator) -> None:
    before = run(coordinator, "-o", "name", "node", "list")
    after = CliRunner().invoke(cli, ["node", "list", "-o", "name", "--coordinator", coordinator.address])
    assert before.stdout == after.stdout == "node/agent-1\n"


def test_coordinators_come_from_the_environment(coordinator: FakeCoordinator) -> None:
    variables = {"CLOUDLESS_COORDINATORS": f"127.0.0.1:1,{coordinator.address}"}
    assert CliRunner(env=variables).invoke(cli, ["node", "ls", "-o", "name"]).stdout == "node/agent-1\n"


def test_consistency_and_selector_reach_the_coordinator(coordinator: FakeCoordinator) -> None:
    run(coordinator, "node", "list", "--consistency", "bounded:2.5", "-l", "zone=zone-a,phase=READY")
    run(coordinator, "--consistency", "stale", "node", "list")
    bounded, stale = coordinator.requests
    assert bounded.read.consistency == CONSISTENCY_BOUNDED
    assert bounded.read.max_staleness_s == 2.5
    assert dict(bounded.selector) == {"zone": "zone-a", "phase": "READY"}
    assert stale.read.consistency == CONSISTENCY_STALE


def test_a_name_may_carry_its_namespace(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.DELETE_WORKLOAD, workload_pb2.DeleteWorkloadResponse())
    for words in (["shop/web"], ["web", "--namespace", "shop"], ["web"]):
        assert run(coordinator, "workload", "delete", *words, "--no-wait").exit_code == 0
    assert [(r.namespace, r.name) for r in coordinator.requests] == [
        ("shop", "web"),
        ("shop", "web"),
        ("default", "web"),
    ]


# --- forms of output ----------------------------------------------------------------------------


def test_the_table_shows_what_matters_and_wide_shows_more(coordinator: FakeCoordinator) -> None:
    table = run(coordinator, "node", "list").stdout.splitlines()
    wide = run(coordinator, "node", "list", "-o", "wide").stdout
    assert table[0].split() == ["NAME", "PHASE", "ZONE", "CPU", "MEM", "TASKS", "LAST", "SEEN", "AGE", "PROBLEMS"]
    assert table[1].split()[:6] == ["agent-1", "READY", "zone-a", "0.25/2", "64M/2G", "2"]
    assert "disk=ssd" in wide


def test_json_is_a_list_with_numbers_as_numbers(coordinator: FakeCoordinator) -> None:
    (node,) = json.loads(run(coordinator, "node", "list", "-o", "json").stdout)
    assert (node["id"], node["tasksLive"], node["revision"]) == ("agent-1", 2, 17)
    assert node["info"]["capacity"]["cpuMillicores"] == 2000
    assert node["spec"] is None


def test_yaml_says_the_same_as_json(coordinator: FakeCoordinator) -> None:
    as_json = json.loads(run(coordinator, "node", "list", "-o", "json").stdout)
    assert yaml.safe_load(run(coordinator, "node", "list", "-o", "yaml").stdout) == as_json


def test_an_empty_list_is_said_on_stderr_only(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse())
    empty = run(coordinator, "node", "list")
    assert (empty.stdout, empty.exit_code) == ("", 0)
    assert "no nodes" in empty.stderr
    assert json.loads(run(coordinator, "node", "list", "-o", "json").stdout) == []


@pytest.mark.parametrize(
    ("words", "method", "missing"),
    [(("-w", "wbe"), rpc_catalog.GET_WORKLOAD, "workload wbe"), (("--node", "n9"), rpc_catalog.GET_NODE, "node n9")],
)
def test_tasks_of_what_does_not_exist_are_not_called_none(
    coordinator: FakeCoordinator, words: tuple[str, str], method: rpc_catalog.Method[Any, Any], missing: str
) -> None:
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse())
    coordinator.answer(method, NotFound(f"there is no {missing}"))
    misspelt = run(coordinator, "task", "list", *words)
    assert (misspelt.exit_code, f"there is no {missing}" in misspelt.stderr) == (4, True)
    coordinator.answer(method, method.response())
    idle = run(coordinator, "task", "list", *words)
    assert (idle.exit_code, idle.stderr) == (0, "no tasks\n")


def test_a_list_is_read_to_its_last_page(coordinator: FakeCoordinator) -> None:
    def page(request: node_pb2.ListNodesRequest) -> node_pb2.ListNodesResponse:
        number = int(request.page_token or "0")
        token = str(number + 1) if number < 2 else ""
        header = ResponseHeader(revision=50)
        return node_pb2.ListNodesResponse(header=header, nodes=[node_pb2.Node(id=f"n{number}")], next_token=token)

    coordinator.answer(rpc_catalog.LIST_NODES, page)
    assert run(coordinator, "node", "list", "-o", "name").stdout == "node/n0\nnode/n1\nnode/n2\n"
    assert coordinator.requests[-1].read.min_revision == 50


# --- single commands ----------------------------------------------------------------------------


def test_apply_says_what_became_of_each_workload(coordinator: FakeCoordinator, tmp_path: Path) -> None:
    results = [
        workload_pb2.ApplyResult(namespace="default", name="web", action="changed", changed_fields=["replicas"]),
        workload_pb2.ApplyResult(namespace="shop", name="db", action="created"),
    ]
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, workload_pb2.ApplyWorkloadResponse(results=results))
    manifest = tmp_path / "shop.yaml"
    manifest.write_text("kind: Workload\n", encoding="utf-8")
    result = run(coordinator, "workload", "apply", "-f", str(manifest), "--dry-run")
    assert result.stdout.splitlines() == [
        "workload/web changed: replicas (dry run)",
        "workload/shop/db created (dry run)",
    ]
    (request,) = coordinator.requests
    assert request.manifest == "kind: Workload\n"
    assert request.dry_run
    assert run(coordinator, "workload", "apply", str(manifest), "--dry-run").stdout == result.stdout


def test_workload_get_as_yaml_is_the_manifest(coordinator: FakeCoordinator) -> None:
    answer = workload_pb2.GetWorkloadResponse(manifest="apiVersion: cloudless/v1\nkind: Workload\n")
    coordinator.answer(rpc_catalog.GET_WORKLOAD, answer)
    assert (
        run(coordinator, "workload", "get", "web", "-o", "yaml").stdout == "apiVersion: cloudless/v1\nkind: Workload\n"
    )


def test_workload_get_names_what_a_workload_waits_for(coordinator: FakeCoordinator) -> None:
    spec = objects_pb2.WorkloadSpec(after=[objects_pb2.StartAfter(workload="db")])
    record = objects_pb2.WorkloadRecord(namespace="default", name="web", spec=spec)
    held = workload_pb2.Workload(record=record, summary=workload_pb2.WorkloadSummary(state="PENDING"))
    coordinator.answer(rpc_catalog.GET_WORKLOAD, workload_pb2.GetWorkloadResponse(workload=held))
    explained = workload_pb2.ExplainWorkloadResponse(waiting=["new tasks start when db is ready"])
    coordinator.answer(rpc_catalog.EXPLAIN_WORKLOAD, explained)
    shown = run(coordinator, "workload", "get", "web")
    assert shown.stderr == "default/web: new tasks start when db is ready\n"
    assert "db" not in shown.stdout


def test_scale_takes_the_number_as_argument_or_option(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.SCALE_WORKLOAD, workload_pb2.ScaleWorkloadResponse())
    assert run(coordinator, "workload", "scale", "web", "3", "--no-wait").exit_code == 0
    assert run(coordinator, "workload", "scale", "web", "--replicas", "0", "--no-wait").exit_code == 0
    assert run(coordinator, "workload", "scale", "web").exit_code == 2
    assert [request.replicas for request in coordinator.requests] == [3, 0]


def test_the_result_is_printed_in_the_requested_format(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=NODE))
    coordinator.answer(rpc_catalog.SCALE_WORKLOAD, workload_pb2.ScaleWorkloadResponse())
    cordon, scale = ["node", "cordon", "agent-1", "agent-2"], ["workload", "scale", "team-b/web", "2", "--no-wait"]
    assert run(coordinator, *cordon, "-o", "name").stdout == "node/agent-1\nnode/agent-2\n"
    told = [json.loads(line) for line in run(coordinator, *cordon, "-o", "json").stdout.splitlines()]
    assert [(one["kind"], one["name"]) for one in told] == [("node", "agent-1"), ("node", "agent-2")]
    assert list(yaml.safe_load_all(run(coordinator, *cordon, "-o", "yaml").stdout)) == told
    assert run(coordinator, *scale).stdout == "workload/team-b/web scaled to 2\n"


@pytest.mark.usefixtures("_print_every_wait")
def test_waiting_for_a_workload_ends_with_the_reason_why_not(coordinator: FakeCoordinator, monkeypatch) -> None:
    monkeypatch.setattr("cloudless.client.operations.polling.time", SimpleNamespace(monotonic=count(0, 0.1).__next__))
    summary = workload_pb2.WorkloadSummary(desired=2, running=1, updated=2)
    workload = workload_pb2.Workload(summary=summary)
    coordinator.answer(rpc_catalog.SCALE_WORKLOAD, workload_pb2.ScaleWorkloadResponse())
    coordinator.answer(rpc_catalog.GET_ROLLOUT, workload_pb2.GetRolloutResponse(workload=workload))
    coordinator.answer(
        rpc_catalog.EXPLAIN_WORKLOAD, workload_pb2.ExplainWorkloadResponse(verdict="no node has cpu left")
    )
    result = run(coordinator, "workload", "scale", "web", "2", "--wait", "--wait-timeout", "0.3")
    assert result.exit_code == 3
    assert "0 of 2 ready" in result.stderr
    assert "no node has cpu left" in result.stderr


def test_plan_shows_what_would_happen_and_exits_with_1_if_anything_would(
    coordinator: FakeCoordinator, tmp_path: Path
) -> None:
    manifest = tmp_path / "web.yaml"
    manifest.write_text("kind: Workload")
    planned = workload_pb2.PlannedWorkload(
        namespace="default",
        name="web",
        action="changed",
        fields=[workload_pb2.PlannedField(path="replicas", before="2", after="5")],
        starts=[workload_pb2.PlannedTask(slot=n, node_id="agent-1") for n in (2, 3)],
        stops=[
            workload_pb2.PlannedTask(task_id="job-x", node_id="agent-2", reason="makes room", workload="default/job")
        ],
        unplaced=[
            workload_pb2.SlotDiagnosis(
                slot=4,
                text="0 of 2 nodes fit: 2 lack cpu",
                nearest=[workload_pb2.NearMiss(node_id="agent-2", obstacles=["lacks cpu", "is cordoned"])],
            )
        ],
    )
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[planned]))
    result = run(coordinator, "workload", "plan", str(manifest))
    assert result.exit_code == 1
    assert result.stdout.splitlines() == [
        "workload/web would be changed",
        "  replicas: 2 -> 5",
        "  start slot 2, 3 on agent-1",
        "  task job-x of workload default/job would be stopped on node agent-2: makes room",
        "  pending slot 4: 0 of 2 nodes fit: 2 lack cpu",
        "    closest match: node agent-2 lacks cpu; is cordoned",
        "plan: 1 of 1 workloads would change (tasks: 2 to start, 1 to stop, 1 pending). No changes were applied.",
    ]
    same = workload_pb2.PlannedWorkload(namespace="default", name="web", action="unchanged")
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[same]))
    result = run(coordinator, "workload", "plan", "-f", str(manifest))
    assert (result.exit_code, result.stdout.splitlines()[-1]) == (0, "plan: nothing would change")
    assert run(coordinator, "workload", "plan").exit_code == 2
    assert run(coordinator, "workload", "plan", str(tmp_path / "none.yaml")).exit_code == 2


def test_plan_names_the_variable_that_changes(coordinator: FakeCoordinator, tmp_path: Path) -> None:
    (tmp_path / "web.yaml").write_text("kind: Workload")
    before = {f"SETTING_{number:02}": f"value-{number}" for number in range(12)}
    after = {**before, "SETTING_07": "other", "NEW": "1"}
    del after["SETTING_03"]
    long = ["x" * 200, "before"], ["x" * 200, "after"]
    fields = [
        workload_pb2.PlannedField(path="env", before=json.dumps(before), after=json.dumps(after)),
        workload_pb2.PlannedField(path="command", before=json.dumps(long[0]), after=json.dumps(long[1])),
    ]
    planned = workload_pb2.PlannedWorkload(namespace="default", name="web", action="changed", fields=fields)
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[planned]))
    lines = run(coordinator, "workload", "plan", str(tmp_path / "web.yaml")).stdout.splitlines()
    assert lines[1:4] == [
        '  env.NEW: none -> "1"',
        '  env.SETTING_03: "value-3" -> none',
        '  env.SETTING_07: "value-7" -> "other"',
    ]
    assert 'x", "before"] -> …' in lines[4]
    assert lines[4].endswith('x", "after"]')
    assert len(lines[4]) < 100


def test_a_server_takes_settings_from_files_that_variables_overrule(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    seen: dict[str, str] = {}
    monkeypatch.setattr("cloudless.cli.commands.run._run_server", lambda *_: seen.update(os.environ) or 0)
    monkeypatch.setattr(os, "environ", {"CLOUDLESS_ZONE": "a"})
    (tmp_path / "agent.env").write_text("CLOUDLESS_ZONE=b\r\nCLOUDLESS_REGION = 'eu'\r\n", encoding="utf-8-sig")
    assert CliRunner().invoke(cli, ["agent", "run", "--env-file", str(tmp_path / "agent.env")]).exit_code == 0
    assert (seen["CLOUDLESS_ZONE"], seen["CLOUDLESS_REGION"]) == ("a", "eu")
    checked: dict[str, str] = {}
    monkeypatch.setattr(
        "cloudless.cli.doctor.fact_collection.gather_host", lambda role, environ: checked.update(environ)
    )
    words = ["cluster", "doctor", "--preflight", "agent", "--env-file", str(tmp_path / "agent.env")]
    CliRunner().invoke(cli, words)
    assert (checked["CLOUDLESS_ZONE"], checked["CLOUDLESS_REGION"]) == ("a", "eu")
    (tmp_path / "agent.env").write_text("CLOUDLESS_ZONE: b\n")
    refused = CliRunner().invoke(cli, ["agent", "run", "--env-file", str(tmp_path / "agent.env")])
    assert (refused.exit_code, "line 1 does not have the form NAME=VALUE" in refused.stderr) == (8, True)


def test_a_preflight_takes_the_settings_of_the_installed_service(monkeypatch, tmp_path) -> None:
    checked: dict[str, str] = {}
    monkeypatch.setattr(
        "cloudless.cli.doctor.fact_collection.gather_host", lambda role, environ: checked.update(environ)
    )
    monkeypatch.setattr("cloudless.cli.install.service_paths.Layout", lambda: Layout(settings_dir=tmp_path))
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path / "config"))
    (tmp_path / "agent.env").write_text("CLOUDLESS_NODE_ID=installed\n")
    said = CliRunner().invoke(cli, ["cluster", "doctor", "--preflight", "agent"])
    assert checked["CLOUDLESS_NODE_ID"] == "installed"
    assert f"{tmp_path}/agent.env" in said.stderr
    checked.clear()
    monkeypatch.setenv("CLOUDLESS_NODE_ID", "new")
    assert str(tmp_path) not in CliRunner().invoke(cli, ["cluster", "doctor", "--preflight", "agent"]).stderr
    assert checked["CLOUDLESS_NODE_ID"] == "new"


@pytest.mark.parametrize("runs", [True, False])
def test_a_preflight_does_not_hold_the_ports_of_the_service_that_runs_against_it(monkeypatch, tmp_path, runs) -> None:
    taken = PortFacts(purpose="the agent", address="0.0.0.0:8090", taken_by="pid 7 (cloudless agent run)")
    host = HostFacts(role="agent", ports=(taken,))
    monkeypatch.setattr("cloudless.cli.doctor.fact_collection.gather_host", lambda role, environ: host)
    monkeypatch.setattr(
        "cloudless.cli.install.service_paths.Layout", lambda: Layout(settings_dir=tmp_path, booted=tmp_path)
    )
    monkeypatch.setattr(Systemd, "read_state", lambda self, unit: ServiceState("active" if runs else "failed"))
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path / "config"))
    (tmp_path / "agent.env").write_text("CLOUDLESS_NODE_ID=installed\n")
    said = CliRunner().invoke(cli, ["cluster", "doctor", "--preflight", "agent"])
    assert ("port-taken" in said.stdout) is not runs


def test_drain_waits_until_the_node_is_empty(coordinator: FakeCoordinator) -> None:
    left = iter([2, 1, 0])
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=node_pb2.Node(phase="DRAINING")))
    coordinator.answer(
        rpc_catalog.GET_NODE,
        lambda _: node_pb2.GetNodeResponse(node=node_pb2.Node(id="agent-1", tasks_live=next(left))),
    )
    result = run(coordinator, "node", "drain", "agent-1", "--wait")
    assert result.exit_code == 0
    assert "node/agent-1 drained" in result.stdout
    assert coordinator.requests[0].draining is True
    assert not coordinator.requests[0].HasField("cordoned")


def test_drain_does_not_wait_for_containers_that_docker_cannot_stop(coordinator: FakeCoordinator) -> None:
    node = node_pb2.Node(id="agent-1", phase="DRAINING", tasks_live=1)
    node.info.conditions.add(kind="runtime-hung")
    task = workload_pb2.Task(state="UNKNOWN", desired={"id": "web-1", "desired": "DESIRED_STOPPED"})
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=node))
    coordinator.answer(rpc_catalog.GET_NODE, node_pb2.GetNodeResponse(node=node))
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=[task]))
    result = run(coordinator, "node", "drain", "agent-1", "--wait")
    assert result.exit_code == 0
    assert "Docker is unavailable on node agent-1, so 1 container(s) may still be running" in result.stderr


def test_labels_are_set_and_removed(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=NODE))
    assert run(coordinator, "node", "label", "agent-1", "disk=ssd", "old-").exit_code == 0
    (request,) = coordinator.requests
    assert dict(request.set_labels) == {"disk": "ssd"}
    assert list(request.remove_labels) == ["old"]


def test_taints_are_set_and_removed(coordinator: FakeCoordinator) -> None:
    node = node_pb2.Node()
    node.CopyFrom(NODE)
    node.spec.taints.add(key="gpu", value="yes", effect="TAINT_EFFECT_NO_SCHEDULE")
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=node))
    words = ("gpu=yes:NO_SCHEDULE", "slow:prefer-no-schedule", "a:NoExecute-", "old-")
    assert run(coordinator, "node", "taint", "agent-1", *words).exit_code == 0
    (request,) = coordinator.requests
    assert [format_taint(taint) for taint in request.set_taints] == ["gpu=yes:NO_SCHEDULE", "slow:PREFER_NO_SCHEDULE"]
    assert [format_taint(taint) for taint in request.remove_taints] == ["a:NO_EXECUTE", "old:"]
    for wrong in ("gpu", "gpu:SOMETIMES", ":NO_EXECUTE", "=x:NO_EXECUTE"):
        assert run(coordinator, "node", "taint", "agent-1", wrong).exit_code == 2, wrong


def test_logs_of_several_tasks_never_mix_inside_a_line(coordinator: FakeCoordinator) -> None:
    chunks = [("a", b"one\ntw"), ("b", b"three\n"), ("a", b"o\nlast")]
    coordinator.answer(
        rpc_catalog.READ_LOGS,
        lambda _: [workload_pb2.ReadLogsResponse(task_id=t, stream="stdout", data=d) for t, d in chunks],
    )
    result = run(coordinator, "workload", "logs", "web")
    assert result.stdout.splitlines() == ["[a] one", "[b] three", "[a] two", "[a] last"]


def test_a_line_that_never_ends_is_printed_in_parts_and_kept_in_none() -> None:
    buffer, part = LineSplitter(), b"x" * 64 * 1024
    printed = [line.data for _ in range(100) for line in buffer.feed("a", "stdout", part)]
    assert 0 < max(len(line) for line in printed) <= LINE_BYTES_MAX + len(part)
    rest = b"".join(line.data for line in buffer.flush())
    assert sum(line.count(b"x") for line in (*printed, rest)) == 100 * len(part)


def test_logs_say_how_many_tasks_they_leave_out(coordinator: FakeCoordinator) -> None:
    left_out = workload_pb2.ReadLogsResponse(tasks_left_out=7)
    read = workload_pb2.ReadLogsResponse(task_id="a", stream="stdout", data=b"one\n")
    coordinator.answer(rpc_catalog.READ_LOGS, lambda _: [left_out, read])
    result = run(coordinator, "workload", "logs", "web")
    assert result.exit_code == 0
    assert "7 more tasks" in result.stderr
    assert result.stdout == "[a] one\n"


def test_logs_that_cannot_be_had_are_named_and_fail(coordinator: FakeCoordinator) -> None:
    coordinator.answer(
        rpc_catalog.READ_LOGS,
        lambda _: [workload_pb2.ReadLogsResponse(task_id="a", stream="error", data=b"its node is away")],
    )
    result = run(coordinator, "task", "logs", "a")
    assert result.exit_code == 3
    assert "a: its node is away" in result.stderr


def test_following_events_continues_after_a_coordinator_is_lost(coordinator: FakeCoordinator) -> None:
    def event(number: int) -> objects_pb2.EventRecord:
        return objects_pb2.EventRecord(
            id=f"e{number}", kind="NodeReady", subject="node/agent-1", message=f"no {number}"
        )

    def watch(request: event_pb2.WatchRequest) -> Iterator[object]:
        revision = request.from_revision
        record = objects_pb2.StoredRecord(event=event(revision))
        yield event_pb2.WatchResponse(revision=revision, changes=[event_pb2.Change(revision=revision, record=record)])
        yield Unavailable("stopping") if revision < 13 else CloudlessError("enough")

    header = ResponseHeader(revision=10)
    coordinator.answer(rpc_catalog.LIST_EVENTS, event_pb2.ListEventsResponse(header=header, events=[event(10)]))
    coordinator.answer(rpc_catalog.WHO_AM_I, rpc_catalog.WHO_AM_I.response())
    coordinator.answer(rpc_catalog.WATCH, watch)
    result = run(coordinator, "events", "--follow", "-o", "name")
    assert result.stdout.split() == ["event/e10", "event/e11", "event/e12", "event/e13"]


@pytest.mark.parametrize(
    ("counts", "pending"),
    [
        ({"desired": 3}, 3),
        ({"desired": 3, "active": 2, "running": 1, "pending": 1}, 2),
        ({"desired": 3, "active": 4, "running": 3, "pending": 1}, 1),
        ({"desired": 3, "running": 1, "completed": 1, "failed": 1}, 0),
        ({"desired": 0, "running": 2}, 0),
    ],
    ids=["no node", "one has no node", "a rollout", "a job", "scaled down"],
)
def test_tasks_without_a_node_are_pending(counts: dict[str, int], pending: int) -> None:
    assert count_pending(workload_pb2.WorkloadSummary(**counts)) == pending


def test_cluster_status_shows_problems_and_exits_by_health(coordinator: FakeCoordinator) -> None:
    record = objects_pb2.CoordinatorRecord(id="coordinator-1", api_address="10.0.0.1:8080")
    status = cluster_pb2.GetStatusResponse(
        header=ResponseHeader(leader_id="coordinator-1", term=7),
        health="unavailable",
        cluster_problems=[{"id": "no-quorum", "severity": "critical", "message": "no quorum: 1 of 3 members answers"}],
        coordinators=[cluster_pb2.CoordinatorStatus(record=record, leader=True, linked=True, member_role="voter")],
        coordinators_away=["coordinator-2"],
    )
    coordinator.answer(rpc_catalog.GET_STATUS, status)
    result = run(coordinator, "cluster", "status")
    assert result.exit_code == 3
    assert "no quorum: 1 of 3 members answers" in result.stdout
    assert "coordinator-1 (term 7)" in result.stdout
    assert result.stdout.splitlines()[-1].split()[:4] == ["coordinator-2", "-", "voter", "no"]
    assert "coordinator-2" not in run(coordinator, "cluster", "status", "-o", "name").stdout
    assert run(coordinator, "cluster", "leader", "-o", "name").stdout == "coordinator/coordinator-1\n"


def test_equal_digests_pass_and_different_ones_fail(coordinator: FakeCoordinator) -> None:
    other = FakeCoordinator()
    try:
        for each in (coordinator, other):
            each.answer(rpc_catalog.GET_DIGEST, cluster_pb2.GetDigestResponse(revision=9, digest="aa"))
        words = ["cluster", "digest", "--coordinator", f"{coordinator.address},{other.address}"]
        assert CliRunner().invoke(cli, words).exit_code == 0
        other.answer(rpc_catalog.GET_DIGEST, cluster_pb2.GetDigestResponse(revision=9, digest="bb"))
        result = CliRunner().invoke(cli, words)
        assert result.exit_code == 1
        assert "returned a different state digest" in result.stderr
    finally:
        other.stop()


@pytest.mark.usefixtures("_print_every_wait")
def test_join_waits_until_the_member_is_a_voter(coordinator: FakeCoordinator) -> None:
    stages = iter([[], [(True, False)], [(True, True)], [(False, True)]])

    def members(_: object) -> cluster_pb2.ListMembersResponse:
        found = [cluster_pb2.Member(name="coordinator-4", learner=learner, started=on) for learner, on in next(stages)]
        return cluster_pb2.ListMembersResponse(members=found)

    coordinator.answer(rpc_catalog.LIST_MEMBERS, members)
    result = run(coordinator, "cluster", "join", "--wait", "coordinator-4")
    assert result.exit_code == 0
    assert "coordinator-4 is a voter" in result.stdout
    assert "catching up" in result.stderr


def test_remove_asks_first(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.LIST_MEMBERS, cluster_pb2.ListMembersResponse())
    coordinator.answer(rpc_catalog.REMOVE_MEMBER, cluster_pb2.RemoveMemberResponse())
    assert run(coordinator, "cluster", "remove", "coordinator-3", stdin="y\n").exit_code == 5
    assert coordinator.requests == []
    assert run(coordinator, "cluster", "remove", "coordinator-3", "--yes").exit_code == 0


@pytest.mark.parametrize(("member", "exit_code"), [("coordinator-3", 0), ("2a", 0), ("coordinator-9", 4)])
def test_remove_succeeds_when_an_unanswered_attempt_removed_the_member(
    coordinator: FakeCoordinator, member: str, exit_code: int
) -> None:
    members = [cluster_pb2.Member(id=0x2A, name="coordinator-3")]
    coordinator.answer(rpc_catalog.LIST_MEMBERS, cluster_pb2.ListMembersResponse(members=members))
    answers = iter([CommitUncertain("no answer"), NotFound("no such member")])
    coordinator.answer(rpc_catalog.REMOVE_MEMBER, lambda _: next(answers))
    assert run(coordinator, "cluster", "remove", member, "--yes").exit_code == exit_code


@pytest.mark.parametrize(("remaining", "exit_code"), [(["c1"], 0), (["c1", "c2"], 3)])
def test_leave_checks_the_member_list_when_the_outcome_is_unknown(
    coordinator: FakeCoordinator, remaining: list[str], exit_code: int
) -> None:
    statuses = [{"record": {"id": name, "api_address": coordinator.address}} for name in ("c1", "c2")]
    members = [cluster_pb2.Member(name=name) for name in remaining]
    coordinator.answer(rpc_catalog.GET_STATUS, cluster_pb2.GetStatusResponse(coordinators=statuses))
    coordinator.answer(rpc_catalog.LIST_MEMBERS, cluster_pb2.ListMembersResponse(members=members))
    coordinator.answer(rpc_catalog.LEAVE_CLUSTER, lambda _: CommitUncertain("no answer"))
    assert run(coordinator, "cluster", "leave", "c2", "--yes").exit_code == exit_code


def test_leave_reports_an_unknown_outcome_when_the_member_list_is_unavailable(coordinator: FakeCoordinator) -> None:
    statuses = [{"record": {"id": name, "api_address": coordinator.address}} for name in ("c1", "c2")]
    coordinator.answer(rpc_catalog.GET_STATUS, cluster_pb2.GetStatusResponse(coordinators=statuses))
    coordinator.answer(rpc_catalog.LEAVE_CLUSTER, lambda _: CommitUncertain("no answer"))
    coordinator.answer(rpc_catalog.LIST_MEMBERS, lambda _: Denied("the member list is not available"))
    result = run(coordinator, "cluster", "leave", "c2", "--yes")
    assert (result.exit_code, "check whether the request took effect" in result.stderr) == (3, True)


def test_leave_suggests_remove_for_a_stopped_coordinator(coordinator, monkeypatch):
    def give_up(client, failure, attempts):
        raise failure.error

    # A short timeout could end during an attempt, which would make the outcome uncertain.
    monkeypatch.setattr("cloudless.client.transport.sync_client.Client._wait_before_retry", give_up)
    statuses = [{"record": {"id": name, "api_address": coordinator.address}} for name in ("c1", "c2")]
    coordinator.answer(rpc_catalog.GET_STATUS, cluster_pb2.GetStatusResponse(coordinators=statuses))
    coordinator.answer(
        rpc_catalog.LIST_MEMBERS, cluster_pb2.ListMembersResponse(members=[{"name": "c1"}, {"name": "c2"}])
    )
    coordinator.answer(rpc_catalog.LEAVE_CLUSTER, lambda _: Unavailable("stopped"))
    result = run(coordinator, "cluster", "leave", "c2", "--yes")
    assert (result.exit_code, "`cloudless cluster remove c2`" in result.stderr) == (3, True)


def test_remove_waits_for_an_election_that_outlasts_the_general_timeout(coordinator: FakeCoordinator) -> None:
    answers = iter([Unavailable("no leader")] * 2)  # the client pauses for 0.15 s in total
    coordinator.answer(rpc_catalog.LIST_MEMBERS, lambda _: next(answers, cluster_pb2.ListMembersResponse()))
    coordinator.answer(rpc_catalog.REMOVE_MEMBER, cluster_pb2.RemoveMemberResponse())
    result = run(coordinator, "--timeout", "0.1", "cluster", "remove", "c3", "--yes")
    assert result.exit_code == 0, result.output


def test_members_show_their_health_and_who_waits(coordinator: FakeCoordinator) -> None:
    record = objects_pb2.JoinRecord(id="coordinator-5", raft_address="10.0.0.5:3000", api_address="10.0.0.5:8080")
    answer = cluster_pb2.ListMembersResponse(
        members=[
            cluster_pb2.Member(id=1, name="coordinator-1", started=True, health="healthy", raft_lag=0),
            cluster_pb2.Member(id=4, name="coordinator-4", started=True, learner=True, health="standby", note="spare"),
        ],
        joiners=[cluster_pb2.Joiner(record=record, note="one learner at a time")],
    )
    coordinator.answer(rpc_catalog.LIST_MEMBERS, answer)
    result = run(coordinator, "cluster", "members")
    assert result.exit_code == 0
    for words in ("healthy", "standby", "spare", "coordinator-5", "one learner at a time"):
        assert words in result.stdout
    assert [member["name"] for member in json.loads(run(coordinator, "cluster", "members", "-o", "json").stdout)] == [
        "coordinator-1",
        "coordinator-4",
    ]


def test_autopilot_get_reports_what_it_is_waiting_for(coordinator: FakeCoordinator) -> None:
    wait = objects_pb2.AutopilotWait(subject="coordinator-3", reason="the member is not removed: nobody waits")
    coordinator.answer(
        rpc_catalog.GET_AUTOPILOT,
        cluster_pb2.GetAutopilotResponse(
            settings=objects_pb2.AutopilotRecord(cleanup_dead_voters=True, dead_after_s=300, min_quorum=3),
            status=objects_pb2.AutopilotStatus(doing="coordinator-2 promoted to voter: it has caught up", waits=[wait]),
        ),
    )
    result = run(coordinator, "cluster", "autopilot", "get")
    assert result.exit_code == 0
    assert "removed when it has been unreachable for 300 s" in result.stdout
    assert "coordinator-3: the member is not removed: nobody waits" in result.stdout
    assert "coordinator-2 promoted to voter" in result.stdout


def test_autopilot_set_sends_only_what_was_given(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.SET_AUTOPILOT, cluster_pb2.SetAutopilotResponse())
    result = run(coordinator, "cluster", "autopilot", "set", "--dead-after", "60", "--no-cleanup")
    assert result.exit_code == 0
    (request,) = coordinator.requests
    assert (request.dead_after_s, request.cleanup_dead_voters) == (60.0, False)
    assert request.HasField("cleanup_dead_voters")
    assert not request.HasField("min_quorum")
    assert run(coordinator, "cluster", "autopilot", "set").exit_code == 2


def test_scheduler_get_prints_the_weights_and_set_sends_only_the_specified_options(
    coordinator: FakeCoordinator,
) -> None:
    settings = objects_pb2.SchedulerRecord(pack=50, cost=7, preemption=True)
    coordinator.answer(rpc_catalog.GET_SCHEDULER, cluster_pb2.GetSchedulerResponse(settings=settings))
    shown = run(coordinator, "cluster", "scheduler", "get").stdout
    assert "cloudless.io/cost" in shown
    assert "the scheduler can stop lower-priority tasks" in shown
    coordinator.answer(rpc_catalog.SET_SCHEDULER, cluster_pb2.SetSchedulerResponse(settings=settings))
    assert run(coordinator, "cluster", "scheduler", "set", "--pack", "0", "--preemption").exit_code == 0
    request = coordinator.requests[-1]
    assert (request.HasField("pack"), request.pack, request.preemption) == (True, 0, True)
    assert not request.HasField("balance")
    assert not request.HasField("rebalance_after_s")
    assert run(coordinator, "cluster", "scheduler", "set").exit_code == 2


def test_namespaces_are_listed_and_made_privileged(coordinator: FakeCoordinator) -> None:
    settings = objects_pb2.NamespaceRecord(name="team-a", privileged=True)
    found = cluster_pb2.Namespace(settings=settings, workloads=3)
    coordinator.answer(rpc_catalog.LIST_NAMESPACES, cluster_pb2.ListNamespacesResponse(namespaces=[found]))
    assert run(coordinator, "namespace", "list").stdout.split()[-4:] == ["team-a", "3", "yes", "0"]
    coordinator.answer(rpc_catalog.SET_NAMESPACE, cluster_pb2.SetNamespaceResponse(namespace=found))
    assert run(coordinator, "namespace", "set", "team-a", "--privileged").stdout == "namespace/team-a privileged\n"
    assert (coordinator.requests[-1].namespace, coordinator.requests[-1].privileged) == ("team-a", True)
    done = run(coordinator, "namespace", "set", "team-a", "--priority-max", "7")
    assert done.stdout == "namespace/team-a priority up to 7\n"
    assert (coordinator.requests[-1].priority_max, coordinator.requests[-1].HasField("privileged")) == (7, False)
    assert run(coordinator, "namespace", "set", "team-a").exit_code == 2


def test_rebalancing_is_off_until_a_time_is_set_and_off_again_with_none(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.GET_SCHEDULER, cluster_pb2.GetSchedulerResponse())
    assert "rebalance    off" in run(coordinator, "cluster", "scheduler", "get").stdout
    settings = objects_pb2.SchedulerRecord(rebalance_after_s=60)
    coordinator.answer(rpc_catalog.SET_SCHEDULER, cluster_pb2.SetSchedulerResponse(settings=settings))
    shown = run(coordinator, "cluster", "scheduler", "set", "--rebalance-after", "60").stdout
    assert "rebalances tasks one at a time after the cluster's nodes have been stable for 60 s" in shown
    assert coordinator.requests[-1].rebalance_after_s == 60
    assert run(coordinator, "cluster", "scheduler", "set", "--rebalance-after", "0").exit_code == 0
    assert coordinator.requests[-1].HasField("rebalance_after_s")


def test_leave_asks_the_one_that_is_to_leave(coordinator: FakeCoordinator) -> None:
    leaver = FakeCoordinator()
    try:
        records = {"coordinator-1": coordinator.address, "coordinator-2": leaver.address}
        coordinators = [
            cluster_pb2.CoordinatorStatus(record=objects_pb2.CoordinatorRecord(id=id, api_address=address))
            for id, address in records.items()
        ]
        coordinator.answer(rpc_catalog.GET_STATUS, cluster_pb2.GetStatusResponse(coordinators=coordinators))
        leaver.answer(rpc_catalog.LEAVE_CLUSTER, cluster_pb2.LeaveClusterResponse())
        result = run(coordinator, "cluster", "leave", "coordinator-2", "--yes")
        assert result.exit_code == 0
        assert [request.coordinator_id for request in leaver.requests] == ["coordinator-2"]
        learner = cluster_pb2.Member(name="coordinator-9", learner=True)
        coordinator.answer(rpc_catalog.LIST_MEMBERS, cluster_pb2.ListMembersResponse(members=[learner]))
        spare = run(coordinator, "cluster", "leave", "coordinator-9", "--yes")
        assert (spare.exit_code, "`cloudless cluster remove coordinator-9`" in spare.stderr) == (4, True)
        unknown = run(coordinator, "cluster", "leave", "typo", "--yes")
        assert (unknown.exit_code, "the cluster has no member named typo" in unknown.stderr) == (4, True)
    finally:
        leaver.stop()


@pytest.mark.usefixtures("_print_every_wait")
def test_replace_explains_and_waits_until_it_is_done(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.GET_STATUS, cluster_pb2.GetStatusResponse())
    coordinator.answer(
        rpc_catalog.REPLACE_MEMBER, cluster_pb2.ReplaceMemberResponse(step="await-newcomer", newcomer="away")
    )
    record = objects_pb2.ReplacementRecord(id="coordinator-3")
    steps = iter(["await-newcomer", "add-learner", "await-catch-up", ""])

    def autopilot(_: object) -> cluster_pb2.GetAutopilotResponse:
        step = next(steps)
        found = [cluster_pb2.Replacement(record=record, step=step)] if step else []
        return cluster_pb2.GetAutopilotResponse(replacements=found)

    coordinator.answer(rpc_catalog.GET_AUTOPILOT, autopilot)
    result = run(coordinator, "cluster", "replace", "coordinator-3", "coordinator-9")
    assert result.exit_code == 0
    assert "export CLOUDLESS_NODE_ID=coordinator-9" in result.stdout
    assert "coordinator/coordinator-3 was replaced" in result.stdout
    assert "coordinator-9 is being added as a learner" in result.stderr


def test_a_drain_may_have_a_deadline_and_a_node_may_be_removed(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=node_pb2.Node(phase="DRAINING")))
    assert run(coordinator, "node", "drain", "agent-1", "--deadline", "10m", "--no-wait").exit_code == 0
    assert coordinator.requests[-1].drain_deadline_s == 600
    assert run(coordinator, "node", "drain", "agent-1", "--deadline", "soon").exit_code == 2
    for method in (rpc_catalog.LIST_VOLUMES, rpc_catalog.LIST_VOLUME_BACKUPS, rpc_catalog.REMOVE_NODE):
        coordinator.answer(method, method.response())
    assert run(coordinator, "node", "remove", "agent-1", "agent-2").stdout.split() == [
        "node/agent-1", "removed", "node/agent-2", "removed",
    ]  # fmt: skip
    assert run(coordinator, "node", "remove", "agent-1", "agent-2", "--request-id", "x").exit_code == 2


def test_the_bootstrap_file_is_where_scripts_look_for_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert CliRunner().invoke(cli, ["cluster", "bootstrap"]).exit_code == 0
    assert [path.name for path in tmp_path.iterdir()] == ["cloudless.bootstrap"]
