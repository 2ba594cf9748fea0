"""Find the repositories of cluster states in a backup target. Each leak of the recovery key adds a generation."""

from __future__ import annotations

from dataclasses import dataclass, field

from cloudless.adapters.restic.repository import Repository
from cloudless.core.backups.recovery.target_layout import format_state_repository
from cloudless.core.backups.volumes.targets import TargetCredentials, build_access
from cloudless.core.model import BackupTargetRecord
from cloudless.errors import CorruptBackup, WrongKey

MISSING_GENERATIONS_MAX = 2
"""The number of consecutive generations that a user may have deleted. The next upload creates them again."""


@dataclass(frozen=True, slots=True)
class RecoverySource:
    """A backup target and everything that is needed to read it.

    `at_ms` excludes later backups. `state_id` selects the state that the plan has shown.
    """

    target: BackupTargetRecord
    credentials: TargetCredentials
    recovery_key: str = field(repr=False)
    at_ms: int = 0
    state_id: str = ""

    def open_path(self, path: str) -> Repository:
        return Repository(build_access(self.target, self.credentials, path, self.recovery_key))

    def open_states(self, generation: int) -> Repository:
        return self.open_path(format_state_repository(generation))


async def find_generations(source: RecoverySource, first: int = 0) -> dict[int, bool]:
    """Return the generations that exist from `first` on, and whether the key opens each. Raises BackupError."""
    found: dict[int, bool] = {}
    generation = first
    while generation <= max(found, default=first - 1) + 1 + MISSING_GENERATIONS_MAX:
        try:
            if await source.open_states(generation).exists():
                found[generation] = True
        except (WrongKey, CorruptBackup):
            found[generation] = False
        generation += 1
    return found


async def select_generation(source: RecoverySource, known: int) -> int:
    """Return the lowest generation that the key may use. A restored state is unaware of those after `known`."""
    if not (later := await find_generations(source, known + 1)):
        return known
    newest = max(later)
    return newest if later[newest] else newest + 1
