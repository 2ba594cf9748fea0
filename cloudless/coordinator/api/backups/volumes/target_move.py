"""Keep a backup target idle from the verification of its copy until the switch to the new address.

The move extends the pause a few minutes at a time, so the pause ends soon after its client or coordinator has failed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.backups.recovery.copy_verification import CopyVerification
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.coordinator.backups.volumes.target_probe import ProbeResult
from cloudless.core.backups.recovery.key_replacement import plan_restart
from cloudless.core.backups.recovery.state_backups import get_saved_at_ms, get_status
from cloudless.core.backups.recovery.target_moves import CopyFault, build_refusal, list_source_nodes, plan_moved_records
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.target_pauses import plan_pause, require_movable
from cloudless.core.backups.volumes.targets import format_address, overlaps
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

    def __init__(
        self, access: StateAccess, repositories: Repositories, copy: BackupTargetRecord, probe: ProbeResult
    ) -> None:
        self._access = access
        self._repositories = repositories
        self._copy = copy
        self._probe = probe
        self._has_outdated_keys = False
        self._idle_since_ms = 0
        self._faults: list[CopyFault] = []
        self.warnings: list[str] = []
        self.repository_count = 0

    @property
    def _original(self) -> BackupTargetRecord:
        return catalog.get_target(self._access.view, self._copy.name)

    def check_separation(self, *, is_strict: bool) -> None:
        """After a move, a user deletes the old files. Raises Conflict if `is_strict` and that would delete the copy."""
        if not self._probe.shares_storage and not overlaps(self._original, self._copy):
            return
        overlap = (
            f"{format_address(self._copy)} shares its storage with {format_address(self._original)}, so deleting the "
            "old files could destroy the only backups"
        )
        if is_strict:
            raise Conflict(
                f"backup target {self._copy.name} was not moved, because {overlap}",
                hint="copy the files to a separate location; if only the name of the location has changed, use "
                "`cloudless backup target add`",
            )
        self.warnings.append(overlap)

    @asynccontextmanager
    async def pause(self) -> AsyncIterator[None]:
        """Wait until the target is idle. A failure ends the pause if this attempt has started it."""
        ends_pause = not self._original.paused_until_ms
        await self._write(self._plan_extension)
        renewal = asyncio.create_task(self._renew_pause(), name="target-pause")
        try:
            await self._wait_until_idle()
            yield
        except asyncio.CancelledError:
            ends_pause = False  # The client's retry may already depend on the pause.
            raise
        finally:
            renewal.cancel()
            await asyncio.gather(renewal, return_exceptions=True)
            if ends_pause:
                with suppress(CloudlessError):  # The pause also expires.
                    await self._write(lambda view: plan_pause(view, self._copy.name, 0, 0))

    async def verify(self, *, accepts_faults: bool, accepts_risks: bool) -> None:
        """Raises Conflict unless it may accept each fault of the copy, and each failed read that is a risk."""
        original = None if self._probe.previous_error else self._original
        verification = CopyVerification(self._access.view, self._repositories, original, self._copy)
        self._faults = await verification.run()
        unverified = self._describe_unverified(sorted(verification.unreadable_paths))
        source_nodes = list_source_nodes(self._access.view, self._copy.name)
        risks = [*unverified, *(error for node, error in self._probe.node_errors.items() if node in source_nodes)]
        if (self._faults and not accepts_faults) or (risks and not accepts_risks):
            raise build_refusal(self._copy, self._faults, risks)
        self.repository_count = verification.repository_count
        self._has_outdated_keys = verification.has_outdated_keys
        self.warnings += (*unverified, *(f"the copy is incomplete: {fault}" for fault in self._faults))
        if self._original.append_only and not self._copy.append_only:
            self.warnings.append("the old address was append-only, but the new address is not declared as append-only")

    def plan_switch(self, view: View) -> Change:
        """Return the writes that accompany the new address. Raises Conflict if the verification is outdated."""
        require_movable(view, self._copy.name)
        if catalog.get_target(view, self._copy.name).idle_since_ms != self._idle_since_ms:
            raise self._build_resumed_error()
        moved = plan_moved_records(view, self._copy, self._faults, self._access.clock.wall_ms())
        restart = plan_restart(view, has_outdated_keys=self._has_outdated_keys)
        return Change(puts=moved.puts + restart.puts, preconditions=moved.preconditions + restart.preconditions)

    def _describe_unverified(self, paths: Sequence[str]) -> list[str]:
        address = format_address(self._original)
        if self._probe.previous_error:
            return [
                f"{address} cannot be read ({self._probe.previous_error}), so the copy was compared only with the "
                "cluster's records, and may be the same files under another name"
            ]
        return [
            f"{path} in {address} cannot be read, so its copy was compared only with the cluster's records"
            for path in paths
        ]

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


async def wait_until_recoverable(access: StateAccess, name: str) -> list[str]:
    """Wait for what a recovery needs after a move, and return a warning for each part that is still missing."""
    deadline_s = access.clock.monotonic_s() + STATE_TIMEOUT_S
    while access.clock.monotonic_s() < deadline_s and not all(_map_outdated_states(access.view, name).values()):
        await access.clock.sleep(POLL_PERIOD_S)
    warnings = [
        f"target {other} has no cluster state with the new address yet ({obstacle or 'the upload is pending'}); keep "
        "the old files until `cloudless backup status` shows a newer state"
        for other, obstacle in _map_outdated_states(access.view, name).items()
    ]
    if (key := catalog.find_recovery_key(access.view)) is not None and key.phase:
        warnings.append(
            "the replacement of the recovery key continues at the new address; keep both keys and the old files until "
            "`cloudless backup key --check FILE` shows that it is complete"
        )
    return warnings


def _map_outdated_states(view: View, moved_name: str) -> dict[str, str]:
    """Return the targets whose state predates the move, each with the obstacle to its upload or ""."""
    moved_at_ms = catalog.get_target(view, moved_name).updated_at_ms
    obstacles = {}
    for target in catalog.list_targets(view):
        status = get_status(view, target)
        if target.name == moved_name:  # The switch has cleared the last attempt.
            is_outdated = not status.attempted_at_ms or bool(status.error)
        else:
            is_outdated = get_saved_at_ms(status) < moved_at_ms
        if is_outdated:
            obstacles[target.name] = "it is paused" if target.paused_until_ms else status.error
    return obstacles
