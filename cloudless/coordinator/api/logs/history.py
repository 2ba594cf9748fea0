"""Collect the log history of a workload or task from the agents, and merge it in time order.

etcd does not record where replaced tasks ran, so all nodes are queried. A node that cannot be read causes an error for
each of its current tasks, and a notice about the earlier tasks that it may have had.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from datetime import UTC, datetime
from typing import Any

import grpc.aio

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.log_merge import merge_by_time
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.coordinator.api.logs.source_selection import (
    LogTarget,
    get_tail_lines,
    list_target_tasks,
    select_initial_tasks,
)
from cloudless.coordinator.identity.caller import allowed_namespaces, may_see
from cloudless.core.state import Node, Task, View
from cloudless.core.state.cluster_view import require_supported_agent
from cloudless.errors import AgentUnreachable, CloudlessError, NotFound
from cloudless.rpc.v1 import agent_pb2
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.agent_pb2_grpc import AgentLogServiceStub

LOOKUP_TIMEOUT_S = 10.0
IDLE_TIMEOUT_S = 45.0
"""An agent that sends nothing for this long is skipped, because the merge cannot continue without its next chunk."""
QUEUE_LENGTH_MAX = 32
CLOCK_SKEW_MS = 10_000
"""The tolerance for comparing times that different coordinators have recorded."""

_OFFLINE = "the node is offline"
_Send = Callable[[pb.ReadLogsResponse], Awaitable[None]]


async def find_removed_task(view: View, task_id: str, namespace: str, dialler: Dialer) -> LogTarget:
    """Find the node and the workload of a task that is no longer stored. Raises NotFound.

    A task that the caller may not read causes the same error as an unknown task.
    """
    nodes = [node for node in view.nodes.values() if node.info is not None]
    results = await asyncio.gather(*(_find_owner(view, node, task_id, dialler) for node in nodes))
    for node, owner in zip(nodes, results, strict=True):
        if isinstance(owner, agent_pb2.LogOwner) and namespace in ("", owner.namespace) and _may_read(view, owner):
            return LogTarget(owner.namespace, owner.workload, task_id, owner.workload_uid, node.id)
    if failed := sorted(node.id for node, result in zip(nodes, results, strict=True) if result is False):
        raise NotFound(
            f"task {task_id} does not exist, and the nodes that responded have no logs of it",
            hint=f"its logs may be on a node that did not respond: {', '.join(failed)}",
        )
    raise NotFound(
        f"task {task_id} does not exist, and no node has retained its logs",
        hint="use the complete ID for a removed task, or run `cloudless task list` to see the existing tasks",
    )


async def _find_owner(view: View, node: Node, task_id: str, dialler: Dialer) -> agent_pb2.LogOwner | bool:
    """Return the owner of the task's logs on a node. If there is none, return whether the node responded."""
    try:
        async with connect_to_node_agent(view, node.id, dialler) as channel:
            request = agent_pb2.FindLogOwnerRequest(task_id=task_id)
            owner: agent_pb2.LogOwner = await AgentLogServiceStub(channel).FindLogOwner(
                request, timeout=LOOKUP_TIMEOUT_S
            )
            return owner
    except CloudlessError as error:
        return isinstance(error, NotFound)


def _may_read(view: View, owner: agent_pb2.LogOwner) -> bool:
    """Return whether the caller may read the retained logs of a workload.

    A namespace is only a name, which may have been given to another team since a workload was deleted. The logs of a
    deleted workload are therefore hidden from users who are restricted to namespaces.
    """
    workload = view.workloads.get((owner.namespace, owner.workload))
    exists = workload is not None and workload.record.uid == owner.workload_uid
    return may_see(owner.namespace) if exists else not allowed_namespaces()


class HistoryReader:
    """Reads the output that exists at the time of one request."""

    def __init__(self, view: View, dialler: Dialer, request: pb.ReadLogsRequest, target: LogTarget) -> None:
        self._view = view
        self._dialler = dialler
        self._request = request
        self._target = target
        self._tasks = [task for task in list_target_tasks(view, target) if task.observed is not None]
        self._current_ids = {task.id for task in select_initial_tasks(view, self._tasks)}
        self._pumps: list[asyncio.Task[None]] = []

    async def read(self) -> AsyncGenerator[pb.ReadLogsResponse, None]:
        """Yield the output in time order. Errors and notices are yielded as soon as they are known."""
        try:
            sources = [self._prefetch(_reject_removed_node, *item) for item in self._list_removed_nodes()]
            for node in self._select_nodes():
                tasks = [task for task in self._tasks if task.desired.node_id == node.id]
                if notice := self._describe_replacement(node):
                    yield pb.ReadLogsResponse(notice=notice)
                sources.append(self._prefetch(self._read_node, node, tasks))
            async with aclosing(merge_by_time([(0, source) for source in sources])) as merged:
                async for response in merged:
                    yield response
        finally:
            for pump in self._pumps:
                pump.cancel()
            await asyncio.gather(*self._pumps, return_exceptions=True)

    def _describe_replacement(self, node: Node) -> str:
        """Return a notice if the requested output may be on an earlier host with the same node ID, or else "".

        A new host enrolls after the node's record was created or, if that record was removed, after the node's tasks
        were created. A host that enrolls again with its data looks the same, so the loss is not certain.
        """
        assert node.info is not None
        identity = self._view.identities.get(("agent", node.id))
        joined_ms = max(node.info.enrolled_at_ms, identity.record.enrolled_at_ms if identity else 0)
        if self._request.since_s and joined_ms < (time.time() - self._request.since_s) * 1000:
            return ""
        tasks = (task.desired for task in list_target_tasks(self._view, self._target))
        created_ms = [task.created_at_ms for task in tasks if task.node_id == node.id]
        workload = self._view.workloads.get((self._target.namespace, self._target.workload))
        if workload is not None and not self._target.task_id:
            # The workload may have had tasks on the node that are no longer stored.
            created_ms.append(max(workload.record.created_at_ms, node.info.enrolled_at_ms))
        if not any(0 < at_ms < joined_ms - CLOCK_SKEW_MS for at_ms in created_ms):
            return ""
        return (
            f"node {node.id}: output from before {datetime.fromtimestamp(joined_ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ} "
            "may be missing, because the node's host was replaced or enrolled again at that time"
        )

    def _select_nodes(self) -> list[Node]:
        nodes = (node for _, node in sorted(self._view.nodes.items()) if node.info is not None)
        return [node for node in nodes if self._target.node_id in ("", node.id)]

    def _list_removed_nodes(self) -> list[tuple[Node, list[Task]]]:
        """Return the nodes that have left the cluster although some of their tasks are still stored."""
        node_ids = {task.desired.node_id for task in self._tasks} - {node.id for node in self._select_nodes()}
        return [(Node(id), [task for task in self._tasks if task.desired.node_id == id]) for id in sorted(node_ids)]

    def _prefetch(
        self, read: Callable[[Node, Sequence[Task], _Send], Awaitable[None]], node: Node, tasks: Sequence[Task]
    ) -> AsyncGenerator[pb.ReadLogsResponse, None]:
        """Start to read from a node in the background, so that the nodes respond concurrently. Return the responses."""
        queue: asyncio.Queue[pb.ReadLogsResponse | None] = asyncio.Queue(QUEUE_LENGTH_MAX)

        async def pump() -> None:
            try:
                if self._request.until_ms:
                    require_supported_agent(self._view, node.id, "end a log at a given time")
                await read(node, tasks, queue.put)
            except Exception as error:  # the other nodes must still be read
                await self._report_failure(node, tasks, str(error) or repr(error), queue.put)
            await queue.put(None)

        async def drain() -> AsyncGenerator[pb.ReadLogsResponse, None]:
            while (response := await queue.get()) is not None:
                yield response

        self._pumps.append(asyncio.create_task(pump(), name=f"log-history-{node.id}"))
        return drain()

    async def _report_failure(self, node: Node, tasks: Sequence[Task], reason: str, send: _Send) -> None:
        for task in tasks:
            if task.id in self._current_ids:
                await send(pb.ReadLogsResponse(task_id=task.id, stream="error", data=reason.encode()))
        if not self._target.task_id:
            if node.info is not None and not node.reachable:
                reason = _OFFLINE  # clients can merge the notices of several workloads only if they are equal
            await send(pb.ReadLogsResponse(notice=f"the logs that node {node.id} has retained are missing: {reason}"))
        elif not tasks:
            await send(pb.ReadLogsResponse(task_id=self._target.task_id, stream="error", data=reason.encode()))

    async def _read_node(self, node: Node, tasks: Sequence[Task], send: _Send) -> None:
        if not tasks and not node.reachable and not self._target.task_id:
            raise AgentUnreachable(_OFFLINE)
        target = self._target
        request = agent_pb2.ReadLogHistoryRequest(
            owner=agent_pb2.LogOwner(namespace=target.namespace, workload=target.workload, workload_uid=target.uid),
            task_id=target.task_id,
            attempt=self._request.attempt,
            tail_lines=get_tail_lines(self._request),
            since_s=self._request.since_s,
            since_ms=self._request.since_ms,
            until_ms=self._request.until_ms,
        )
        async with connect_to_node_agent(self._view, node.id, self._dialler) as channel:
            call = AgentLogServiceStub(channel).ReadLogHistory(request)
            while (response := await _receive(call, node)) is not None:
                for chunk in response.batch:
                    if chunk.stream == "notice":
                        await send(pb.ReadLogsResponse(notice=f"node {node.id}: {chunk.data.decode(errors='replace')}"))
                    else:
                        await send(build_response(chunk.task_id, chunk.slot, chunk))


async def _reject_removed_node(node: Node, tasks: Sequence[Task], send: _Send) -> None:
    raise AgentUnreachable(f"node {node.id} is no longer in the cluster")


def build_response(task_id: str, slot: int, chunk: Any) -> pb.ReadLogsResponse:
    """Convert a chunk from an agent to the response for a request with `history`."""
    return pb.ReadLogsResponse(
        task_id=task_id, stream=chunk.stream, data=chunk.data, at_ms=chunk.at_ms, attempt=chunk.attempt, slot=slot
    )


async def _receive(call: Any, node: Node) -> Any:
    """Return the next message of a stream, or None at its end. Raises AgentUnreachable."""
    try:
        async with asyncio.timeout(IDLE_TIMEOUT_S):
            message = await call.read()
    except TimeoutError as error:
        raise AgentUnreachable(f"node {node.id} sent no logs for {IDLE_TIMEOUT_S:g} seconds") from error
    return None if message is grpc.aio.EOF else message
