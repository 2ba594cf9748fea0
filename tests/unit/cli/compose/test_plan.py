"""What `compose plan` says of folders, configuration files and secrets, which a coordinator's plan does not see."""

import json

import pytest

from cloudless.client.compose import folder_versions
from cloudless.client.operations.artifacts.artifact_index import read_folder
from cloudless.client.transport import rpc_catalog
from cloudless.core.artifacts.index_encoding import digest_of, encode_index
from cloudless.core.compose.names import to_hashed_name
from cloudless.errors import Denied, NotFound
from cloudless.rpc.v1 import artifact_pb2, objects_pb2, secret_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import has_written, hold, service, specs, write


@pytest.fixture(autouse=True)
def project(coordinator, folder, monkeypatch):
    """All is in the cluster as the files have it."""

    def plan(request):
        plans = [{"namespace": "shop", "name": name, "action": "unchanged"} for name in specs(request.manifest)]
        return workload_pb2.PlanWorkloadResponse(workloads=plans)

    (folder / "site").mkdir()
    for name in ("site/index.html", "conf", "key"):
        (folder / name).write_text("one")
    services = {
        "web": {"image": "x", "volumes": ["./site:/site:ro"]},
        "front": {"image": "x", "depends_on": {"web": {"condition": "service_started", "restart": True}}},
        "proxy": {"image": "x", "configs": ["conf"]},
        "db": {"image": "x", "secrets": ["key"]},
    }
    hold(coordinator, *map(service, ("web", "front", "proxy", "db")))
    write(services, configs={"conf": {"file": "conf"}}, secrets={"key": {"file": "key"}})
    index = read_folder(folder / "site").index
    digest = digest_of(encode_index(index))
    site = artifact_pb2.Artifact(kind=objects_pb2.ARTIFACT_KIND_FOLDER, name=to_hashed_name("dir-site"), digest=digest)
    coordinator.answer(rpc_catalog.LIST_ARTIFACTS, artifact_pb2.ListArtifactsResponse(artifacts=[site]))
    coordinator.answer(rpc_catalog.LIST_SECRETS, secret_pb2.ListSecretsResponse(secrets=[{"name": "key"}]))
    coordinator.answer(rpc_catalog.LIST_CONFIGS, secret_pb2.ListConfigsResponse(configs=[{"name": "conf"}]))
    configs = {"conf": secret_pb2.GetConfigResponse(value=b"one")}
    coordinator.answer(rpc_catalog.GET_CONFIG, lambda request: configs.get(request.name, NotFound("no such config")))
    monkeypatch.setattr(folder_versions, "read_index", lambda *_: index)
    coordinator.answer(rpc_catalog.COMPARE_SECRET, Denied("a viewer cannot compare secrets"))
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, plan)


@pytest.mark.parametrize(
    ("edited", "changed"), [("other", []), ("site/index.html", ["web", "front"]), ("conf", ["proxy"])]
)
def test_an_edited_file_changes_the_services_that_have_it(coordinator, folder, edited, changed):
    (folder / edited).write_text("two")
    done = run(coordinator, "compose", "plan", "-o", "json", "front", "proxy")
    actions = {one["name"]: one["action"] for one in json.loads(done.stdout)}
    assert actions == dict.fromkeys(("web", "front", "proxy"), "unchanged") | dict.fromkeys(changed, "changed")
    assert (done.exit_code, has_written(coordinator)) == (int(bool(changed)), False)


def test_a_service_with_a_secret_may_change(coordinator):
    done = run(coordinator, "compose", "plan", "db")
    assert done.stdout.splitlines()[:2] == [
        "cannot check whether secret key has changed; it would be updated if it has",
        "db may change",
    ]
    assert (done.exit_code, has_written(coordinator)) == (1, False)


@pytest.mark.parametrize(("is_equal", "action", "code"), [(True, "unchanged", 0), (False, "changed", 1)])
def test_a_secret_is_compared_if_the_cluster_supports_it(coordinator, is_equal, action, code):
    coordinator.answer(rpc_catalog.COMPARE_SECRET, secret_pb2.CompareSecretResponse(equal=is_equal))
    done = run(coordinator, "compose", "plan", "-o", "json", "db")
    assert ([plan["action"] for plan in json.loads(done.stdout)], done.exit_code) == ([action], code)


def test_a_secret_that_is_not_stored_yet_changes_its_service(coordinator):
    coordinator.answer(rpc_catalog.LIST_SECRETS, secret_pb2.ListSecretsResponse())
    assert "db would be changed" in run(coordinator, "compose", "plan", "db").stdout


@pytest.mark.parametrize("changes_template", [True, False])
def test_the_plan_shows_the_services_that_restart_with_a_changed_dependency(coordinator, changes_template):
    web = {"namespace": "shop", "name": "web", "action": "changed", "changes_template": changes_template}
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[web]))
    assert ("front would be restarted" in run(coordinator, "compose", "plan", "web").stdout) is changes_template


def test_the_plan_has_the_words_and_keys_of_compose(coordinator):
    fields = [
        {"path": "env", "before": '{"MODE": "a"}', "after": '{"MODE": "b"}'},
        {"path": "resources.limits.memory", "before": "0Mi", "after": "1Gi"},
        {"path": "readinessProbe", "before": "null", "after": '{"initialDelay": 0}'},
    ]
    starts = [{"slot": slot, "node_id": "n1"} for slot in (0, 1)]
    unplaced = [{"slot": 2, "text": "no node fits the task"}]
    plans = [
        {"name": "web", "action": "changed", "starts": starts, "unplaced": unplaced},
        {"name": "front", "action": "unchanged"},
        {"name": "proxy", "action": "changed", "changes_template": True, "starts": starts, "fields": fields},
    ]
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=plans))
    assert run(coordinator, "compose", "plan", "front", "proxy").stdout.splitlines() == [
        "web would be changed",
        "  2 containers would start on n1",
        "  1 container could not start: no node fits the container",
        "proxy would be changed",
        '  environment.MODE: "a" -> "b"',
        "  mem_limit: none -> 1Gi",
        "  healthcheck: changed; use `-o wide` to show the values",
        "  its containers would be replaced",
        "this is only a plan; nothing has been changed yet",
    ]


def test_a_plan_without_changes_is_one_line(coordinator):
    assert run(coordinator, "compose", "plan", "proxy").stdout == "plan: nothing would change\n"


def test_overwritten_console_edits_are_reported(coordinator):
    edits = [{"field": "env.MODE", "edited_by": "person/ann"}]
    plan = {"namespace": "shop", "name": "web", "action": "changed", "overwritten_edits": edits}
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[plan]))
    assert "environment.MODE was edited in the console by ann," in run(coordinator, "compose", "plan", "web").stdout
    (document,) = json.loads(run(coordinator, "compose", "plan", "web", "-o", "json").stdout)
    assert document["overwrittenEdits"] == [{"field": "env.MODE", "editedBy": "person/ann"}]
