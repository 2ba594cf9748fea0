"""End the freeze and delete the snapshot that a killed agent has left. Every agent imports this module at startup.

Other components clean up the rest: the volume store deletes staging directories, and the task runner removes the
container of a check or restore command as an orphan.
"""

from __future__ import annotations

import os
from pathlib import Path

from loguru import logger

FREEZE_JOURNAL = "backup-freeze.json"
SNAPSHOT = "volumes/.snapshot-for-backup"


def clean_up_capture(data_dir: Path) -> None:
    try:
        if os.path.exists(data_dir / FREEZE_JOURNAL):
            from cloudless.adapters.volume_backups.freeze import thaw_journaled

            thaw_journaled(data_dir / FREEZE_JOURNAL)
        if os.path.exists(data_dir / SNAPSHOT):
            from cloudless.adapters.volume_backups.copy_on_write import delete_snapshot

            delete_snapshot(data_dir / SNAPSHOT)
    except OSError as error:
        logger.warning("cannot clean up after an interrupted backup: {}", error)
