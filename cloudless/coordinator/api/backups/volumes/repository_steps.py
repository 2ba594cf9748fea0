"""RPC handlers with which the leader follows or cancels a step that this coordinator started in an earlier term."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio

from cloudless.adapters.grpc.error_status import from_rpc_error
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.backups.volumes.coordinator_steps import CoordinatorSteps
from cloudless.core.identity.identity_uri import IdentityKind, server_name
from cloudless.errors import Unavailable
from cloudless.rpc.v1.agent_backup_pb2 import CancelOperationRequest, CancelOperationResponse, OperationAttachment
from cloudless.rpc.v1.repository_step_pb2 import FollowRepositoryStepResponse
from cloudless.rpc.v1.repository_step_pb2_grpc import RepositoryStepServiceStub


class RepositoryStepHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._context = context
        self.steps = CoordinatorSteps(context.settings.node_id, self._connect)

    def FollowRepositoryStep(
        self, request: OperationAttachment, context: Any
    ) -> AsyncGenerator[FollowRepositoryStepResponse, None]:
        return self.steps.stream(request)

    async def CancelRepositoryStep(self, request: CancelOperationRequest, context: Any) -> CancelOperationResponse:
        await self.steps.cancel(self.steps.own_id, request.id)
        return CancelOperationResponse()

    @asynccontextmanager
    async def _connect(self, coordinator_id: str) -> AsyncIterator[Any]:
        if (record := self._context.access.view.coordinators.get(coordinator_id)) is None:
            raise Unavailable(f"coordinator {coordinator_id} is not running")
        name = server_name(IdentityKind.COORDINATOR, coordinator_id)
        try:
            async with self._context.dialer.open(record.api_address, name) as channel:
                yield RepositoryStepServiceStub(channel)  # type: ignore[no-untyped-call]
        except grpc.aio.AioRpcError as error:
            raise from_rpc_error(error) from error
