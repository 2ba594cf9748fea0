"""Find the data that draining a node would abandon. Wait for a drain, and report which tasks remain and why."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress

from cloudless.client.operations.feature_level import has_feature_level
from cloudless.client.operations.nodes import get_node, list_node_tasks
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.tasks.queries import TERMINAL_STATES
from cloudless.client.operations.volumes.move_progress import describe_move
from cloudless.client.operations.volumes.volume_lookup import list_volumes_on_node
from cloudless.client.operations.workloads.queries import get_workload
from cloudless.client.operations.workloads.rollouts import get_rollout
from cloudless.client.operations.workloads.wait_causes import WaitCauses, build_blocked_error
from cloudless.client.progress import report, warn
from cloudless.client.transport.rpc_catalog import EXPLAIN_WORKLOAD, LIST_TASKS
from cloudless.client.transport.sync_client import Client
from cloudless.core import feature_gates
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.text.compose_nouns import to_compose_nouns
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import CloudlessError, UserError, WaitTimeout
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING, WORKLOAD_MODE_PER_NODE
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import ExplainWorkloadRequest, ListTasksRequest, Task, Workload

SHOWN_MAX = 3
EXPLAIN_PERIOD_S = 2.0


def list_drain_warnings(client: Client, node_id: str) -> list[str]:
    """Return a warning for each task that would lose access to its data if the node were drained."""
    with suppress(UserError):  # the drain itself reports an unknown node or a missing permission
        return list(_find_abandoned_data(client, node_id))
    return []


def _find_abandoned_data(client: Client, node_id: str) -> Iterator[str]:
    from cloudless.core.volumes.names import IMAGE_VOLUME

    for task in list_node_tasks(client, node_id):
        desired = task.desired
        if desired.desired != DESIRED_RUNNING or any(volume.persistent for volume in desired.spec.volumes):
            continue  # a task with a persistent volume stays on the node
        workload = qualified(desired.namespace, desired.workload)
        if paths := ", ".join(task.observed.ephemeral_paths):
            yield (f"{desired.id} of {workload} will lose the data in {paths}, which its image declares as a VOLUME")
        volume_id = desired.volume_ids.get(IMAGE_VOLUME)
        volumes = get_node(client, node_id).info.volumes if volume_id else ()
        for volume in (volume for volume in volumes if volume.id == volume_id):
            if volume.database or (volume.pooled and _is_protected(client, node_id, volume.id)):
                continue
            if not has_feature_level(client, feature_gates.SAFE_DEFAULTS):
                outcome = "may restart with an empty volume, because the cluster's upgrade to 0.15 is not finished"
            elif volume.has_data and _moves_without_data(client, desired.namespace, desired.workload):
                outcome = "will restart with an empty volume, because it sets `lostAfter`"
            else:
                continue
            yield (
                f"{desired.id} of {workload} {outcome}. To keep using the current data, first run "
                f"`cloudless volume move {qualified(volume.namespace, volume.name)} --to NODE`"
            )


def _moves_without_data(client: Client, namespace: str, name: str) -> bool:
    spec = get_workload(client, namespace, name).workload.record.spec
    return spec.lost_after_s > 0 and spec.mode != WORKLOAD_MODE_PER_NODE


def _is_protected(client: Client, node_id: str, volume_id: str) -> bool:
    return any(volume.id == volume_id for volume in _list_protected_volumes(client, node_id))


def _list_protected_volumes(client: Client, node_id: str) -> list[PersistentVolume]:
    return [volume for volume in list_volumes_on_node(client, node_id) if volume.HasField("protection")]


def _describe_pending_moves(client: Client, node: Node) -> str:
    """Describe the protected volumes that have yet to leave a node. A drain with a deadline ignores failed moves."""
    pooled_ids = {directory.id for directory in node.info.volumes if directory.pooled}
    if not pooled_ids or node.phase == "OFFLINE":
        return ""
    return ", ".join(
        f"volume {qualified(volume.namespace, volume.name)} "
        f"({describe_move(volume) if volume.HasField('move') else 'waiting to move'})"
        for volume in _list_protected_volumes(client, node.id)
        if volume.id in pooled_ids and not (volume.move.fault and node.spec.drain_until_ms)
    )


def wait_drained(client: Client, node_id: str, timeout_s: float) -> None:
    """Wait until a node has no tasks or protected volumes. Raises WaitTimeout with what remains and why.

    Without a deadline, the wait stops as soon as all remaining tasks need a user.
    """
    reported: set[str] = set()
    causes = WaitCauses(timeout_s)
    due_s = 0.0

    def poll() -> tuple[bool, None, str]:
        nonlocal due_s
        node = get_node(client, node_id)
        is_due = bool(node.tasks_live) and time.monotonic() >= due_s
        if is_due:
            due_s = time.monotonic() + EXPLAIN_PERIOD_S
            if node.spec.draining and not node.spec.drain_until_ms:
                _stop_if_blocked(client, node_id, causes)
        if moves := _describe_pending_moves(client, node):
            _report_new_reasons([moves], reported)
            return False, None, f"{node_id} still has {moves}"
        live = node.tasks_live
        if live and _only_docker_is_awaited(client, node):
            warn(
                f"Docker is unavailable on node {node_id}, so {live} container(s) may still be running there. "
                "They are out of service and will be stopped when Docker is available again."
            )
            return True, None, ""
        if is_due:
            _report_new_reasons(_fetch_blocking_reasons(client, node_id), reported)
        return not live, None, f"{node_id} still has {_describe_tasks(client, node_id, live)}" if live else ""

    try:
        wait_for(poll, timeout_s, f"drained: {node_id}")
    except WaitTimeout as timeout:
        if timeout.needs_user:
            raise
        reasons = _fetch_blocking_reasons(client, node_id)
        raise WaitTimeout(
            "; ".join([timeout.message, *reasons]),
            hint=f"the drain continues in the background; run `cloudless node drain {node_id} --deadline "
            "DURATION` to stop whatever remains after that time",
        ) from None


def _stop_if_blocked(client: Client, node_id: str, causes: WaitCauses) -> None:
    """Raise WaitTimeout if no task can leave a node unless a user acts."""
    tasks = [task for task in _list_tasks(client, node_id) if task.state not in TERMINAL_STATES]
    responses = []
    for namespace, name in dict.fromkeys((task.desired.namespace, task.desired.workload) for task in tasks):
        try:
            responses.append(get_rollout(client, namespace, name))
        except UserError:  # The workload was deleted, or the caller cannot read it.
            return
        causes.observe(responses[-1])
        if not responses[-1].wait.needs_user:
            return
    if responses and all(map(causes.needs_user, responses)):
        error = build_blocked_error(responses[:SHOWN_MAX])
        reasons = _adapt_nouns(error.message, [response.workload for response in responses])
        raise WaitTimeout(
            f"the remaining services cannot leave node {node_id}:\n{reasons}",
            hint="the drain continues once another node fits and has their volumes (`cloudless volume move`); to "
            f"stop them instead, run `cloudless node drain {node_id} --deadline DURATION`; to cancel the drain, "
            f"run `cloudless node uncordon {node_id}`",
        ).with_reason(error.reason_code)


def _only_docker_is_awaited(client: Client, node: Node) -> bool:
    """Return whether all remaining tasks of a node were asked to stop, but cannot stop because Docker has failed."""
    from cloudless.core.model.node_condition import RUNTIME_FAILURES  # Loading the model would slow down `connect`.

    if node.phase == "OFFLINE" or not any(condition.kind in RUNTIME_FAILURES for condition in node.info.conditions):
        return False
    live = [task for task in _list_tasks(client, node.id) if task.state not in TERMINAL_STATES]
    return bool(live) and all(task.state == "UNKNOWN" and task.desired.desired != DESIRED_RUNNING for task in live)


def _report_new_reasons(reasons: list[str], reported: set[str]) -> None:
    """Report the reasons why a node drain is blocked, skipping reasons that were already reported. Reasons that differ
    only in a count or time are duplicates.
    """
    for reason in reasons:
        name, _, detail = reason.partition(": ")
        dedup_key = f"{name}: {re.sub(r'[0-9.]+', '', detail)}"
        if dedup_key not in reported:
            reported.add(dedup_key)
            report(f"waiting for {reason}")


def _list_tasks(client: Client, node_id: str) -> list[Task]:
    return list(client.call(LIST_TASKS, ListTasksRequest(node_id=node_id)).tasks)


def _describe_tasks(client: Client, node_id: str, live: int) -> str:
    """Return the ID and state of a node's tasks, or only the task count if the tasks cannot be listed."""
    try:
        tasks = _list_tasks(client, node_id)
    except CloudlessError:
        tasks = []
    shown = [f"{task.desired.id} ({task.state})" for task in tasks[:SHOWN_MAX]]
    more = f" and {len(tasks) - SHOWN_MAX} more" if len(tasks) > SHOWN_MAX else ""
    return ", ".join(shown) + more if shown else f"{live} container(s)"


def _fetch_blocking_reasons(client: Client, node_id: str) -> list[str]:
    """Query the cluster for the reasons why the remaining tasks have not moved off the node."""
    reasons = []
    try:
        refs = dict.fromkeys((task.desired.namespace, task.desired.workload) for task in _list_tasks(client, node_id))
        for namespace, name in list(refs)[:SHOWN_MAX]:
            explanation = client.call(EXPLAIN_WORKLOAD, ExplainWorkloadRequest(namespace=namespace, name=name))
            waiting = [line for line in explanation.waiting if line not in explanation.verdict]
            reason = _adapt_nouns("; ".join([explanation.verdict, *waiting]), [explanation.workload])
            reasons.append(f"{qualified(namespace, name)}: {reason}")
    except CloudlessError:
        return reasons
    return reasons


def _adapt_nouns(message: str, workloads: Iterable[Workload]) -> str:
    is_compose = all(PROJECT_LABEL in workload.record.labels for workload in workloads)
    return to_compose_nouns(message) if is_compose else message
