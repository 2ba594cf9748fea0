"""Names as people type them: as lists print them, cut short, misspelt, and half a name with TAB."""

import json

import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile
from cloudless.client.transport import rpc_catalog
from cloudless.errors import NotFound
from cloudless.rpc.v1 import (
    artifact_pb2,
    cluster_pb2,
    event_pb2,
    identity_pb2,
    node_pb2,
    objects_pb2,
    secret_pb2,
    volume_pb2,
    workload_pb2,
)
from tests.unit.cli.scripted_coordinator import FakeCoordinator
from tests.waiting import DEADLINE_S

TASKS = ["api-0-x1y2", "web-0-a1b2", "web-1-a1c3"]


def task(id, state="RUNNING"):
    desired = objects_pb2.TaskDesired(id=id, namespace="default", workload=id.partition("-")[0])
    return workload_pb2.Task(desired=desired, state=state)


@pytest.fixture
def coordinator(tmp_path, monkeypatch):
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    monkeypatch.setattr("cloudless.cli.options.name_completion.LOOKUP_TIMEOUT_S", DEADLINE_S)
    made = FakeCoordinator()
    monkeypatch.setenv("CLOUDLESS_COORDINATORS", made.address)
    names = [("default", "web"), ("default", "worker"), ("shop", "web")]
    records = [objects_pb2.WorkloadRecord(namespace=space, name=name) for space, name in names]
    workloads = [workload_pb2.Workload(record=record) for record in records]
    made.answer(rpc_catalog.LIST_WORKLOADS, workload_pb2.ListWorkloadsResponse(workloads=workloads))
    made.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse(nodes=[node_pb2.Node(id="node-1")]))
    made.answer(rpc_catalog.GET_NODE, lambda asked: node_pb2.GetNodeResponse(node=node_pb2.Node(id=asked.node_id)))
    made.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=[task(id) for id in TASKS]))

    def get_task(asked):
        if asked.task_id not in TASKS:
            raise NotFound(f"there is no task {asked.task_id}")
        return workload_pb2.GetTaskResponse(task=task(asked.task_id))

    made.answer(rpc_catalog.GET_TASK, get_task)
    yield made
    made.stop()


def run(*words, stdin=None):
    return CliRunner().invoke(cli, list(words), input=stdin)


def complete(*words):
    found = ShellComplete(cli, {}, "cloudless", "_CLOUDLESS_COMPLETE").get_completions(list(words[:-1]), words[-1])
    return [item.value for item in found]


def test_names_printed_by_a_list_are_accepted_as_arguments(coordinator):
    (name,) = run("node", "list", "-o", "name").stdout.split()
    assert run("node", "get", name, "-o", "name").stdout == "node/node-1\n"
    coordinator.answer(rpc_catalog.DELETE_WORKLOAD, workload_pb2.DeleteWorkloadResponse())
    names = run("workload", "list", "-o", "name").stdout.split()
    assert run("workload", "delete", *names, "--no-wait").exit_code == 0
    deleted = [(r.namespace, r.name) for r in coordinator.requests if "DeleteWorkload" in type(r).__name__]
    assert deleted == [("default", "web"), ("default", "worker"), ("shop", "web")]
    coordinator.answer(rpc_catalog.LIST_MEMBERS, cluster_pb2.ListMembersResponse())
    coordinator.answer(rpc_catalog.REMOVE_MEMBER, cluster_pb2.RemoveMemberResponse())
    assert run("cluster", "remove", "member/coordinator-3", "--yes").exit_code == 0
    removed = [r.coordinator_id for r in coordinator.requests if isinstance(r, cluster_pb2.RemoveMemberRequest)]
    assert removed == ["coordinator-3"]


def test_a_kind_without_a_name_does_not_mean_all(coordinator):
    run("task", "list", "--node", "node/", "-n", "namespace/")
    assert (coordinator.requests[0].node_id, coordinator.requests[0].namespace) == ("node/", "namespace/")


def test_printed_identities_are_accepted_as_arguments(coordinator):
    coordinator.answer(rpc_catalog.REVOKE_IDENTITY, identity_pb2.RevokeIdentityResponse())
    assert run("identity", "revoke", "identity/agent/a1", "identity/agent/a2").exit_code == 0
    assert [(r.kind, r.name) for r in coordinator.requests] == [("agent", "a1"), ("agent", "a2")]
    for wrong in (["identity/agent/a1", "identity/person/ann"], ["agent"], ["robot", "x"], ["identity/agent/"]):
        assert run("identity", "revoke", *wrong).exit_code == 2, wrong


def test_workloads_are_deleted_by_their_manifest_though_it_is_no_longer_valid(coordinator, tmp_path):
    coordinator.answer(rpc_catalog.DELETE_WORKLOAD, workload_pb2.DeleteWorkloadResponse())
    manifest = "metadata: {name: web}\nspec: {of: before}\n---\nmetadata: {name: api, namespace: shop}\n"
    assert run("workload", "delete", "-f", "-", "web", "--no-wait", stdin=manifest).exit_code == 0
    assert [(r.namespace, r.name) for r in coordinator.requests] == [("default", "web"), ("shop", "api")]
    assert "metadata.name" in run("workload", "delete", "-f", "-", stdin="metadata: {}").stderr
    assert run("workload", "delete").exit_code == 2
    assert run("workload", "delete", "a", "b", "--if-revision", "3").exit_code == 2


@pytest.mark.parametrize(
    ("words", "method", "response"),
    [
        (("workload", "delete", "--no-wait"), rpc_catalog.DELETE_WORKLOAD, workload_pb2.DeleteWorkloadResponse()),
        (("secret", "delete"), rpc_catalog.DELETE_SECRET, secret_pb2.DeleteSecretResponse()),
        (("volume", "delete", "--yes"), rpc_catalog.DELETE_VOLUME, volume_pb2.DeleteVolumeResponse()),
        (("node", "cordon"), rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse()),
        (("node", "drain", "--no-wait"), rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse()),
        (("node", "remove"), rpc_catalog.REMOVE_NODE, node_pb2.RemoveNodeResponse()),
        (("token", "revoke"), rpc_catalog.REVOKE_TOKEN, identity_pb2.RevokeTokenResponse()),
        (("identity", "revoke", "agent"), rpc_catalog.REVOKE_IDENTITY, identity_pb2.RevokeIdentityResponse()),
        (("task", "stop", "--no-wait"), rpc_catalog.STOP_TASK, workload_pb2.StopTaskResponse()),
    ],
)
def test_a_name_that_is_not_there_does_not_keep_the_others_from_being_done(coordinator, words, method, response):
    def answer(request):
        name = next(str(getattr(request, key)) for key in ("name", "node_id", "id", "task_id") if hasattr(request, key))
        return NotFound(f"there is no {name}") if "gone" in name else response

    coordinator.answer(method, answer)
    coordinator.answer(rpc_catalog.GET_TASK, workload_pb2.GetTaskResponse())
    coordinator.answer(rpc_catalog.GET_VOLUME, volume_pb2.GetVolumeResponse())
    for listing in (rpc_catalog.LIST_VOLUMES, rpc_catalog.LIST_VOLUME_BACKUPS):
        coordinator.answer(listing, listing.response())
    ended = run(*words, "a1", "gone1", "b2", "gone2", "c3")
    assert ended.exit_code == 4
    assert [line.partition(" ")[0].rpartition("/")[2] for line in ended.stdout.splitlines()] == ["a1", "b2", "c3"]
    assert ["there is no gone1" in ended.stderr, "there is no gone2" in ended.stderr] == [True, True]


def test_the_beginning_of_a_task_id_is_enough(coordinator):
    assert run("task", "get", "web-0", "-o", "name").stdout == "task/web-0-a1b2\n"
    assert run("task", "get", "task/web-0-a1b2", "-o", "name").stdout == "task/web-0-a1b2\n"
    several = run("task", "get", "web")
    assert several.exit_code == 5
    assert "task ID prefix web is ambiguous; it matches 2 tasks: web-0-a1b2, web-1-a1c3" in several.stderr
    assert run("task", "get", "db").exit_code == 4


def test_a_misspelt_name_is_answered_with_the_nearest(coordinator):
    coordinator.answer(
        rpc_catalog.EXPLAIN_WORKLOAD, NotFound("there is no workload default/wokrer", hint="see the list")
    )
    refused = run("workload", "explain", "wokrer")
    assert refused.exit_code == 4
    assert "did you mean worker? see the list" in refused.stderr
    coordinator.answer(rpc_catalog.EXPLAIN_WORKLOAD, NotFound("workload worker has no version 9"))
    assert "did you mean" not in run("workload", "explain", "worker").stderr


@pytest.fixture
def shop(coordinator):
    """Make every kind of object exist under the name `db`, but only in the namespace `shop`."""

    def in_shop(response):
        return lambda request: response if request.namespace in ("", "shop") else type(response)()

    spaces = [{"settings": {"name": name}} for name in ("default", "shop", "team")]
    coordinator.answer(rpc_catalog.LIST_NAMESPACES, cluster_pb2.ListNamespacesResponse(namespaces=spaces))
    coordinator.answer(rpc_catalog.WHO_AM_I, identity_pb2.WhoAmIResponse())
    db = {"namespace": "shop", "name": "db"}
    for method, response in (
        (rpc_catalog.LIST_WORKLOADS, workload_pb2.ListWorkloadsResponse(workloads=[{"record": db}])),
        (rpc_catalog.LIST_VOLUMES, volume_pb2.ListVolumesResponse(volumes=[db])),
        (rpc_catalog.LIST_SECRETS, secret_pb2.ListSecretsResponse(secrets=[db])),
        (rpc_catalog.LIST_ARTIFACTS, artifact_pb2.ListArtifactsResponse(artifacts=[db])),
    ):
        coordinator.answer(method, in_shop(response))
    for name in ("GET_WORKLOAD", "GET_ROLLOUT", "LIST_REVISIONS", "GET_VOLUME", "DELETE_SECRET", "DELETE_ARTIFACT"):
        coordinator.answer(getattr(rpc_catalog, name), NotFound("default/db does not exist"))
    return coordinator


@pytest.mark.parametrize(
    "line",
    [
        "workload history db",
        "workload history default/db",
        "workload get db -n team",
        "volume get db",
        "secret delete db",
        "image delete db --yes",
    ],
)
def test_a_name_in_another_namespace_is_suggested(shop, line):
    result = run(*line.split())
    assert result.exit_code == 4
    assert "did you mean shop/db (`--namespace shop`)?" in result.stderr


@pytest.mark.parametrize(
    ("bound", "subject", "hint"),
    [
        ([], "workload/db", "workload default/db does not exist; did you mean shop/db (`--namespace shop`)?\n"),
        ([], "workload/shop/db", ""),
        ([], "node/h2", ""),
        (["shop"], "workload/shop/db", ""),
        (["shop"], "node/h2", "the events of node/h2 are hidden, because you can only access these namespaces: shop\n"),
        (
            ["shop"],
            "workload/db",
            "the events of workload/default/db are hidden, because you can only access these namespaces: shop; "
            "did you mean shop/db (`--namespace shop`)?\n",
        ),
    ],
)
def test_an_empty_list_of_events_is_explained(shop, bound, subject, hint):
    shop.answer(rpc_catalog.WHO_AM_I, identity_pb2.WhoAmIResponse(namespaces=bound))
    shop.answer(rpc_catalog.LIST_EVENTS, event_pb2.ListEventsResponse())
    result = run("events", "--subject", subject)
    assert (result.exit_code, result.stdout, result.stderr) == (0, "", f"{hint}no events\n")
    assert not bound or "default" not in {getattr(request, "namespace", "") for request in shop.requests}


def test_a_restricted_user_searches_only_the_allowed_namespaces(shop):
    shop.answer(rpc_catalog.WHO_AM_I, identity_pb2.WhoAmIResponse(namespaces=["team"]))
    assert "shop" not in run("workload", "get", "db", "-n", "team").stderr
    assert {getattr(request, "namespace", "team") for request in shop.requests} == {"team"}


@pytest.mark.parametrize("group", ["workload", "task"])
def test_an_option_of_an_executed_command_needs_a_separator(group):
    result = run(group, "exec", "web", "ls", "-l")
    assert result.exit_code == 2
    assert "put `--` before that command" in result.stderr


@pytest.mark.extended
def test_names_are_completed(coordinator):
    assert complete("workload", "logs", "w") == ["web", "worker"]
    assert complete("workload", "delete", "web", "w") == ["worker"]
    assert complete("workload", "get", "workload/wo") == ["workload/worker"]
    assert complete("task", "exec", "web-0") == ["web-0-a1b2"]
    assert complete("node", "drain", "") == ["node-1"]
    coordinator.stop()
    assert complete("node", "drain", "") == []


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("-n s", ["shop"]),
        ("workload list --namespace ", ["default", "shop"]),
        ("token create --bind s", ["shop"]),
        ("--context ", ["prod"]),
        ("task list --node ", ["node-1"]),
        ("volume move data --to ", ["node-1"]),
        *((f"volume {verb} data --node ", ["node-1"]) for verb in ("import", "adopt", "delete")),
    ],
)
def test_names_are_completed_after_options(coordinator, tmp_path, line, names):
    ContextFile(tmp_path).save(ContextConfig().with_context(Context(name="prod", coordinators=("a:1",)), current=False))
    spaces = [{"settings": {"name": name}} for name in ("default", "shop")]
    coordinator.answer(rpc_catalog.LIST_NAMESPACES, cluster_pb2.ListNamespacesResponse(namespaces=spaces))
    assert complete(*line.split(" ")) == names


def test_events_of_a_workload_are_found_without_its_namespace(coordinator):
    coordinator.answer(rpc_catalog.LIST_EVENTS, event_pb2.ListEventsResponse())
    for subject in ("workload/web", "workload/shop/web", "node/node-1", ""):
        run("events", "--subject", subject)
    asked = [request.subject for request in coordinator.requests if isinstance(request, event_pb2.ListEventsRequest)]
    assert asked == ["workload/default/web", "workload/shop/web", "node/node-1", ""]


def test_a_drain_that_does_not_end_says_which_tasks_are_left_and_why(coordinator):
    node = node_pb2.Node(id="node-1", tasks_live=1, phase="DRAINING")
    coordinator.answer(rpc_catalog.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=node))
    coordinator.answer(rpc_catalog.GET_NODE, node_pb2.GetNodeResponse(node=node))
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=[task("web-0-a1b2")]))
    verdict = workload_pb2.ExplainWorkloadResponse(verdict="1 task has no node: memory", waiting=["a replacement"])
    coordinator.answer(rpc_catalog.EXPLAIN_WORKLOAD, verdict)
    late = run("node", "drain", "node-1", "--wait", "--wait-timeout", "0.01")
    assert late.exit_code == 3
    assert "web-0-a1b2 (RUNNING)" in late.stderr
    assert "web: 1 task has no node: memory; a replacement" in late.stderr
    left = iter([1, 1, 0])
    coordinator.answer(rpc_catalog.GET_NODE, lambda _: node_pb2.GetNodeResponse(node={"tasks_live": next(left)}))
    in_time = run("node", "drain", "node-1", "--wait")
    assert in_time.exit_code == 0
    assert in_time.stderr.count("web: 1 task has no node: memory; a replacement") == 1


def test_status_counts_what_was_asked_for(coordinator):
    status = cluster_pb2.GetStatusResponse(
        nodes_total=3, nodes_ready=1, nodes_offline=1, nodes_cordoned=1, tasks_running=2, tasks_total=2, tasks_wanted=6
    )
    coordinator.answer(rpc_catalog.GET_STATUS, status)
    said = run("cluster", "status").stdout
    assert "2 of 6 tasks run" in said
    assert "1 of 3 ready, 1 offline, 1 cordoned or drained" in said
    assert json.loads(run("cluster", "status", "-o", "json").stdout)["tasksTotal"] in (2, "2")


def test_problems_not_shown_by_the_node_phase_are_reported_once_for_all_nodes(coordinator):
    def node(id, **unable):
        return node_pb2.Node(
            id=id, info=objects_pb2.NodeInfo(unable={k.replace("_", "-"): v for k, v in unable.items()})
        )

    pis = [node(f"pi-{number}", limit_memory="turned off") for number in range(7)]
    others = [node("meek", limit_memory="x", limit_cpu="x")]
    coordinator.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse(nodes=[*pis, *others]))
    (short,) = run("node", "list").stderr.splitlines()
    assert short.startswith(
        "warning: process tasks that set `resources.limits.memory` are not scheduled on nodes that cannot enforce "
        "memory limits (pi-0, pi-1, pi-2, pi-3, pi-4 and 2 more)"
    )
    assert short.endswith(": turned off")
    coordinator.answer(rpc_catalog.GET_NODE, node_pb2.GetNodeResponse(node=pis[0]))
    assert "cannot enforce memory limits (pi-0)" in run("node", "get", "pi-0").stderr


@pytest.mark.parametrize(
    "words", ["workload apply -f", "workload apply", "workload delete -f", "secret set db -f", "compose -f"]
)
def test_shell_completion_offers_files(words):
    found = ShellComplete(cli, {}, "cloudless", "_CLOUDLESS_COMPLETE").get_completions(words.split(), "we")
    assert (found[0].type, found[0].value) == ("file", "we")


def test_node_top_compares_the_used_memory_with_the_capacity_and_the_reserve(coordinator):
    node = {"id": "h1", "info": {"capacity": {"memory_mb": 1536}, "memory_reserve_mb": 512}}
    usage = {"node_id": "h1", "usage": {"memory_bytes": 1843 << 20}}
    coordinator.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse(nodes=[node]))
    coordinator.answer(rpc_catalog.READ_NODE_USAGE, rpc_catalog.READ_NODE_USAGE.response(nodes=[usage]))
    assert " 90%" in run("node", "top").stdout
