"""Detect whether an image volume contains data for which its task must stay on the node."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import unquote

ENTRIES_MAX = 1_000
"""A volume with more entries counts as having data, even if they are all empty."""
_DISPOSABLE_TREES = ("/tmp/", "/run/", "/var/tmp/", "/var/run/", "/var/cache/", "/var/log/")


def contains_data(volume: Path, unmigrated: Mapping[str, Path] | None = None) -> bool:
    """Return whether a `VOLUME` path has a file with content. Unreadable paths count as data. This function blocks.

    `unmigrated` has the directory of each path whose data is still in a Docker volume.
    """
    try:
        directories = [(unquote(path.name), path) for path in volume.iterdir()]
    except OSError:
        return False  # The volume is being created or deleted.
    directories += (unmigrated or {}).items()
    pending = [directory for path, directory in directories if not f"{path}/".startswith(_DISPOSABLE_TREES)]
    count = 0
    while pending:
        try:
            with os.scandir(pending.pop()) as entries:
                for entry in entries:
                    count += 1
                    if count > ENTRIES_MAX or (entry.is_file(follow_symlinks=False) and entry.stat().st_size):
                        return True
                    if entry.is_dir(follow_symlinks=False):
                        pending.append(Path(entry))
        except OSError:
            return True
    return False
