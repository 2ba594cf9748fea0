"""Delete the directories that a crash has left. This can take minutes, so the agent's start does not wait for it."""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Sequence
from pathlib import Path


def discard_leftovers(parent: Path, prefix: str) -> None:
    """Free the names of the directories that start with `prefix`, and delete their contents in the background.

    The new names have the same prefix, so the next start continues an interrupted deletion.
    """
    renamed = []
    for path in list(parent.glob(f"{prefix}*")):
        try:
            if not path.is_symlink() and path.is_dir():
                renamed.append(path.rename(parent / f"{prefix}deleting-{os.urandom(8).hex()}"))
        except OSError:  # a full disk may have no space for the new name
            _delete([path])
    if renamed:
        threading.Thread(target=_delete, args=(renamed,), name="delete-leftovers", daemon=True).start()


def _delete(paths: Sequence[Path]) -> None:
    for path in paths:
        shutil.rmtree(path, ignore_errors=True)
