"""End the freeze and delete the snapshot that a killed agent has left.

Other components clean up the rest: the volume store deletes staging directories, and the task runner removes the
container of a check or restore command as an orphan.
"""

from __future__ import annotations

import os
from pathlib import Path

from loguru import logger

from cloudless.adapters.volume_backups.copy_on_write import delete_snapshot
from cloudless.adapters.volume_backups.freeze import thaw_journaled

FREEZE_JOURNAL = "backup-freeze.json"
SNAPSHOT = "volumes/.snapshot-for-backup"


def clean_up_capture(data_dir: Path) -> None:
    try:
        if os.path.exists(data_dir / FREEZE_JOURNAL):
            thaw_journaled(data_dir / FREEZE_JOURNAL)
        if os.path.exists(data_dir / SNAPSHOT):
            delete_snapshot(data_dir / SNAPSHOT)
    except OSError as error:
        logger.warning("cannot clean up after an interrupted backup: {}", error)
