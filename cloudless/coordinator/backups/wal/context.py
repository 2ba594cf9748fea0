"""The dependencies of the jobs for one log, and their writes to its record."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any

from loguru import logger

from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.job_runner import JobRunner
from cloudless.core.backups.volumes.catalog import find_repository, plan_repository_update
from cloudless.core.backups.wal.streams import record_errors
from cloudless.core.model import BackupRepository
from cloudless.core.state.cluster_view import View
from cloudless.errors import AgentUnreachable, CloudlessError, NotFound, Unavailable
from cloudless.ports import Clock, IdGenerator
from cloudless.rpc.v1.agent_wal_pb2_grpc import AgentWalServiceStub

CALL_TIMEOUT_S = 40.0
WRITE_ATTEMPTS = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class WalDependencies:
    """`connect` opens a channel to a node's agent, and converts gRPC errors to typed errors."""

    replica: Replica
    repositories: Repositories
    connect: Callable[[str], AbstractAsyncContextManager[Any]]
    clock: Clock
    ids: IdGenerator


@dataclass(frozen=True, slots=True)
class WalContext:
    dependencies: WalDependencies
    jobs: JobRunner
    namespace: str
    repository_id: str

    @property
    def view(self) -> View:
        return self.dependencies.replica.machine

    @property
    def record(self) -> BackupRepository:
        if (record := find_repository(self.view, self.namespace, self.repository_id)) is None:
            raise NotFound(f"repository {self.repository_id} was removed")
        return record

    def now_ms(self) -> int:
        return self.dependencies.clock.wall_ms()

    async def update(self, transition: Callable[..., BackupRepository], *args: Any, **kwargs: Any) -> None:
        """Apply a transition to the current record, in a fenced write. Raises CloudlessError."""
        for _ in range(WRITE_ATTEMPTS):
            if (updated := transition(self.record, *args, **kwargs)) == self.record:
                return
            change = plan_repository_update(self.view, [updated], f"update the log status of volume {updated.volume}")
            if await self.jobs.commit(replace(change, routine=True)):
                return
        raise Unavailable("cannot store the status of the write-ahead log")

    async def attempt(self, error_field: str, work: Awaitable[None], *, code_field: str = "") -> bool:
        """Store or clear the error of some work, and return whether it has succeeded."""
        message, reason_code = "", ""
        try:
            await work
        except CloudlessError as error:
            message, reason_code = str(error), error.reason_code
        except Exception as error:  # A bug must be reported like any other failure.
            logger.opt(exception=error).error("the work on a write-ahead log failed unexpectedly")
            message = f"internal error: {error!r}"
        fields = {error_field: message}
        if code_field:
            fields[code_field] = reason_code
        await self.update(record_errors, self.now_ms(), **fields)
        return not message

    @asynccontextmanager
    async def call(self, node_id: str, timeout_s: float | None = CALL_TIMEOUT_S) -> AsyncIterator[Any]:
        try:
            async with asyncio.timeout(timeout_s), self.dependencies.connect(node_id) as channel:
                yield AgentWalServiceStub(channel)
        except TimeoutError as error:
            raise AgentUnreachable(f"node {node_id} did not respond in time") from error
