"""The collections send the right requests, and convert the responses to plain values."""

import dataclasses

import pytest

import cloudless
from cloudless.adapters.yaml_documents import load_documents
from cloudless.client import Image, LogLine, Node, ProgressKind, Route, Secret, Volume, WorkloadChange
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.errors import Conflict, InvalidSpec, NotFound, RolloutFailed, WaitTimeout
from cloudless.rpc.v1 import artifact_pb2, network_pb2, node_pb2, objects_pb2, secret_pb2, volume_pb2, workload_pb2
from tests.unit.client.api.collections_fixtures import NOON, NOON_MS


def build_manifest(name, **metadata):
    return {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": name, **metadata}, "spec": {}}


def answer_apply(coordinator, generation=2):
    result = workload_pb2.ApplyResult(namespace="default", name="web", action="changed", generation=generation)
    coordinator.answer(rpc.APPLY_WORKLOAD, workload_pb2.ApplyWorkloadResponse(results=[result]))


def test_dictionaries_are_applied_as_one_request_in_the_selected_namespace(cluster, coordinator):
    answer_apply(coordinator)
    text = {"labels": {"note": "yes: 'no' ☃ \U0001f600\n"}}
    rollout = cluster.workloads.apply(build_manifest("web", **text), build_manifest("db"), namespace="shop")
    assert rollout.changes == (WorkloadChange(namespace="default", name="web", action="changed", generation=2),)
    request = coordinator.requests[-1]
    assert not request.dry_run
    assert request.options.request_id
    assert load_documents(request.manifest) == [
        build_manifest("web", namespace="shop", **text),
        build_manifest("db", namespace="shop"),
    ]


def test_a_preview_of_a_file_changes_nothing(cluster, coordinator, tmp_path):
    answer_apply(coordinator)
    (tmp_path / "web.yaml").write_text("kind: Workload\n")
    assert cluster.workloads.preview(tmp_path / "web.yaml")[0].action == "changed"
    assert [(request.manifest, request.dry_run) for request in coordinator.requests] == [("kind: Workload\n", True)]


@pytest.mark.parametrize(
    ("manifests", "message"),
    [
        ((), "at least one manifest"),
        (("missing.yaml",), "missing.yaml: No such file"),
        (("kind: Workload\nspec: {}",), "not the text of a manifest"),
        (("web.yaml", {}), "either all paths or all dictionaries"),
        (([{}],), r"apply\(\*manifests\)"),
        (({"spec": {1, 2}},), "a value of type set"),
    ],
)
def test_invalid_manifest_arguments_are_rejected_without_a_request(cluster, coordinator, manifests, message):
    with pytest.raises(InvalidSpec, match=message):
        cluster.workloads.apply(*manifests)
    assert coordinator.requests == []


def test_a_manifest_may_not_override_an_explicit_namespace(coordinator):
    with cloudless.connect(coordinators=coordinator.address, namespace="shop") as cluster:
        for namespace in (None, "blog"):
            with pytest.raises(InvalidSpec, match="specifies namespace other"):
                cluster.workloads.apply(build_manifest("web", namespace="other"), namespace=namespace)


def test_a_wait_fails_if_a_later_change_has_replaced_the_rollout(cluster, coordinator):
    answer_apply(coordinator, generation=2)
    rollout = cluster.workloads.apply(build_manifest("web"))
    record = {"namespace": "default", "name": "web", "generation": 3, "rollout_generation": 3, "task_generation": 3}
    coordinator.answer(rpc.GET_ROLLOUT, workload_pb2.GetRolloutResponse(workload={"record": record}))
    with pytest.raises(RolloutFailed, match="newer change"):
        rollout.wait()


def test_a_wait_times_out_while_the_tasks_are_not_ready(cluster, coordinator):
    workload = {"record": {"namespace": "default", "name": "web"}, "summary": {"desired": 2}}
    coordinator.answer(rpc.SCALE_WORKLOAD, workload_pb2.ScaleWorkloadResponse(workload=workload))
    coordinator.answer(rpc.GET_ROLLOUT, workload_pb2.GetRolloutResponse(workload=workload))
    with pytest.raises(WaitTimeout, match="0 of 2 ready"):
        cluster.workloads.scale("web", 2).wait(timeout=0)


@pytest.mark.parametrize(
    ("method", "action"),
    [("restart", workload_pb2.ROLLOUT_ACTION_RESTART), ("rollback", workload_pb2.ROLLOUT_ACTION_UNDO)],
)
def test_restart_and_rollback_start_a_rollout(cluster, coordinator, method, action):
    record = {"namespace": "shop", "name": "web", "generation": 7}
    coordinator.answer(rpc.UPDATE_ROLLOUT, workload_pb2.UpdateRolloutResponse(workload={"record": record}))
    assert getattr(cluster.workloads, method)("shop/web").changes[0].generation == 7
    assert [(request.namespace, request.name, request.action) for request in coordinator.requests] == [
        ("shop", "web", action)
    ]


@pytest.mark.parametrize(
    ("connected", "name", "argument", "expected"),
    [
        (None, "web", None, "default"),
        ("shop", "web", None, "shop"),
        ("shop", "web", "blog", "blog"),
        ("shop", "blog/web", None, "blog"),
    ],
)
def test_the_most_specific_namespace_selects_an_object(coordinator, connected, name, argument, expected):
    coordinator.answer(rpc.GET_WORKLOAD, workload_pb2.GetWorkloadResponse())
    with cloudless.connect(coordinators=coordinator.address, namespace=connected) as cluster:
        cluster.workloads.get(name, namespace=argument)
    assert (coordinator.requests[0].namespace, coordinator.requests[0].name) == (expected, "web")


def test_conflicting_namespaces_delete_nothing(cluster, coordinator):
    with pytest.raises(InvalidSpec, match="namespace blog, but the namespace argument is shop"):
        cluster.workloads.delete("blog/web", namespace="shop")
    assert coordinator.requests == []


def test_log_chunks_become_lines_of_text(cluster, coordinator):
    chunks = [b"caf\xc3", b"\xa9\r\n\xff"]
    responses = [
        workload_pb2.ReadLogsResponse(task_id="t1", stream="stderr", data=data, at_ms=NOON_MS) for data in chunks
    ]
    coordinator.answer(rpc.READ_LOGS, responses)
    lines = list(cluster.workloads.logs("web"))
    assert lines == [LogLine(text=text, task_id="t1", stream="stderr", time=NOON) for text in ("café", "\ufffd")]
    assert coordinator.requests[0].tail_lines == -1


@pytest.mark.parametrize("options", [{"tail": -1}, {"since": -5}, {"follow": True, "previous": True}])
def test_invalid_log_options_are_rejected_before_the_iteration(cluster, options):
    with pytest.raises(InvalidSpec):
        cluster.tasks.logs("t1", **options)


def test_a_command_must_be_a_list(cluster):
    with pytest.raises(InvalidSpec, match="list of arguments"):
        cluster.tasks.exec("t1", "ls -l")


def test_a_task_on_an_unreachable_node_is_not_ready(cluster, coordinator):
    tasks = [workload_pb2.Task(state=state, observed={"ready": True}) for state in ("RUNNING", "UNKNOWN")]
    coordinator.answer(rpc.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=tasks))
    assert [task.ready for task in cluster.tasks.list()] == [True, False]


def test_labels_are_set_and_removed_in_one_request(cluster, coordinator):
    info = {
        "address": "[fd00::1]:8090",
        "labels": {"a": "1", "b": "1"},
        "capacity": {"memory_mb": 64},
        "version": "0.6.0",
    }
    node = node_pb2.Node(id="n1", phase="READY", info=info, spec={"labels": {"b": "2"}}, tasks_live=3)
    coordinator.answer(rpc.UPDATE_NODE, node_pb2.UpdateNodeResponse(node=node))
    result = cluster.nodes.label("n1", {"b": "2", "c": None})
    assert result == Node(
        id="n1", state="READY", host="fd00::1", labels={"a": "1", "b": "2"}, task_count=3, cpu_millicores=0,
        memory_mb=64, version="0.6.0",
    )  # fmt: skip
    assert (dict(coordinator.requests[0].set_labels), coordinator.requests[0].remove_labels) == ({"b": "2"}, ["c"])
    with pytest.raises(dataclasses.FrozenInstanceError):
        result.state = "OFFLINE"


def test_a_drain_without_a_timeout_does_not_wait(cluster, coordinator):
    coordinator.answer(rpc.LIST_TASKS, workload_pb2.ListTasksResponse())
    coordinator.answer(rpc.UPDATE_NODE, node_pb2.UpdateNodeResponse())
    coordinator.answer(rpc.GET_NODE, node_pb2.GetNodeResponse(node={"phase": "DRAINING"}))
    assert cluster.nodes.drain("n1", timeout=0).state == "DRAINING"


def test_a_drain_that_would_lose_data_needs_force(cluster, coordinator, progress):
    task = {"desired": {"id": "t1", "desired": objects_pb2.DESIRED_RUNNING}, "observed": {"ephemeral_paths": ["/db"]}}
    coordinator.answer(rpc.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=[task]))
    coordinator.answer(rpc.UPDATE_NODE, node_pb2.UpdateNodeResponse())
    coordinator.answer(rpc.GET_NODE, node_pb2.GetNodeResponse(node={"phase": "DRAINED"}))
    with pytest.raises(Conflict, match="will lose the data in /db"):
        cluster.nodes.drain("n1")
    assert not any(isinstance(request, node_pb2.UpdateNodeRequest) for request in coordinator.requests)
    assert cluster.nodes.drain("n1", force=True).state == "DRAINED"
    assert [event.kind for event in progress] == [ProgressKind.WARNING]


def test_a_leftover_copy_is_neither_listed_nor_deleted_as_a_volume(cluster, coordinator):
    copy = volume_pb2.PersistentVolume(namespace="default", name="data", id="old", node_id="n2", state="COPY")
    volume = volume_pb2.PersistentVolume(namespace="default", name="data", id="new", node_id="n1", state="FREE")
    coordinator.answer(rpc.LIST_VOLUMES, volume_pb2.ListVolumesResponse(volumes=[volume, copy]))
    coordinator.answer(rpc.DELETE_VOLUME, volume_pb2.DeleteVolumeResponse(undoable=True))
    assert cluster.volumes.list() == (
        Volume(namespace="default", name="data", state="FREE", node_id="n1", task_ids=(), created_at=None),
    )
    coordinator.answer(rpc.GET_VOLUME, volume_pb2.GetVolumeResponse(copies=[copy]))
    with pytest.raises(NotFound, match="leftover copy"):
        cluster.volumes.delete("data")
    coordinator.answer(rpc.GET_VOLUME, volume_pb2.GetVolumeResponse(volume=volume, copies=[copy]))
    details = volume_pb2.VolumeDetails(id="new", node_id="n1", undoable=True)
    coordinator.answer(rpc.INSPECT_VOLUMES, volume_pb2.InspectVolumesResponse(volumes=[details]))
    cluster.volumes.delete("data")
    deletions = [request for request in coordinator.requests if isinstance(request, volume_pb2.DeleteVolumeRequest)]
    assert [(request.id, request.purge) for request in deletions] == [("new", False)]


@pytest.mark.parametrize("inspection", [volume_pb2.InspectVolumesResponse(), NotFound("the inspection failed")])
def test_a_volume_that_would_not_go_to_the_trash_is_deleted_only_with_force(cluster, coordinator, inspection):
    volume = volume_pb2.PersistentVolume(namespace="default", name="data", id="v1", node_id="n1", state="FREE")
    coordinator.answer(rpc.GET_VOLUME, volume_pb2.GetVolumeResponse(volume=volume))
    coordinator.answer(rpc.INSPECT_VOLUMES, inspection)
    coordinator.answer(rpc.DELETE_VOLUME, volume_pb2.DeleteVolumeResponse())
    with pytest.raises(Conflict, match=r"default/data was not deleted.*force=True"):
        cluster.volumes.delete("data")
    assert not any(isinstance(request, volume_pb2.DeleteVolumeRequest) for request in coordinator.requests)
    cluster.volumes.delete("data", force=True)
    assert (coordinator.requests[-1].id, coordinator.requests[-1].purge) == ("v1", False)


def test_a_released_volume_is_deleted_without_force(cluster, coordinator):
    volume = volume_pb2.PersistentVolume(namespace="default", name="data", state="RELEASED")
    coordinator.answer(rpc.GET_VOLUME, volume_pb2.GetVolumeResponse(volume=volume))
    coordinator.answer(rpc.DELETE_VOLUME, volume_pb2.DeleteVolumeResponse())
    cluster.volumes.delete("data")
    assert isinstance(coordinator.requests[-1], volume_pb2.DeleteVolumeRequest)


def test_an_empty_namespace_does_not_redirect_a_change_to_the_default_namespace(coordinator):
    coordinator.answer(rpc.DELETE_SECRET, secret_pb2.DeleteSecretResponse())
    coordinator.answer(rpc.DELETE_ARTIFACT, artifact_pb2.DeleteArtifactResponse())
    coordinator.answer(rpc.LIST_WORKLOADS, workload_pb2.ListWorkloadsResponse())
    coordinator.answer(rpc.LIST_SECRETS, secret_pb2.ListSecretsResponse())
    answer_apply(coordinator)
    with cloudless.connect(coordinators=coordinator.address, namespace="staging") as cluster:
        cluster.secrets.delete("key", namespace="")
        cluster.images.delete("web", namespace="", force=True)
        cluster.secrets.list(namespace="")
        assert [request.namespace for request in coordinator.requests] == ["staging", "staging", ""]
        cluster.workloads.apply(build_manifest("web"), namespace="")
    assert "staging" in coordinator.requests[-1].manifest


def test_secrets_images_and_routes_are_listed(cluster, coordinator):
    secret = {
        "namespace": "shop",
        "name": "key",
        "version": 2,
        "updated_at_ms": NOON_MS,
        "used_by": [{"workload": "a"}],
    }
    image = {"namespace": "shop", "name": "acme/web:1", "digest": "abc", "size_bytes": 5}
    route = {
        "url": "https://a.test/",
        "host": "a.test",
        "path": "/",
        "namespace": "shop",
        "workload": "a",
        "state": "READY",
    }
    coordinator.answer(rpc.LIST_SECRETS, secret_pb2.ListSecretsResponse(secrets=[secret]))
    coordinator.answer(rpc.LIST_ARTIFACTS, artifact_pb2.ListArtifactsResponse(artifacts=[image]))
    coordinator.answer(rpc.LIST_ROUTES, network_pb2.ListRoutesResponse(routes=[route]))
    assert cluster.secrets.list() == (Secret(namespace="shop", name="key", version=2, updated_at=NOON, used_by=("a",)),)
    assert cluster.images.list() == (Image(**image, used_by=()),)
    assert cluster.routes.list(namespace="shop") == (Route(**route),)
    assert [request.namespace for request in coordinator.requests] == ["", "", "shop"]


@pytest.mark.parametrize(
    ("subject", "namespace", "expected"),
    [
        ("workload/web", None, "workload/default/web"),
        ("workload/web", "shop", "workload/shop/web"),
        ("workload/shop/web", None, "workload/shop/web"),
        ("node/n1", "shop", "node/n1"),
        ("cluster", None, "cluster"),
    ],
)
def test_an_event_subject_is_qualified_as_in_the_cli(cluster, coordinator, subject, namespace, expected):
    coordinator.answer(rpc.LIST_EVENTS, rpc.LIST_EVENTS.response())
    coordinator.answer(rpc.WHO_AM_I, rpc.WHO_AM_I.response())
    cluster.events.list(subject=subject, namespace=namespace)
    cluster.events.watch(subject=subject, namespace=namespace).close()
    requests = (request for request in coordinator.requests if isinstance(request, rpc.LIST_EVENTS.request))
    assert {request.subject for request in requests} == {expected}


@pytest.mark.parametrize("method", ["list", "watch"])
@pytest.mark.parametrize("subject", ["web", "workload/", "/web"])
def test_an_event_subject_without_a_kind_or_name_is_rejected(cluster, method, subject):
    with pytest.raises(InvalidSpec, match="KIND/NAME"):
        getattr(cluster.events, method)(subject=subject)


def test_an_image_that_a_backup_needs_is_deleted_only_with_force(coordinator):
    image = {"name": "web:1", "needed_by_backups": ["backup 01234567 of volume data"]}
    coordinator.answer(rpc.LIST_ARTIFACTS, artifact_pb2.ListArtifactsResponse(artifacts=[image]))
    coordinator.answer(rpc.DELETE_ARTIFACT, artifact_pb2.DeleteArtifactResponse())
    with cloudless.connect(coordinators=coordinator.address) as cluster:
        with pytest.raises(Conflict, match="backup 01234567"):
            cluster.images.delete("web:1")
        assert not any(isinstance(request, artifact_pb2.DeleteArtifactRequest) for request in coordinator.requests)
        cluster.images.delete("web:1", force=True)
    assert isinstance(coordinator.requests[-1], artifact_pb2.DeleteArtifactRequest)
