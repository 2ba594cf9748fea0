"""Record that `node retire` has copied a backup repository to another node."""

from __future__ import annotations

from typing import Any

from google.protobuf.message import DecodeError

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request, with_puts
from cloudless.core.backups.volumes.relocation import plan_relocation
from cloudless.core.backups.volumes.storage_nodes import StorageNode
from cloudless.core.model import BackupRepository
from cloudless.core.state import View
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.node_storage_pb2 import RelocateRepositoryRequest, RelocateRepositoryResponse


class RelocationHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access

    async def RelocateRepository(self, request: RelocateRepositoryRequest, context: Any) -> RelocateRepositoryResponse:
        try:
            copied = codec.from_message(objects_pb2.BackupRepository.FromString(request.repository), BackupRepository)
        except DecodeError as error:
            raise InvalidSpec([FieldViolation("repository", "must be a serialized BackupRepository")]) from error

        def decide(view: View) -> WriteDecision:
            change = plan_relocation(view, copied, StorageNode(request.node_id, request.agent_id))
            if change is None:
                return WriteDecision(None, {})
            subject = f"volume/{copied.namespace}/{copied.volume}"
            event = self._access.event("VolumeBackupsMoved", subject, change.reason)
            return WriteDecision(with_puts(change, event), {})

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return RelocateRepositoryResponse(header=self._access.header(written.revision))
