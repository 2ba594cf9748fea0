"""Stop, start, restart and remove the workloads of Compose services."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial

from cloudless.adapters.yaml_documents import load_documents
from cloudless.client.compose.deployed_project import list_tasks, list_workloads
from cloudless.client.compose.manifest_text import dump_manifests
from cloudless.client.compose.service_tasks.stop_timeout import StopTimeout, send_stop_timeout
from cloudless.client.operations.artifacts.stored_artifacts import list_artifacts
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.tasks.queries import TERMINAL_STATES
from cloudless.client.operations.volumes.volume_lifecycle import describe_deletion
from cloudless.client.operations.workloads.wait_causes import OutageNotice
from cloudless.client.progress import report, warn
from cloudless.client.transport.concurrent_changes import change_concurrently
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import (
    APPLY_WORKLOAD,
    DELETE_VOLUME,
    DELETE_WORKLOAD,
    GET_WORKLOAD,
    LIST_NODES,
    UPDATE_ROLLOUT,
)
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.names import get_image_tag, shorten_digest
from cloudless.core.compose.plan.lifecycle import plan_stop
from cloudless.core.compose.plan.manifests import Manifest, as_started, as_stopped
from cloudless.core.compose.plan.project_workloads import AnyWorkload, get_service_name, has_pending_start, is_stopped
from cloudless.core.identity.identity_uri import describe_actor
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.text.durations import format_age, format_duration
from cloudless.errors import Conflict, Denied, NotFound
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING
from cloudless.rpc.v1.volume_pb2 import DeleteVolumeRequest, PersistentVolume
from cloudless.rpc.v1.workload_pb2 import (
    ROLLOUT_ACTION_RESTART,
    ApplyWorkloadRequest,
    DeleteWorkloadRequest,
    GetWorkloadRequest,
    GetWorkloadResponse,
    ResolvedImages,
    UpdateRolloutRequest,
)


def stop_workloads(
    client: Client,
    workloads: Sequence[AnyWorkload],
    timeout_s: float,
    *,
    stop_timeout: StopTimeout | None = None,
    in_order: bool = True,
) -> None:
    """Stop workloads in reverse dependency order. Raises WaitTimeout.

    A workload is stopped only after all workloads that depend on it have exited. Pending starts are canceled first.
    `stop_timeout` overrides the grace period of the tasks. If `in_order` is false, all workloads stop together.
    """
    send_stop_timeout(client, workloads, stop_timeout, dry_run=True)
    for workload in filter(has_pending_start, workloads):
        _cancel_start(client, workload)
    for batch in plan_stop(workloads) if in_order else [workloads]:
        send_stop_timeout(client, batch, stop_timeout)
        running = [workload for workload in batch if not is_stopped(workload)]
        change_concurrently(partial(_update_manifest, client, change=as_stopped), running)
        _wait_until_stopped(client, batch, timeout_s, stop_timeout)


def start_workload(client: Client, workload: AnyWorkload) -> None:
    record = workload.record
    tasks = (task for task in list_tasks(client, record.namespace, record.name) if task.state in TERMINAL_STATES)
    # A task that had exited on its own before the stop would still occupy its slot.
    if any(task.desired.desired == DESIRED_RUNNING for task in tasks):
        restart_workload(client, workload)
    if "image (pushed)" in _update_manifest(client, workload, as_started):
        _report_pushed_image(client, workload)


def restart_workload(
    client: Client, workload: AnyWorkload, *, new_values: bool = False, recreate: bool = False
) -> None:
    """Replace all tasks of a workload, including tasks that have exited.

    The new tasks wait for the workload's dependencies. The new containers keep the files that the old containers wrote
    outside of volumes, unless `recreate` is set.
    """
    record = workload.record
    request = UpdateRolloutRequest(
        namespace=record.namespace,
        name=record.name,
        action=ROLLOUT_ACTION_RESTART,
        new_values=new_values,
        keep_files=not recreate,
        images_resolved=True,
    )
    response = client.call(UPDATE_ROLLOUT, request)
    for warning in ReasonCode.IMAGE_NOT_UPDATED.select(response.warnings, response.reason_codes):
        warn(f"{record.name}: {warning}")
    if response.workload.record.spec.image_digest not in ("", record.spec.image_digest) and not recreate:
        _report_pushed_image(client, workload)


def _report_pushed_image(client: Client, workload: AnyWorkload) -> None:
    """Name the newest version of a service's image, which its start or restart has just selected."""
    record = workload.record
    for image in list_artifacts(client, "image", record.namespace):
        if image.name == get_image_tag(record.spec.image):
            author = describe_actor(image.pushed_by) or "a user"
            age = format_age(image.pushed_at_ms, round(time.time() * 1000))
            report(
                f"{get_service_name(workload)}: deploying a new version of image {image.name} "
                f"({shorten_digest(image.digest)}), which {author} pushed {age} ago"
            )


def remove_workloads(
    client: Client, workloads: Sequence[AnyWorkload], timeout_s: float, *, stop_timeout: StopTimeout | None = None
) -> None:
    """Delete workloads in reverse dependency order. Raises WaitTimeout.

    A workload is deleted only after all workloads that depend on it have been removed. `stop_timeout` overrides the
    grace period of the tasks.
    """
    for batch in plan_stop(workloads):
        send_stop_timeout(client, batch, stop_timeout)
        change_concurrently(
            lambda workload: delete_workload(client, workload.record.namespace, workload.record.name), batch
        )
        wait_until_removed(client, batch, timeout_s, stop_timeout)


def delete_workload(client: Client, namespace: str, name: str) -> None:
    with suppress(NotFound):
        client.call(DELETE_WORKLOAD, DeleteWorkloadRequest(namespace=namespace, name=name))


def delete_volume(client: Client, volume: PersistentVolume, *, purge: bool = False) -> str:
    """Send a request to the coordinator to delete a persistent volume. Return a description of the result, which
    explains how to undo the deletion.
    """
    request = DeleteVolumeRequest(namespace=volume.namespace, name=volume.name, id=volume.id, purge=purge)
    return describe_deletion(volume, client.call(DELETE_VOLUME, request))


def discard_import(client: Client, volume: PersistentVolume) -> None:
    """Delete a volume that a failed takeover has imported. A CI credential can only move it to the trash."""
    try:
        delete_volume(client, volume, purge=True)
    except Denied:
        delete_volume(client, volume)


def wait_until_removed(
    client: Client, workloads: Sequence[AnyWorkload], timeout_s: float, stop_timeout: StopTimeout | None = None
) -> None:
    def list_remaining() -> list[AnyWorkload]:
        uids = {workload.record.uid for workload in list_workloads(client, workloads[0].record.namespace)}
        return [workload for workload in workloads if workload.record.uid in uids]

    if workloads:
        _wait_for_exits(client, list_remaining, timeout_s, stop_timeout, action="removing", goal="removed")


def describe_offline_nodes(client: Client, namespace: str, workloads: Collection[str]) -> str:
    """List the offline nodes that still have tasks of the given workloads. The result is formatted as a suffix for a
    message.

    Return "" if there are no such nodes.
    """
    node_ids = {task.desired.node_id for task in list_tasks(client, namespace) if task.desired.workload in workloads}
    nodes = (node for page in pages(client, LIST_NODES, ListNodesRequest()) for node in page.nodes) if node_ids else ()
    offline = [node.id for node in nodes if node.id in node_ids and node.phase == "OFFLINE"]
    return f" (node {', '.join(offline)} is offline)" if offline else ""


def _wait_until_stopped(
    client: Client, workloads: Sequence[AnyWorkload], timeout_s: float, stop_timeout: StopTimeout | None
) -> None:
    def list_remaining() -> list[AnyWorkload]:
        tasks = list_tasks(client, workloads[0].record.namespace)
        active = {task.desired.workload for task in tasks if task.state not in TERMINAL_STATES}
        return [workload for workload in workloads if workload.record.name in active]

    _wait_for_exits(client, list_remaining, timeout_s, stop_timeout, action="stopping", goal="stopped")


def _wait_for_exits(
    client: Client,
    list_remaining: Callable[[], Sequence[AnyWorkload]],
    timeout_s: float,
    stop_timeout: StopTimeout | None,
    *,
    action: str,
    goal: str,
) -> None:
    """Wait until no workload remains, and name the limit: the grace period, or the timeout if a node is offline."""
    timeout_s += stop_timeout.seconds if stop_timeout else 0
    notice = OutageNotice(timeout_s)

    def poll() -> tuple[bool, None, str]:
        remaining = list_remaining()
        if not remaining:
            return True, None, ""
        names = [workload.record.name for workload in remaining]
        offline = describe_offline_nodes(client, remaining[0].record.namespace, names)
        if offline:
            notice.report_once()
        services = ", ".join(sorted(map(get_service_name, remaining)))
        return False, None, f"{action} {services}{offline or _describe_grace_period(remaining, stop_timeout)}"

    wait_for(poll, timeout_s, goal)


def _describe_grace_period(workloads: Sequence[AnyWorkload], stop_timeout: StopTimeout | None) -> str:
    grace_s = max(workload.record.spec.stop_grace_s for workload in workloads)
    if stop_timeout:
        grace_s = max(grace_s, stop_timeout.seconds) if stop_timeout.is_minimum else stop_timeout.seconds
    return f" (grace period: {format_duration(grace_s).replace('.0s', 's')})" if grace_s else ""


def _cancel_start(client: Client, workload: AnyWorkload) -> None:
    """Keep a workload stopped. If the leader has just started the workload, stop it again."""
    try:
        _apply_change(client, _get_with_manifest(client, workload), as_stopped)
    except Conflict:  # The leader starts a workload only once, so one retry is enough.
        _apply_change(client, _get_with_manifest(client, workload), as_stopped)


def _update_manifest(client: Client, workload: AnyWorkload, change: Callable[[Manifest], Manifest]) -> Sequence[str]:
    """Stop or start a workload unless another command has already done so, and return the changed fields.

    Raises Conflict if the workload is modified concurrently.
    """
    current = _get_with_manifest(client, workload)
    return _apply_change(client, current, change) if is_stopped(current.workload) == is_stopped(workload) else ()


def _get_with_manifest(client: Client, workload: AnyWorkload) -> GetWorkloadResponse:
    request = GetWorkloadRequest(namespace=workload.record.namespace, name=workload.record.name, with_manifest=True)
    return client.call(GET_WORKLOAD, request)


def _apply_change(client: Client, current: GetWorkloadResponse, change: Callable[[Manifest], Manifest]) -> list[str]:
    (manifest,) = load_documents(current.manifest)
    assert isinstance(manifest, dict)
    options = WriteOptions(if_revision=current.workload.revision)
    text = dump_manifests([change(manifest)])
    request = ApplyWorkloadRequest(options=options, manifest=text, images=ResolvedImages())
    return [field for result in client.call(APPLY_WORKLOAD, request).results for field in result.changed_fields]
