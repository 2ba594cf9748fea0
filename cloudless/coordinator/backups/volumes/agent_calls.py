"""Call the backup service of an agent. Canceling a call stops its operation, unless the operation is detached."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

from cloudless.errors import AgentUnreachable
from cloudless.rpc.v1 import agent_backup_pb2 as pb
from cloudless.rpc.v1.agent_backup_pb2_grpc import AgentBackupServiceStub

SILENCE_TIMEOUT_S = 60.0
"""How long a stream may be silent. An agent sends its progress every second."""

OnProgress = Callable[[pb.AgentBackupProgress], None]


class BackupAgents:
    """`connect` opens a channel to a node's agent, and converts gRPC errors to typed errors."""

    def __init__(self, connect: Callable[[str], AbstractAsyncContextManager[Any]]) -> None:
        self._connect = connect

    async def back_up(
        self, node_id: str, request: pb.BackUpVolumesRequest, on_progress: OnProgress
    ) -> pb.BackUpVolumesResponse.Result:
        async with self._connect(node_id) as channel:
            return await read_result(node_id, AgentBackupServiceStub(channel).BackUpVolumes(request), on_progress)

    async def verify(self, node_id: str, request: pb.VerifySnapshotRequest, on_progress: OnProgress) -> None:
        async with self._connect(node_id) as channel:
            await read_result(node_id, AgentBackupServiceStub(channel).VerifySnapshot(request), on_progress)

    async def cancel(self, node_id: str, operation_id: str) -> None:
        async with self._connect(node_id) as channel:
            await AgentBackupServiceStub(channel).CancelOperation(pb.CancelOperationRequest(id=operation_id))


async def read_result(node_id: str, responses: Any, on_progress: OnProgress) -> Any:
    result = None
    try:
        async with asyncio.timeout(SILENCE_TIMEOUT_S) as timeout:
            async for response in responses:
                timeout.reschedule(asyncio.get_running_loop().time() + SILENCE_TIMEOUT_S)
                if response.HasField("result"):
                    result = response.result
                else:
                    on_progress(response.progress)
    except TimeoutError as error:
        raise AgentUnreachable(f"node {node_id} has not reported progress for {SILENCE_TIMEOUT_S:g} seconds") from error
    if result is None:
        raise AgentUnreachable(f"node {node_id} ended the operation without a result")
    return result
