"""Stop, start, restart and remove the workloads of services.

A stopped service has no replicas, and an annotation that says what it had: so a global one can be stopped too, and any
machine can start it again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress

from cloudless.adapters.yaml_documents import load_documents
from cloudless.cli.client.methods import (
    APPLY_WORKLOAD,
    DELETE_VOLUME,
    DELETE_WORKLOAD,
    GET_WORKLOAD,
    LIST_NODES,
    UPDATE_ROLLOUT,
)
from cloudless.cli.client.paging import pages
from cloudless.cli.client.sync_client import Client
from cloudless.cli.compose.converted import Manifest, copy_manifest, write_manifests
from cloudless.cli.compose.deployed import STOPPED_ANNOTATION, is_stopped, list_tasks, list_workloads
from cloudless.cli.operations.task_orders import ENDED
from cloudless.cli.operations.volume_prompts import describe_deletion
from cloudless.cli.operations.waiting import wait_for
from cloudless.errors import NotFound
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING
from cloudless.rpc.v1.volume_pb2 import DeleteVolumeRequest, PersistentVolume
from cloudless.rpc.v1.workload_pb2 import (
    ROLLOUT_ACTION_RESTART,
    ApplyWorkloadRequest,
    DeleteWorkloadRequest,
    GetWorkloadRequest,
    UpdateRolloutRequest,
    Workload,
)

_PER_NODE = "PER_NODE"


def as_stopped(manifest: Manifest) -> Manifest:
    stopped = copy_manifest(manifest)
    spec = stopped["spec"]
    size = _PER_NODE if str(spec.pop("mode", "")).upper() == _PER_NODE else str(spec.get("replicas", 1))
    stopped["metadata"].setdefault("annotations", {})[STOPPED_ANNOTATION] = size
    spec["replicas"] = 0
    return stopped


def as_started(manifest: Manifest) -> Manifest:
    started = copy_manifest(manifest)
    spec, size = started["spec"], started["metadata"]["annotations"].pop(STOPPED_ANNOTATION)
    if size == _PER_NODE:
        del spec["replicas"]
        spec["mode"] = _PER_NODE
        spec.get("placement", {}).pop("spreadTopology", None)
    else:
        spec["replicas"] = int(size)
    return started


def stop_workloads(client: Client, workloads: Sequence[Workload], timeout_s: float) -> None:
    """Stop workloads, each when those that depend on it have ended. Raises StoreTimeout."""
    for wave in _list_waves(workloads):
        for one in wave:
            if not is_stopped(one):
                _change(client, one, as_stopped)
        _wait_ended(client, wave, timeout_s)


def start_workload(client: Client, workload: Workload) -> None:
    record = workload.record
    tasks = (one for one in list_tasks(client, record.namespace, record.name) if one.state in ENDED)
    # One that had ended by itself before the stop would still fill its slot.
    if any(one.desired.desired == DESIRED_RUNNING for one in tasks):
        restart_workload(client, workload)
    _change(client, workload, as_started)


def restart_workload(client: Client, workload: Workload, *, new_values: bool = False, recreate: bool = False) -> None:
    """Have all tasks replaced, ended ones too. The new ones wait for what the workload depends on.

    The new containers keep the files that the old ones wrote outside of volumes, unless `recreate` is set.
    """
    record = workload.record
    request = UpdateRolloutRequest(
        namespace=record.namespace,
        name=record.name,
        action=ROLLOUT_ACTION_RESTART,
        new_values=new_values,
        keep_files=not recreate,
    )
    client.call(UPDATE_ROLLOUT, request)


def remove_workloads(client: Client, workloads: Sequence[Workload], timeout_s: float) -> None:
    """Delete workloads, each when those that depend on it are gone. Raises StoreTimeout."""
    for wave in _list_waves(workloads):
        for one in wave:
            delete_workload(client, one.record.namespace, one.record.name)
        wait_gone(client, wave, timeout_s)


def delete_workload(client: Client, namespace: str, name: str) -> None:
    with suppress(NotFound):
        client.call(DELETE_WORKLOAD, DeleteWorkloadRequest(namespace=namespace, name=name))


def delete_volume(client: Client, volume: PersistentVolume, *, purge: bool = False) -> str:
    """Delete a volume. Return a description of the result, which explains how to undo the deletion."""
    request = DeleteVolumeRequest(namespace=volume.namespace, name=volume.name, id=volume.id, purge=purge)
    return describe_deletion(volume.namespace, volume.name, client.call(DELETE_VOLUME, request))


def wait_gone(client: Client, workloads: Sequence[Workload], timeout_s: float) -> None:
    uids = {one.record.uid for one in workloads}

    def look() -> tuple[bool, None, str]:
        found = list_workloads(client, workloads[0].record.namespace)
        left = [one.record.name for one in found if one.record.uid in uids]
        offline = describe_offline_nodes(client, workloads[0].record.namespace, left) if left else ""
        return not left, None, f"removing {', '.join(left)}{offline}"

    if workloads:
        wait_for(look, timeout_s, "removed")


def describe_offline_nodes(client: Client, namespace: str, workloads: Collection[str]) -> str:
    """Return a remark that names the offline nodes on which the workloads still have tasks, or "" if there are none."""
    node_ids = {task.desired.node_id for task in list_tasks(client, namespace) if task.desired.workload in workloads}
    nodes = (node for page in pages(client, LIST_NODES, ListNodesRequest()) for node in page.nodes) if node_ids else ()
    offline = [node.id for node in nodes if node.id in node_ids and node.phase == "OFFLINE"]
    return f" (node {', '.join(offline)} is offline)" if offline else ""


def _wait_ended(client: Client, workloads: Sequence[Workload], timeout_s: float) -> None:
    names = {one.record.name for one in workloads}

    def look() -> tuple[bool, None, str]:
        tasks = list_tasks(client, workloads[0].record.namespace)
        left = sorted({one.desired.workload for one in tasks if one.state not in ENDED} & names)
        offline = describe_offline_nodes(client, workloads[0].record.namespace, left) if left else ""
        return not left, None, f"stopping {', '.join(left)}{offline}"

    wait_for(look, timeout_s, "stopped")


def _list_waves(workloads: Sequence[Workload]) -> Iterable[list[Workload]]:
    """Yield first those that no other depends on."""
    left = list(workloads)
    while left:
        awaited = {each.workload for one in left for each in one.record.spec.after}
        wave = [one for one in left if one.record.name not in awaited] or left
        yield wave
        left = [one for one in left if one not in wave]


def _change(client: Client, workload: Workload, change: Callable[[Manifest], Manifest]) -> None:
    """Stop or start it, unless somebody else has done so meanwhile. Raises Conflict if it changes under our hands."""
    request = GetWorkloadRequest(namespace=workload.record.namespace, name=workload.record.name, with_manifest=True)
    held = client.call(GET_WORKLOAD, request)
    if is_stopped(held.workload) == is_stopped(workload):
        (manifest,) = load_documents(held.manifest)
        assert isinstance(manifest, dict)
        options = WriteOptions(if_revision=held.workload.revision)
        client.call(APPLY_WORKLOAD, ApplyWorkloadRequest(options=options, manifest=write_manifests([change(manifest)])))
