"""Recognize the live copies that may lack files.

restic saves a snapshot even if it could not read some files, and the tags of a live copy have no counts that reveal
this. A crash or an append-only target keeps the agent from removing such a snapshot. Only the agent's result proves
that a live copy is complete, and a verification does not. An adopted one is kept, because it may be the only backup.

The same holds for a backup in place, whose freeze may have ended before restic had read all files.
"""

from __future__ import annotations

from cloudless.core.backups.volumes.snapshot_tags import UNSTAGED_METHODS
from cloudless.core.model import VolumeSnapshot


def is_unconfirmed(snapshot: VolumeSnapshot) -> bool:
    return bool(describe_doubt(snapshot))


def describe_doubt(snapshot: VolumeSnapshot) -> str:
    """Return why only a user may select a backup, as the predicate of a sentence, or ""."""
    if snapshot.unrequested_at_ms:
        return "was not requested by this cluster, and may be forged"
    if snapshot.adopted and snapshot.method in UNSTAGED_METHODS:
        return "may lack files or be inconsistent, because its completion was not recorded"
    return ""
