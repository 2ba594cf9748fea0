"""Run the steps that need the recovery key, which agents never receive, such as the check of a repository.

A step continues on its coordinator after the term ends, so it completes even if it takes longer than any term. It
does not change the repository's record. The current leader collects and stores its result.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, aclosing
from typing import Any

from cloudless.adapters.grpc.operations import Operations
from cloudless.coordinator.backups.volumes.agent_calls import OnProgress, read_result
from cloudless.errors import NotLeader, OperationLost
from cloudless.rpc.v1.agent_backup_pb2 import AgentBackupProgress, CancelOperationRequest, OperationAttachment
from cloudless.rpc.v1.repository_step_pb2 import FollowRepositoryStepResponse, RepositoryStepResult

ABANDONED_AFTER_S = 60.0
"""This limit is short, because a check on a partitioned coordinator keeps the repository locked."""

Work = Callable[[], Awaitable[RepositoryStepResult]]


class CoordinatorSteps:
    """One instance serves all terms. `connect` yields the RepositoryStepService stub of another coordinator."""

    def __init__(self, own_id: str, connect: Callable[[str], AbstractAsyncContextManager[Any]]) -> None:
        self.own_id = own_id
        self._connect = connect
        self._operations: Operations[None] = Operations(ABANDONED_AFTER_S)
        self._newest_term = 0

    def start(self, key: str, attachment: OperationAttachment, work: Work) -> None:
        self._require_term(attachment.term)
        self._operations.attach(key, None, lambda _: work(), attachment.id, attachment.term)

    async def stream(self, attachment: OperationAttachment) -> AsyncGenerator[FollowRepositoryStepResponse, None]:
        self._require_term(attachment.term)
        if (operation := self._operations.find(attachment.id)) is None:
            raise OperationLost(f"coordinator {self.own_id} has restarted, or had no contact with a leader")
        operation.term = attachment.term
        async with aclosing(self._operations.follow(operation)) as states:
            async for _ in states:
                yield FollowRepositoryStepResponse(progress=AgentBackupProgress())
        yield FollowRepositoryStepResponse(result=operation.get_result())

    async def follow(
        self, coordinator_id: str, attachment: OperationAttachment, on_progress: OnProgress
    ) -> RepositoryStepResult:
        if coordinator_id == self.own_id:
            return await read_result(coordinator_id, self.stream(attachment), on_progress)
        async with self._connect(coordinator_id) as stub:
            return await read_result(coordinator_id, stub.FollowRepositoryStep(attachment), on_progress)

    async def cancel(self, coordinator_id: str, operation_id: str) -> None:
        if coordinator_id == self.own_id:
            await self._operations.cancel(operation_id)
            return
        async with self._connect(coordinator_id) as stub:
            await stub.CancelRepositoryStep(CancelOperationRequest(id=operation_id))

    async def close(self) -> None:
        await self._operations.close()

    def _require_term(self, term: int) -> None:
        """A former leader must not start a step after its successor has found that the step is not running."""
        if term < self._newest_term:
            raise NotLeader(f"term {term} has ended")
        self._newest_term = term
