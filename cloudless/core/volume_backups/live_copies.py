"""Recognize the live copies that may lack files.

restic saves a snapshot even if it could not read some files, and the tags of a live copy have no counts that reveal
this. A crash or an append-only target keeps the agent from removing such a snapshot. Only the agent's result proves
that a live copy is complete, and a verification does not. An adopted one is kept, because it may be the only backup.
"""

from __future__ import annotations

from cloudless.core.model import VolumeSnapshot
from cloudless.core.volume_backups.snapshot_tags import LIVE_METHOD

UNCONFIRMED = "is a live copy whose completion was not recorded, so it may lack files"


def is_unconfirmed(snapshot: VolumeSnapshot) -> bool:
    return snapshot.adopted and snapshot.method == LIVE_METHOD
