"""Add a new recovery key to all repositories, and later remove the replaced keys.

`core.backups.recovery.key_replacement` explains the phases. The work on each repository is idempotent, so a new leader
repeats the current phase. A key is removed only by a restic process that has opened the repository with the new key.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

from loguru import logger

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.backups.recovery.state_backups import ERROR_LENGTH_MAX
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.coordinator.backups.volumes.target_probe import PROBE_PATH
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.backoff import compute_backoff
from cloudless.core.backups.recovery import key_replacement
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.key_ring import KeyRing
from cloudless.core.backups.volumes.targets import derive_password, format_address
from cloudless.core.backups.wal.streams import list_stored_parts
from cloudless.core.model import BackupRepository, BackupTargetRecord, RecoveryKeyRecord
from cloudless.core.plan import Change
from cloudless.core.state import View
from cloudless.errors import CloudlessError, Conflict, CorruptBackup, RepositoryMissing, WrongKey
from cloudless.ports import Clock

POLL_PERIOD_S = 5.0
RETRY_DELAY_MAX_S = 600.0


class KeyReplacer:
    """Leader controller that carries out a replacement. `save_state` stores the cluster state in the named target."""

    def __init__(
        self, replica: Replica, repositories: Repositories, save_state: Callable[[str], Awaitable[None]], clock: Clock
    ) -> None:
        self._replica = replica
        self._repositories = repositories
        self._save_state = save_state
        self._clock = clock

    async def run(self, term: int, committer: Committer) -> None:
        view = self._replica.machine
        while True:
            if (record := catalog.find_recovery_key(view)) is not None and self._is_due(record):
                phase = _Phase(view, self._repositories, self._save_state, record, self._repositories.decrypt_keys())
                await self._complete(phase, committer)
            await self._clock.sleep(POLL_PERIOD_S)

    def _is_due(self, record: RecoveryKeyRecord) -> bool:
        view = self._replica.machine
        if record.phase == key_replacement.RETIRING:
            return not any(key_replacement.list_pending(view, self._clock.wall_ms()))
        return record.phase == key_replacement.ADDING and not catalog.is_paused(view)

    async def _complete(self, phase: _Phase, committer: Committer) -> None:
        attempts = 0
        while phase.is_current:
            error = await phase.attempt()
            attempts += 1
            if phase.is_current:
                await commit_changes(committer, self._replica, [self._plan_result(error)])
            retry_at_s = self._clock.monotonic_s() + compute_backoff(attempts, POLL_PERIOD_S, RETRY_DELAY_MAX_S)
            while phase.is_current and self._clock.monotonic_s() < retry_at_s:
                await self._clock.sleep(POLL_PERIOD_S)

    def _plan_result(self, error: str) -> Change:
        view = self._replica.machine
        if not error:
            return key_replacement.plan_next_phase(view, self._clock.wall_ms())
        logger.warning("cannot continue the replacement of the recovery key: {}", error)
        record = replace(key_replacement.get_key_record(view), error=error[:ERROR_LENGTH_MAX])
        return key_replacement.plan_key_update(view, record, "record a failure of the recovery key's replacement")


@dataclass(slots=True)
class _Phase:
    """The work of one phase. `finished` has the names of the targets and the keys of the repository records.

    The phase starts over if a target is added, moved, paused or resumed.
    """

    view: View
    repositories: Repositories
    save_state: Callable[[str], Awaitable[None]]
    record: RecoveryKeyRecord
    ring: KeyRing
    finished: set[str] = field(default_factory=set)
    locations: set[tuple[str, bool]] = field(init=False)

    def __post_init__(self) -> None:
        self.locations = self._list_locations()

    @property
    def is_current(self) -> bool:
        stored = key_replacement.get_key_record(self.view)
        is_same_phase = stored.phase == self.record.phase and len(stored.earlier_secrets) == len(self.ring.earlier)
        return is_same_phase and self._list_locations() == self.locations

    async def attempt(self) -> str:
        """Try all unfinished work, and return the first error or ""."""
        steps = {target.name: partial(self._update_target, target) for target in catalog.list_targets(self.view)}
        for record in catalog.list_repositories(self.view):
            if not catalog.is_lost(self.view, record):
                for part in list_stored_parts(record):
                    steps[catalog.repository_key(part)] = partial(self._update_volume, part)
        first_error = ""
        for name, step in steps.items():
            if name in self.finished:
                continue
            try:
                await step()
                self.finished.add(name)
            except CloudlessError as error:
                first_error = first_error or str(error)
        return first_error

    def _list_locations(self) -> set[tuple[str, bool]]:
        return {(format_address(target), bool(target.paused_until_ms)) for target in catalog.list_targets(self.view)}

    def _require_unpaused(self, target_name: str) -> None:
        if catalog.is_target_paused(self.view, target_name):
            raise Conflict(
                f"backup target {target_name} is paused",
                hint=f"move it, or run `cloudless backup target resume {target_name}`",
            )

    async def _update_target(self, target: BackupTargetRecord) -> None:
        self._require_unpaused(target.name)
        # The state comes first. A recovery with the new key must not continue in the repositories of a leaked key.
        await self.save_state(target.name)
        await self._update_generation(target, self.record.generation)
        for generation in reversed(range(self.record.generation)):
            with suppress(RepositoryMissing, WrongKey, CorruptBackup):
                await self._update_generation(target, generation)
        await self._update_path(target, PROBE_PATH, 0)

    async def _update_generation(self, target: BackupTargetRecord, generation: int) -> None:
        await self._update_path(target, layout.format_state_repository(generation), generation)
        states = await self.repositories.open_states(target, generation).list_snapshots()
        for namespace in layout.list_namespaces(states):
            await self._update_path(target, layout.format_artifact_repository(namespace, generation), generation)

    async def _update_path(self, target: BackupTargetRecord, path: str, generation: int) -> None:
        repository = self.repositories.open_path(target, path, generation=generation, pruning=True)
        await self._update_keys(repository, target.name, generation, path if path == PROBE_PATH else "")

    async def _update_volume(self, record: BackupRepository) -> None:
        async with self.repositories.lock(record), self.repositories.open(record, pruning=True) as repository:
            await self._update_keys(
                repository, record.target, record.generation, catalog.format_repository_path(record)
            )

    async def _update_keys(self, repository: Repository, target_name: str, generation: int, agent_path: str) -> None:
        """`agent_path` is the repository's path if agents have a password for it."""
        if not self.is_current:
            raise Conflict("the recovery key or a target has changed")
        self._require_unpaused(target_name)
        if not (replaced_keys := self.ring.list_earlier(generation)) or not await _can_open(repository):
            return
        for password in _list_passwords(self.ring.current, agent_path):
            if not await repository.accepts(password):
                await repository.add_key(password)
        if self.record.phase == key_replacement.RETIRING and catalog.can_prune(self.view, target_name):
            for key in replaced_keys:
                for password in _list_passwords(key, agent_path):
                    await repository.remove_keys(password)


async def _can_open(repository: Repository) -> bool:
    """A repository that none of the keys opens loses nothing, and must not keep a leaked key valid elsewhere."""
    try:
        return await repository.exists()
    except (WrongKey, CorruptBackup) as error:
        logger.warning("skipping a repository in the replacement of the recovery key: {}", error.message)
        return False


def _list_passwords(key: str, agent_path: str) -> list[str]:
    return [key, derive_password(key, agent_path)] if agent_path else [key]
