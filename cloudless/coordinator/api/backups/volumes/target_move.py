"""Keep a backup target idle from the verification of its copy until the switch to the new address.

The move extends the pause a few minutes at a time, so the pause ends soon after its client or coordinator has failed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.backups.recovery.copy_verification import CopyVerification
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.core.backups.recovery.state_backups import get_status
from cloudless.core.backups.recovery.target_moves import CopyFault, build_incomplete_error, plan_moved_records
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.target_pauses import plan_pause, require_movable
from cloudless.core.model import BackupTargetRecord
from cloudless.core.plan import Change
from cloudless.core.state import View
from cloudless.errors import CloudlessError, Conflict
from cloudless.rpc.v1.common_pb2 import WriteOptions

PAUSE_S = 300.0
RENEWAL_PERIOD_S = 60.0
IDLE_TIMEOUT_S = 150.0
STATE_TIMEOUT_S = 120.0
POLL_PERIOD_S = 0.5


class TargetMove:
    """One attempt to move a target. `copy` has the new address and the encrypted credentials."""

    def __init__(self, access: StateAccess, repositories: Repositories, copy: BackupTargetRecord) -> None:
        self._access = access
        self._repositories = repositories
        self._copy = copy
        self._idle_since_ms = 0
        self._faults: list[CopyFault] = []
        self.warnings: list[str] = []
        self.repository_count = 0

    @property
    def _original(self) -> BackupTargetRecord:
        return catalog.get_target(self._access.view, self._copy.name)

    @asynccontextmanager
    async def pause(self) -> AsyncIterator[None]:
        """Wait until the target is idle. After a failure, only a pause that the user has started continues."""
        was_paused = bool(self._original.paused_until_ms)
        await self._write(self._plan_extension)
        renewal = asyncio.create_task(self._renew_pause(), name="target-pause")
        try:
            await self._wait_until_idle()
            yield
        finally:
            renewal.cancel()
            await asyncio.gather(renewal, return_exceptions=True)
            if not was_paused:
                with suppress(CloudlessError):  # The pause also expires.
                    await self._write(lambda view: plan_pause(view, self._copy.name, 0, 0))

    async def verify(self, *, force: bool) -> None:
        """Raises Conflict if the copy is incomplete, unless `force` is set."""
        verification = CopyVerification(self._access.view, self._repositories, self._original, self._copy)
        self._faults = await verification.run()
        if self._faults and not force:
            raise build_incomplete_error(self._copy, self._faults)
        self.repository_count = verification.repository_count
        self.warnings += (f"the copy is incomplete: {fault}" for fault in self._faults)
        if not verification.has_original:
            self.warnings.append(
                f"{self._original.url} cannot be read, so the copy was compared only with the cluster's records"
            )

    def plan_switch(self, view: View) -> Change:
        """Return the writes that accompany the new address. Raises Conflict if the verification is outdated."""
        require_movable(view, self._copy.name)
        if catalog.get_target(view, self._copy.name).idle_since_ms != self._idle_since_ms:
            raise self._build_resumed_error()
        return plan_moved_records(view, self._copy, self._faults, self._access.clock.wall_ms())

    async def _wait_until_idle(self) -> None:
        clock = self._access.clock
        deadline_s = clock.monotonic_s() + IDLE_TIMEOUT_S
        while not self._original.idle_since_ms:
            if not self._original.paused_until_ms:
                raise self._build_resumed_error()
            if clock.monotonic_s() >= deadline_s:
                raise Conflict(
                    f"backup target {self._copy.name} was not moved, because a job is still using it",
                    hint=f"run `cloudless backup target pause {self._copy.name}`, which waits for the job, copy the "
                    "files again, and repeat this command",
                )
            await clock.sleep(POLL_PERIOD_S)
        self._idle_since_ms = self._original.idle_since_ms

    async def _renew_pause(self) -> None:
        while True:
            await self._access.clock.sleep(RENEWAL_PERIOD_S)
            with suppress(CloudlessError):  # `plan_switch` detects a pause that has ended.
                await self._write(lambda view: self._plan_extension(view) if self._original.paused_until_ms else None)

    def _plan_extension(self, view: View) -> Change | None:
        now_ms = self._access.clock.wall_ms()
        if self._original.paused_until_ms >= now_ms + 1000 * PAUSE_S:
            return None
        return plan_pause(view, self._copy.name, PAUSE_S, now_ms)

    def _build_resumed_error(self) -> Conflict:
        name = self._copy.name
        return Conflict(
            f"backup target {name} was not moved, because its pause has ended in the meantime",
            hint=f"run `cloudless backup target pause {name}`, copy the files again, and repeat this command",
        )

    async def _write(self, plan: Callable[[View], Change | None]) -> None:
        await self._access.write(WriteOptions(), b"", lambda view: WriteDecision(plan(view), {}), None)


async def wait_for_state(access: StateAccess, name: str) -> list[str]:
    """Wait until a moved target has a new cluster state, and return a warning if it has none."""
    deadline_s = access.clock.monotonic_s() + STATE_TIMEOUT_S
    while not (status := get_status(access.view, catalog.get_target(access.view, name))).attempted_at_ms:
        if access.clock.monotonic_s() >= deadline_s:
            break
        await access.clock.sleep(POLL_PERIOD_S)
    if status.attempted_at_ms and not status.error:
        return []
    return [
        f"no new cluster state has been stored at the new address yet ({status.error or 'the upload is pending'}); "
        "keep the old files until `cloudless backup status` shows that the target is recoverable"
    ]
