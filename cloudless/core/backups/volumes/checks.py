"""Decide when a repository is checked, and which part of its data the check reads.

Every check reads all metadata. The parts of the data rotate, and only a conclusive check advances the rotation.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.schedule import FULL_CHECK_INTERVAL_MS
from cloudless.core.backups.volumes.snapshot_list import MISSING, SUSPECTED
from cloudless.core.backups.volumes.targets import is_s3
from cloudless.core.model import BackupRepository, BackupTargetRecord
from cloudless.core.state.cluster_view import View
from cloudless.errors import FieldViolation, InvalidSpec

ALL_DATA = "1/1"
PARTS_MAX = 256
"""restic assigns a pack to a part by the first byte of its ID."""
S3_PARTS = 12
S3_VERIFY_INTERVAL_S = 7 * 86_400.0


def configure_checks(view: View, target: BackupTargetRecord, parts: int) -> BackupTargetRecord:
    """Set the number of parts, unless it is 0. A new S3 target reads less by default, because downloads are billed."""
    if not 0 <= parts <= PARTS_MAX:
        raise InvalidSpec([FieldViolation("check_parts", f"must be between 1 and {PARTS_MAX}")])
    existing = catalog.find_target(view, target.name)
    if is_s3(target.url) and not (existing is not None and is_s3(existing.url)):
        target = replace(target, check_parts=S3_PARTS, verify_interval_s=S3_VERIFY_INTERVAL_S)
    return replace(target, check_parts=parts or target.check_parts)


def select_subset(target: BackupTargetRecord | None, check_count: int) -> str:
    """Return the part that the next periodic check reads, in the syntax of `restic check --read-data-subset`."""
    parts = max(1, target.check_parts if target else 1)
    return f"{check_count % parts + 1}/{parts}"


def is_suspect(repository: BackupRepository) -> bool:
    return repository.needs_repair or any(snapshot.damage == SUSPECTED for snapshot in repository.snapshots)


def is_check_due(view: View, repository: BackupRepository, now_ms: int) -> bool:
    """A target that cannot be pruned cannot be repaired either, so a suspicion does not shorten its interval."""
    is_old = now_ms >= (repository.checked_at_ms or repository.created_at_ms) + FULL_CHECK_INTERVAL_MS
    is_periodic = is_old and any(snapshot.damage != MISSING for snapshot in repository.snapshots)
    if catalog.can_prune(view, repository.target):
        return is_periodic or is_suspect(repository)
    target = catalog.find_target(view, repository.target)
    is_enabled = is_suspect(repository) or bool(target and target.check_parts)
    return is_periodic and is_enabled and not repository.deleting
