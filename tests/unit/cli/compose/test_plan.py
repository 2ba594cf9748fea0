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
        "workload/shop/db may change",
    ]
    assert (done.exit_code, has_written(coordinator)) == (1, False)


@pytest.mark.parametrize(("is_equal", "action", "code"), [(True, "unchanged", 0), (False, "changed", 1)])
def test_a_secret_is_compared_if_the_cluster_supports_it(coordinator, is_equal, action, code):
    coordinator.answer(rpc_catalog.COMPARE_SECRET, secret_pb2.CompareSecretResponse(equal=is_equal))
    done = run(coordinator, "compose", "plan", "-o", "json", "db")
    assert ([plan["action"] for plan in json.loads(done.stdout)], done.exit_code) == ([action], code)


def test_a_secret_that_is_not_stored_yet_changes_its_service(coordinator):
    coordinator.answer(rpc_catalog.LIST_SECRETS, secret_pb2.ListSecretsResponse())
    assert "workload/shop/db would be changed" in run(coordinator, "compose", "plan", "db").stdout


@pytest.mark.parametrize("changes_template", [True, False])
def test_the_plan_shows_the_services_that_restart_with_a_changed_dependency(coordinator, changes_template):
    web = {"namespace": "shop", "name": "web", "action": "changed", "changes_template": changes_template}
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[web]))
    assert ("front would be restarted" in run(coordinator, "compose", "plan", "web").stdout) is changes_template


@pytest.mark.parametrize(
    ("starts", "first_step"),
    [([], ""), ([{"slot": 0}], "; in the first step, tasks: 1 to start, 0 to stop, 0 pending")],
)
def test_the_summary_names_the_services_whose_tasks_are_replaced(coordinator, starts, first_step):
    proxy = {"namespace": "shop", "name": "proxy", "action": "changed", "changes_template": True, "starts": starts}
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[proxy]))
    assert f"(all tasks of proxy would be replaced{first_step})" in run(coordinator, "compose", "plan", "proxy").stdout


def test_overwritten_console_edits_are_reported(coordinator):
    edits = [{"field": "env.MODE", "edited_by": "person/ann"}]
    plan = {"namespace": "shop", "name": "web", "action": "changed", "overwritten_edits": edits}
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=[plan]))
    assert "env.MODE was edited in the console by person/ann" in run(coordinator, "compose", "plan", "web").stdout
    (document,) = json.loads(run(coordinator, "compose", "plan", "web", "-o", "json").stdout)
    assert document["overwrittenEdits"] == [{"field": "env.MODE", "editedBy": "person/ann"}]
