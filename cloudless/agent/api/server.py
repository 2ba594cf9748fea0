"""The agent's gRPC server, which coordinators call to read task logs and run commands in tasks."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import AsyncGenerator, Iterable, Iterator
from contextlib import aclosing, contextmanager
from dataclasses import replace
from typing import Any

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.server import GrpcServer
from cloudless.adapters.log_merge import group_into_batches
from cloudless.agent.api.authorizer import CoordinatorAuthorizer
from cloudless.agent.api.exec import SERVICE as EXEC_SERVICE
from cloudless.agent.api.exec import AgentExec, translate_engine_errors
from cloudless.agent.api.missing_task import build_missing_task_error
from cloudless.agent.api.port_probe import SERVICE as PORT_SERVICE
from cloudless.agent.api.port_probe import AgentPorts
from cloudless.agent.config import AgentLimits
from cloudless.agent.logs.archive_format import Owner
from cloudless.agent.logs.chunk_ranges import Chunks, drop_after, follow_until, has_passed, read_tail
from cloudless.agent.logs.history import read_history
from cloudless.agent.logs.retention import LogRetention
from cloudless.agent.logs.task_history import HistoryQuery
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.errors import AgentUnreachable, NotFound, Unavailable
from cloudless.ports import CredentialSource, Executor, LogQuery
from cloudless.rpc.v1 import agent_pb2

SERVICE = agent_pb2.DESCRIPTOR.services_by_name["AgentLogService"]
Service = tuple[Any, object]
"""A protobuf service descriptor, and the object whose methods implement the service."""


class AgentLogs:
    """Implements AgentLogService on the node's executors, with a limit on concurrent log streams.

    Without the limit, log streams could use up the Docker connections that are needed for images and events.
    """

    def __init__(self, runner: TaskRunner, streams_max: int, retention: LogRetention | None = None) -> None:
        self._retention = retention
        self._runner = runner
        self._clock = SystemClock()
        self._streams_max = streams_max
        self._active_streams = 0

    async def ReadTaskLogs(
        self, request: agent_pb2.ReadTaskLogsRequest, context: Any
    ) -> AsyncGenerator[agent_pb2.ReadTaskLogsResponse, None]:
        """Stream the logs of a task's latest attempt, or of its previous attempt if requested."""
        executor = self._runner.find_executor(request.task_id)
        if executor is None:
            raise build_missing_task_error(self._runner, request.task_id)
        query = LogQuery(
            tail_lines=max(-1, request.tail_lines),
            follow=request.follow,
            since_ms=request.since_ms or self._to_since_ms(request.since_s),
            timestamps=request.timestamps or request.until_ms > 0,
            previous=request.previous,
            attempt=request.attempt,
        )
        with self._count_stream():
            async with translate_engine_errors(), aclosing(_read_log(executor, request, query)) as log:
                async for chunk in log:
                    yield agent_pb2.ReadTaskLogsResponse(
                        stream=chunk.stream, data=chunk.data, attempt=chunk.attempt, at_ms=chunk.at_ms
                    )

    async def ReadLogHistory(
        self, request: agent_pb2.ReadLogHistoryRequest, context: Any
    ) -> AsyncGenerator[agent_pb2.ReadLogHistoryResponse, None]:
        """Stream the existing output of all attempts of a workload or task, in time order."""
        query = HistoryQuery(
            owner=Owner(request.owner.namespace, request.owner.workload, request.owner.workload_uid),
            task_id=request.task_id,
            attempt=request.attempt,
            since_ms=request.since_ms or self._to_since_ms(request.since_s),
            until_ms=request.until_ms,
            tail_lines=max(-1, request.tail_lines),
        )
        with self._count_stream():
            responses = read_history(self._runner, self._get_retention(), query)
            async with aclosing(group_into_batches(responses)) as batches:
                async for batch in batches:
                    yield agent_pb2.ReadLogHistoryResponse(batch=batch)

    async def FindLogOwner(self, request: agent_pb2.FindLogOwnerRequest, context: Any) -> agent_pb2.LogOwner:
        """Return the workload of a task that is on this node or whose logs this node has retained."""
        archive, task = self._get_retention().archive, self._runner.tasks.get(request.task_id)
        owner = Owner.of(task.desired) if task else await asyncio.to_thread(archive.find_owner, request.task_id)
        if owner is None or not request.task_id:
            raise NotFound(f"this node has no logs of task {request.task_id}")
        return agent_pb2.LogOwner(namespace=owner.namespace, workload=owner.workload, workload_uid=owner.uid)

    def _get_retention(self) -> LogRetention:
        if self._retention is None or not self._runner.tasks_loaded:
            raise AgentUnreachable("the agent has not loaded its tasks yet", hint="wait for it to finish starting")
        return self._retention

    def _to_since_ms(self, since_s: float) -> int:
        return max(0, round(self._clock.wall_ms() - since_s * 1000)) if since_s > 0 else 0

    @contextmanager
    def _count_stream(self) -> Iterator[None]:
        if self._active_streams >= self._streams_max:
            raise Unavailable(f"this node has reached its limit of {self._streams_max} concurrent log streams")
        self._active_streams += 1
        try:
            yield
        finally:
            self._active_streams -= 1


def _read_log(executor: Executor, request: agent_pb2.ReadTaskLogsRequest, query: LogQuery) -> Chunks:
    read, until_ms = functools.partial(executor.read_logs, request.task_id), request.until_ms
    if not until_ms:
        return read(query)
    if query.follow:
        return follow_until(read(query), until_ms)
    if has_passed(until_ms):
        return read_tail(lambda: drop_after(read(replace(query, tail_lines=-1)), until_ms), query.tail_lines)
    return drop_after(read(query), until_ms)


async def start_server(
    address: str,
    node_id: str,
    runner: TaskRunner,
    limits: AgentLimits,
    credentials: CredentialSource | None = None,
    authorizer: CoordinatorAuthorizer | None = None,
    retention: LogRetention | None = None,
    services: Iterable[Service] = (),
) -> tuple[GrpcServer, int]:
    """Start the agent's gRPC server on `address`, and return the server and its port.

    `address` has the form host:port, where port 0 selects any free port. If `credentials` is set, `authorizer` checks
    every call. Raises PortInUse.
    """
    server = GrpcServer(
        address,
        node_id,
        concurrent_rpcs_max=limits.log_streams_max
        + limits.execs_max
        + limits.forwarded_connections_max
        + limits.volume_copies_max
        + limits.artifact_copies_max,
        credentials=credentials,
        authorizer=(authorizer or CoordinatorAuthorizer()) if credentials else None,
    )
    for descriptor, handler in (
        (SERVICE, AgentLogs(runner, limits.log_streams_max, retention)),
        (EXEC_SERVICE, AgentExec(node_id, runner)),
        (PORT_SERVICE, AgentPorts(runner)),
        *services,
    ):
        server.add(descriptor, functools.partial(getattr, handler))
    port = await server.start()
    await server.set_serving(True)
    return server, port
