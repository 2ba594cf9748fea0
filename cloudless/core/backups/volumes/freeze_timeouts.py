"""Suspend the scheduled backups of a volume whose freeze cannot finish, because every attempt pauses its tasks.

One timeout suffices if the size of the data explains it. Otherwise, the host may have been overloaded, and the backup
is retried twice after long delays. A user can always request a backup. The suspension ends with a successful backup,
or when the policies, the directories or the agent's version change.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.methods import list_captured_together
from cloudless.core.backups.volumes.pool_requirements import list_unpooled
from cloudless.core.model import BackupRepository
from cloudless.core.state.cluster_view import View

RETRY_DELAYS_S = (900, 4 * 3_600)
SUSPENSION_COUNT = len(RETRY_DELAYS_S) + 1


def count_timeouts(view: View, repository: BackupRepository) -> int:
    """Return the number of timeouts with the current settings."""
    if not repository.freeze_timeouts or repository.freeze_settings_hash != hash_settings(view, repository):
        return 0
    return repository.freeze_timeouts


def record_timeout(
    repository: BackupRepository, before: BackupRepository, settings_hash: str, *, is_too_large: bool
) -> BackupRepository:
    """Count a timeout. `before` and `settings_hash` are from the start of the attempt."""
    count = 1 + (before.freeze_timeouts if before.freeze_settings_hash == settings_hash else 0)
    count = max(count, SUSPENSION_COUNT) if is_too_large else count
    return replace(repository, freeze_timeouts=count, freeze_settings_hash=settings_hash)


def clear_timeouts(repository: BackupRepository) -> BackupRepository:
    return replace(repository, freeze_timeouts=0, freeze_settings_hash="")


def hash_settings(view: View, repository: BackupRepository) -> str:
    if (volume := catalog.find_source_volume(view, repository)) is None:
        return ""
    node, unpooled = view.nodes.get(volume.node_id), list_unpooled(view, volume)
    settings = [
        (other.id, other in unpooled, catalog.resolve_policy(view, other.namespace, other.name).updated_at_ms)
        for other in list_captured_together(view, volume)
    ]
    version = node.info.version if node is not None and node.info is not None else ""
    return hashlib.blake2b(repr((version, settings)).encode(), digest_size=8).hexdigest()
