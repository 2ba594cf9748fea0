"""What `compose up` and `plan` find out and refuse before anything changes."""

import pytest

from cloudless.adapters.host.procfs import boot_id
from cloudless.client.compose import project_apply, up
from cloudless.client.progress import reporting_to
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.convert.placement import NODE_LABEL
from cloudless.core.compose.names import to_hashed_name
from cloudless.errors import Conflict, Denied, FieldViolation, RolloutFailed
from cloudless.rpc.v1 import artifact_pb2, node_pb2, objects_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import accept_manifests, has_written, hold, service, write
from tests.unit.cli.compose.up_fixtures import plan


def node(name, **info):
    return node_pb2.Node(id=name, info=objects_pb2.NodeInfo(**info))


def test_an_absolute_path_is_of_the_node_that_has_the_service_else_of_this_machine_else_of_the_only_one(coordinator):
    write({"db": {"image": "x", "volumes": ["/srv/db:/db"]}})
    nodes = node("far"), node("here", boot_id=boot_id())
    assert plan(coordinator, *nodes)["db"]["placement"]["nodeSelector"] == {NODE_LABEL: "here"}
    assert plan(coordinator, node("far"))["db"]["placement"]["nodeSelector"] == {NODE_LABEL: "far"}
    assert "must run on the node that has this path" in plan(coordinator, node("far"), node("farther"))
    hold(coordinator, service("db", placement={"node_selector": {NODE_LABEL: "far"}}))
    assert plan(coordinator, *nodes)["db"]["placement"]["nodeSelector"] == {NODE_LABEL: "far"}


def test_ports_are_the_tasks_own_where_no_node_can_publish(coordinator):
    write({"web": {"image": "x", "ports": ["81:80"]}})
    plain = node("a", network={"plain": True})
    assert plan(coordinator, plain)["web"]["ports"][0]["hostPort"] == 81
    assert plan(coordinator, plain, node("b"))["web"]["ports"][0]["publish"] == 81


def test_a_plan_is_made_without_what_is_not_there_yet(coordinator, folder):
    web = {"build": ".", "secrets": ["key"], "configs": ["conf"], "volumes": [".:/src:ro"]}
    write({"web": web}, secrets={"key": {"external": True}}, configs={"conf": {"content": "a"}})
    spec = plan(coordinator)["web"]
    assert (spec["secrets"], spec["files"], "folder" in spec["volumes"][0]) == ([], [{"path": "/conf"}], False)
    done = run(coordinator, "compose", "plan")
    assert done.exit_code == 1
    assert done.stdout.splitlines()[:3] == [
        "image shop-web would be built",
        f"{folder} would be pushed",
        "config conf would be stored",
    ]
    assert "cloudless secret set key -n shop" in done.stderr


@pytest.mark.parametrize(
    ("secret", "words"),
    [
        ({"external": True}, "external secret not found in the cluster"),
        ({"file": "empty"}, "the value is empty, so it cannot be stored as a secret or config"),
    ],
)
def test_a_secret_that_cannot_be_had_is_refused_before_the_build(coordinator, folder, secret, words):
    (folder / "empty").touch()
    write({"web": {"build": ".", "secrets": ["key"]}}, secrets={"key": secret})
    done = run(coordinator, "compose", "up")
    assert (done.exit_code, has_written(coordinator)) == (2, False)
    assert f"compose.yaml:7: secret key: {words}" in done.stderr


@pytest.mark.parametrize(
    ("project", "words"), [("", "does not belong to this project"), ("blog", "contains project blog")]
)
def test_no_workload_of_somebody_else_is_taken_over(coordinator, project, words):
    write({"web": {"image": "x"}})
    hold(coordinator, service("web", project))
    done = run(coordinator, "compose", "up")
    assert (done.exit_code, has_written(coordinator)) == (5, False)
    assert words in done.stderr


def test_a_port_that_a_coordinator_refuses_is_laid_to_its_line(coordinator):
    taken = {"shop/a": "spec.ports[1].publish", "shop/b": "spec.ports[0].publish"}
    problems = [FieldViolation(field, "it is taken", workload=workload) for workload, field in taken.items()]
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, Conflict("it is taken", problems=problems))
    write({"a": {"build": ".", "ports": ["81:1", "8080:2"]}, "b": {"image": "x", "ports": ["81:1"]}})
    done = run(coordinator, "compose", "up")
    assert (done.exit_code, has_written(coordinator)) == (5, False)
    assert [line.strip() for line in done.stderr.splitlines() if "taken" in line] == [
        "error: compose.yaml:6: services.a.ports[1]: it is taken",
        "compose.yaml:10: services.b.ports[0]: it is taken",
    ]
    assert "--port FROM=TO" in done.stderr


def test_problems_with_a_workload_are_mapped_to_lines_without_more_requests(coordinator):
    problems = [
        FieldViolation("spec.ports[1].publish", "is taken", "shop/a"),
        FieldViolation("spec.hostPid", "is denied", "shop/b"),
    ]
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, Conflict("rejected", hint="ask an admin", problems=problems))
    write({"a": {"image": "x", "ports": ["81:1", "8080:2"]}, "b": {"image": "x", "pid": "host"}})
    done = run(coordinator, "compose", "up")
    assert (done.exit_code, has_written(coordinator)) == (5, False)
    assert [line.strip() for line in done.stderr.splitlines() if ": is " in line] == [
        "error: compose.yaml:6: services.a.ports[1]: is taken",
        "compose.yaml:9: services.b.pid: is denied",
    ]
    assert "--port FROM=TO" in done.stderr
    assert "ask an admin" in done.stderr
    assert sum(isinstance(request, workload_pb2.ApplyWorkloadRequest) for request in coordinator.requests) == 1


def test_what_is_denied_is_laid_to_its_service(coordinator):
    denied = Denied("not here", hint="ask an admin", problems=[FieldViolation("", "not here", workload="shop/b")])
    coordinator.answer(
        rpc_catalog.APPLY_WORKLOAD,
        lambda request: denied if "privileged" in request.manifest else accept_manifests(request),
    )
    write({"a": {"image": "x"}, "b": {"image": "x", "privileged": True}})
    done = run(coordinator, "compose", "up")
    assert done.exit_code == 6
    assert done.stderr.splitlines()[-2:] == ["error: services.b: not here", "hint: ask an admin"]


def test_a_build_without_docker_says_what_to_do(coordinator):
    write({"web": {"build": "."}})
    assert "install Docker" in run(coordinator, "compose", "up").stderr
    assert run(coordinator, "compose", "up", "--no-build").exit_code == 4


@pytest.mark.parametrize(("web", "is_told"), [({}, True), ({"build": "."}, False), ({"pull_policy": "always"}, False)])
def test_a_pushed_image_that_is_no_longer_built_is_named(coordinator, web, is_told):
    def judge(request):
        return accept_manifests(request) if request.dry_run else Denied("this is far enough")

    pushed = artifact_pb2.Artifact(kind=objects_pb2.ARTIFACT_KIND_IMAGE, name="x:latest", node_ids=["n1"])
    coordinator.answer(rpc_catalog.LIST_ARTIFACTS, artifact_pb2.ListArtifactsResponse(artifacts=[pushed]))
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, judge)
    write({"web": {"image": "x", **web}})
    said = run(coordinator, "compose", "up").stderr
    assert "far enough" in said
    assert ("the service uses the copy of image x that was pushed" in said) is is_told


def test_a_cluster_without_docker_is_refused_before_the_build(coordinator):
    write({"web": {"build": "."}})
    bare = node("a", executors=["process"])
    plan(coordinator, bare)
    assert "warning: containers cannot run because no node has Docker" in run(coordinator, "compose", "plan").stderr
    done = run(coordinator, "compose", "up")
    assert (done.exit_code, has_written(coordinator), "building" in done.stderr) == (2, False, False)
    assert "containers cannot run because no node has Docker" in done.stderr
    assert "CLOUDLESS_DOCKER_HOST" in done.stderr
    plan(coordinator, bare, node("b", executors=["process", "docker"]))
    assert "building web" in run(coordinator, "compose", "up").stderr


@pytest.mark.parametrize(("state", "code"), [("RUNNING", 0), ("COMPLETED", 0), ("FAILED", 10)])
@pytest.mark.parametrize(("path", "shown"), [("data", "./data"), ("a+b", "{folder}/a+b")])
def test_kept_files_are_listed_once_in_every_task_state(coordinator, folder, monkeypatch, state, code, path, shown):
    volume = to_hashed_name(f"dir-{path}")

    def task(name):
        warning = f"volume {volume} keeps its own, not pushed folder {volume}: {name}"
        said = {"message": f"exit code 0; {warning}", "folder_warning": warning}
        return workload_pb2.Task(state=state, desired={"id": name}, observed=said)

    def start(*_):
        tasks.append(task("new"))
        if code:
            raise RolloutFailed("it has failed")

    tasks = [task("old")]
    coordinator.answer(rpc_catalog.LIST_TASKS, lambda _: workload_pb2.ListTasksResponse(tasks=tasks))
    monkeypatch.setattr(up, "upload_folders", lambda *_, **__: [])
    monkeypatch.setattr(up, "wait_for_services", start)
    write({"web": {"image": "x", "volumes": [f"./{path}:/data"]}})
    done = run(coordinator, "compose", "up", "-d")
    assert done.exit_code == code
    assert [one for one in done.stderr.splitlines() if "keeps" in one] == [
        f"warning: volume {shown.format(folder=folder)} keeps its own, not pushed folder {folder}/{path}: new"
    ]


@pytest.mark.parametrize(("outdated", "expected"), [(True, "secrets or configs"), (False, "secrets")])
def test_a_new_secret_version_is_reported_once(outdated, expected):
    result, events = workload_pb2.ApplyResult(action="changed", changed_fields=["args", "secrets[].version"]), []
    with reporting_to(events.append):
        project_apply._report_result("app", result, (), outdated=outdated)
    assert [event.message for event in events] == [f"app changed: command, {expected}"]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        (["image", "image (pushed)"], "image"),
        (["env", "resources.limits.memory", "readinessProbe.period"], "environment, mem_limit, healthcheck"),
        (["volumes[].folder (pushed)", "preDeploy[].image (pushed)", "ingress"], "mounted files, pre_start, ingress"),
    ],
)
def test_changes_are_reported_as_compose_keys(fields, expected):
    result, events = workload_pb2.ApplyResult(action="changed", changed_fields=fields), []
    with reporting_to(events.append):
        project_apply._report_result("app", result, (), outdated=False)
    assert [event.message for event in events] == [f"app changed: {expected}"]


@pytest.mark.parametrize(("arguments", "has_hint"), [((), True), (("-n", "shop"), False)])
def test_a_forbidden_project_namespace_suggests_a_project_name(coordinator, compose, arguments, has_hint):
    denial = Denied("user ann is restricted to blog and cannot access shop")
    coordinator.answer(rpc_catalog.LIST_WORKLOADS, denial.with_reason("namespace-forbidden"))
    write({"web": {"image": "x"}})
    for command in ("up", "ps"):
        stderr = run(coordinator, "compose", *arguments, command).stderr
        assert "cannot access shop" in stderr
        assert ("-p NAME" in stderr) is has_hint


@pytest.mark.parametrize(
    ("key", "value"),
    [("network_mode", "service:vnp"), ("links", ["vnp"]), ("volumes_from", ["vnp"]), ("depends_on", ["vnp"])],
)
def test_an_undefined_service_is_reported_under_the_key_that_names_it(compose, key, value):
    write({"web": {"image": "x", key: value}})
    assert f"services.web.{key}: service vnp is not defined" in compose("up", "-d", code=2).stderr
