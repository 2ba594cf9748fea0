"""Options that select or restrict something have that effect, and contradictory options are rejected."""

import json

import pytest
import yaml
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.client.identity import login
from cloudless.client.identity.contexts import ContextFile
from cloudless.client.transport import rpc_catalog
from cloudless.errors import Denied, NotFound
from cloudless.rpc.v1 import event_pb2, identity_pb2, workload_pb2
from tests.unit.cli.command_tree import prepare_directory, start_coordinator
from tests.unit.cli.option_effects_fixtures import sent

TASKS = {"web-0-aaaa": "prod", "web-0-bbbb": "staging", "db-0-cccc": "prod"}


@pytest.fixture
def coordinator():
    def task(task_id):
        return {"desired": {"id": task_id, "namespace": TASKS[task_id]}}

    def get_task(request):
        found = request.task_id in TASKS
        return workload_pb2.GetTaskResponse(task=task(request.task_id)) if found else NotFound("no such task")

    def list_tasks(request):
        return workload_pb2.ListTasksResponse(tasks=[task(id) for id in TASKS if request.namespace in ("", TASKS[id])])

    coordinator = start_coordinator()
    coordinator.answer(rpc_catalog.GET_TASK, get_task)
    coordinator.answer(rpc_catalog.LIST_TASKS, list_tasks)
    yield coordinator
    coordinator.stop()


@pytest.fixture
def run(coordinator, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, value in (prepare_directory(tmp_path) | {"CLOUDLESS_COORDINATORS": coordinator.address}).items():
        monkeypatch.setenv(name, value)
    return lambda line, **variables: CliRunner().invoke(cli, line.split(), env=variables)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("node drain n1 -n staging", "applies to all namespaces"),
        ("-n staging cluster snapshot prune", "applies to all namespaces"),
        ("context use web -n staging", "cloudless login -n NAME"),
        ("workload scale web 3 --replicas 5", "REPLICAS is 3, but --replicas is 5"),
        ("cluster snapshot save --key-file key", "require FILE"),
        ("cluster snapshot save --unencrypted", "require FILE"),
        ("cluster snapshot save backup --unencrypted --key-file key", "cannot be combined"),
        ("cluster upgrade --finish --to 9.0.0 --yes", "require `--check`"),
        ("registry login registry.invalid -u ann --password-stdin --file key --no-check", "cannot be combined"),
        ("login --token secret --coordinator-identity .", "cannot be combined"),
        ("login --as one --context other", "--as is one, but --context is other"),
    ],
)
def test_an_option_that_cannot_take_effect_is_rejected_before_any_request(coordinator, run, line, message):
    result = run(line)
    assert (result.exit_code, coordinator.requests) == (2, [])
    assert message in result.stderr


@pytest.mark.parametrize("line", ["identity list -n staging", "workload logs web -o json"])
def test_an_option_that_is_harmless_to_ignore_only_causes_a_warning(coordinator, run, line):
    result = run(line)
    assert (result.exit_code, result.stderr.count("has no effect on this command")) == (0, 1)


@pytest.mark.parametrize(
    ("line", "stopped"),
    [
        ("-n staging task stop web", ["web-0-bbbb"]),
        ("-n staging task stop db", []),
        ("-n staging task stop db-0-cccc", []),
        ("task stop db", ["db-0-cccc"]),
    ],
)
def test_the_namespace_option_protects_the_tasks_of_other_namespaces(coordinator, run, line, stopped):
    assert run(f"{line} --no-wait").exit_code == (0 if stopped else 4)
    assert [request.task_id for request in sent(coordinator, rpc_catalog.STOP_TASK)] == stopped


def test_a_complete_task_id_overrides_the_namespace_variable(run):
    assert run("task stop db-0-cccc --no-wait", CLOUDLESS_NAMESPACE="staging").exit_code == 0


@pytest.mark.parametrize(("role", "bound"), [("operator", ["team-a"]), ("admin", ["team-a"]), ("agent", [])])
def test_the_namespace_option_binds_a_token_also_before_the_command(coordinator, run, role, bound):
    run(f"-n team-a token create --role {role}")  # a real coordinator rejects a bound admin
    assert sent(coordinator, rpc_catalog.CREATE_TOKEN)[0].namespaces == bound


def test_the_namespace_variable_does_not_bind_a_token_and_causes_a_warning(coordinator, run):
    result = run("token create --role operator", CLOUDLESS_NAMESPACE="team-a")
    assert sent(coordinator, rpc_catalog.CREATE_TOKEN)[0].namespaces == []
    assert "the token is valid for all namespaces; use `--bind team-a` to restrict it" in result.stderr


def test_events_are_filtered_by_the_namespace_option_before_the_limit(coordinator, run):
    subjects = ["workload/staging/web", "task/web-0-bbbb", "volume/staging/data", "task/web-0-aaaa", "node/staging"]
    subjects.append("workload/staging-2/web")
    coordinator.answer(rpc_catalog.LIST_EVENTS, event_pb2.ListEventsResponse(events=[{"subject": s} for s in subjects]))

    def listed(options, **variables):
        return [event["subject"] for event in json.loads(run(f"events -o json {options}", **variables).stdout)]

    assert listed("-n staging") == subjects[:3]
    assert listed("-n staging --limit 2") == subjects[1:3]
    assert listed("--limit 0") == []
    assert listed("", CLOUDLESS_NAMESPACE="staging") == subjects
    listed("-n staging --subject volume/data")
    assert coordinator.requests[-1].subject == "volume/staging/data"


def test_followed_events_are_filtered_by_the_namespace_option(coordinator, run):
    changes = [{"record": {"event": {"id": id, "subject": f"task/{id}"}}} for id in (*TASKS, "deleted")]
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse())
    coordinator.answer(rpc_catalog.WATCH, [event_pb2.WatchResponse(changes=changes), Denied("end of the test")])
    assert run("events --follow -n staging -o name").stdout == "event/web-0-bbbb\n"


@pytest.mark.parametrize(
    ("bound", "option", "tasks"),
    [
        (["staging"], "", ["web-0-bbbb"]),
        (["staging", "prod"], "", ["web-0-bbbb", "web-0-aaaa", "db-0-cccc"]),
        (["staging", "prod"], "-n staging", ["web-0-bbbb"]),
    ],
)
def test_a_bound_operator_describes_a_node_with_the_tasks_of_their_namespaces(coordinator, run, bound, option, tasks):
    coordinator.answer(rpc_catalog.WHO_AM_I, identity_pb2.WhoAmIResponse(namespaces=bound))
    described = json.loads(run(f"node describe h1 -o json {option}").stdout)
    assert [task["desired"]["id"] for task in described["tasks"]] == tasks
    assert {request.namespace for request in sent(coordinator, rpc_catalog.LIST_TASKS)} <= set(bound)
    assert sent(coordinator, rpc_catalog.LIST_EVENTS) == []
    assert "not shown because your identity is restricted to specific namespaces" in run("node describe h1").stderr


def test_a_wait_timeout_implies_waiting(coordinator, run):
    run("workload rollout status web")
    assert len(sent(coordinator, rpc_catalog.GET_ROLLOUT)) == 1
    run("workload rollout status web --wait-timeout 0.1")
    assert len(sent(coordinator, rpc_catalog.GET_ROLLOUT)) > 2


def test_no_wait_overrides_a_wait_timeout(coordinator, run):
    run("workload scale web 2 --no-wait --wait-timeout 0.1")
    assert sent(coordinator, rpc_catalog.GET_ROLLOUT) == []
    run("workload scale web 2")
    assert sent(coordinator, rpc_catalog.GET_ROLLOUT) != []


def test_a_tail_of_zero_requests_no_earlier_output(coordinator, run):
    run("workload logs web --tail 0")
    assert sent(coordinator, rpc_catalog.READ_LOGS)[0].since_s == pytest.approx(0.001)


def test_init_writes_the_namespace_option_but_not_the_variable(run):
    line = "workload init web --image nginx -f -"
    assert yaml.safe_load(run(f"{line} -n shop").stdout)["metadata"] == {"name": "web", "namespace": "shop"}
    assert yaml.safe_load(run(line, CLOUDLESS_NAMESPACE="shop").stdout)["metadata"] == {"name": "web"}


def test_login_stores_the_identity_in_the_named_context(run, monkeypatch):
    monkeypatch.setattr(login, "sign_in", lambda file, context, *_, **__: context)
    assert json.loads(run("login --context prod --token secret --name ann -o json").stdout)["context"] == "prod"


def test_logout_from_another_cluster_keeps_the_current_context(coordinator, run):
    run("context use web")
    result = run(f"logout -c {coordinator.address}")
    assert (result.exit_code, ContextFile().load().current) == (2, "web")


@pytest.mark.parametrize("kind", ["secret", "config"])
def test_setting_a_value_names_the_paths_that_its_rollout_discards(coordinator, run, tmp_path, kind):
    method = getattr(rpc_catalog, f"SET_{kind.upper()}")
    coordinator.answer(method, lambda request: method.response(version=2, created=True, workloads=["web"]))
    tasks = workload_pb2.ListTasksResponse(tasks=[{"observed": {"ephemeral_paths": ["/data"]}}])
    coordinator.answer(rpc_catalog.LIST_TASKS, lambda request: tasks)
    (tmp_path / "value").write_text("new")
    result = run(f"{kind} set key -f value")
    assert (
        result.exit_code,
        "workload/web: this rollout discards the data in the VOLUME paths that the image declares: /data"
        in result.stderr,
    ) == (0, True)


def test_scaling_to_zero_waits_until_the_tasks_on_reachable_nodes_have_stopped(coordinator, run):
    outcomes = iter(({"state": "pending", "reason": "stopping"}, {"state": "succeeded"}))

    def get_rollout(request):
        return workload_pb2.GetRolloutResponse(outcome={"generation": 1, **next(outcomes)})

    coordinator.answer(rpc_catalog.GET_ROLLOUT, get_rollout)
    result = run("workload scale web 0 --wait")
    assert (result.exit_code, len(sent(coordinator, rpc_catalog.GET_ROLLOUT))) == (0, 2)
