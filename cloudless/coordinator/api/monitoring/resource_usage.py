"""UsageService handlers that report the current resource usage of nodes and tasks.

Any coordinator can handle these requests.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from cloudless.coordinator.agents.resource_usage import NODES_MAX, UsageCollector
from cloudless.coordinator.api.nodes import find_node
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.api.workloads import find_workload
from cloudless.core.state import Task, View
from cloudless.core.tasks.resource_usage import UNKNOWN
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1 import usage_pb2 as pb

_UNKNOWN_USAGE = pb.Usage(cpu_millicores=UNKNOWN, memory_bytes=UNKNOWN)


class UsageHandlers:
    """Handle the RPCs of UsageService."""

    def __init__(self, access: StateAccess, collector: UsageCollector) -> None:
        self._access = access
        self._collector = collector

    async def ReadNodeUsage(self, request: pb.ReadNodeUsageRequest, context: Any) -> pb.ReadNodeUsageResponse:
        _check_count(request.node_ids)
        view = await self._access.read_view(request.read, context)
        node_ids = [find_node(view, node_id).id for node_id in request.node_ids] or sorted(view.nodes)
        node_usage = await self._collector.collect(node_ids)
        for usage in node_usage.values():
            del usage.tasks[:]  # access to nodes does not imply access to every namespace
        return pb.ReadNodeUsageResponse(
            header=self._access.header(),
            nodes=[node_usage[node_id] for node_id in node_ids if node_id in node_usage],
            silent_node_ids=[node_id for node_id in node_ids if node_id not in node_usage],
        )

    async def ReadTaskUsage(self, request: pb.ReadTaskUsageRequest, context: Any) -> pb.ReadTaskUsageResponse:
        view = await self._access.read_view(request.read, context)
        tasks = [task for task in _select_tasks(view, request) if not task.ended]
        nodes = sorted({task.desired.node_id for task in tasks})
        node_usage = await self._collector.collect(nodes)
        task_usage = {entry.task_id: entry.usage for usage in node_usage.values() for entry in usage.tasks}
        return pb.ReadTaskUsageResponse(
            header=self._access.header(),
            tasks=[_to_entry(task, task_usage.get(task.id, _UNKNOWN_USAGE)) for task in tasks],
            silent_node_ids=[node_id for node_id in nodes if node_id not in node_usage],
        )

    async def CollectUsage(self, request: pb.CollectUsageRequest, context: Any) -> pb.CollectUsageResponse:
        _check_count(request.node_ids)
        return pb.CollectUsageResponse(nodes=await self._collector.collect_local(sorted(set(request.node_ids))))


def _select_tasks(view: View, request: pb.ReadTaskUsageRequest) -> list[Task]:
    names: Iterable[str] = view.tasks
    if request.workload:
        workload = find_workload(view, request.namespace, request.workload).record
        names = view.tasks_of(workload.namespace, workload.name)
    tasks = (view.tasks[task_id] for task_id in sorted(names))
    selected = [task for task in tasks if request.namespace in ("", task.desired.namespace) or request.workload]
    return sorted(
        selected, key=lambda task: (task.desired.namespace, task.desired.workload, task.desired.slot, task.id)
    )


def _to_entry(task: Task, usage: pb.Usage) -> pb.ReadTaskUsageResponse.Entry:
    desired = task.desired
    return pb.ReadTaskUsageResponse.Entry(
        task_id=task.id,
        namespace=desired.namespace,
        workload=desired.workload,
        slot=desired.slot,
        node_id=desired.node_id,
        usage=usage,
        cpu_limit_millicores=desired.spec.limits.cpu_millicores,
        memory_limit_mb=desired.spec.limits.memory_mb,
    )


def _check_count(node_ids: Iterable[str]) -> None:
    if len(list(node_ids)) > NODES_MAX:
        raise InvalidSpec([FieldViolation("node_ids", f"must have at most {NODES_MAX} entries")])
