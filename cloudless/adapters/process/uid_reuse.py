"""Decide whether a task may run under the dynamic UID that owns its persistent volumes.

A task normally reuses that UID, so that it can write the files of its predecessor. But the owner of a volume is not
trustworthy: a container or an imported archive can set any owner, and in a small UID range two tasks can draw the same
number at different times. Processes with the same UID can read each other's volumes through `/proc/PID/root`, so a UID
is never shared between namespaces.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cloudless.ports import StartRequest


class UidReuse:
    """Checks UIDs against the tasks in `root`. A task's UID is recorded as the owner of its home directory."""

    def __init__(self, root: Path, find_namespace: Callable[[str], str | None]) -> None:
        self._root = root
        self._find_namespace = find_namespace
        self._lock = threading.Lock()

    def adopt_owner(self, request: StartRequest, rejected: set[int], dynamic_uids: range) -> int | None:
        """Assign the owner of a volume to the task and return it, or return None if the task needs its own UID.

        Owners that are in use by another namespace are added to `rejected`.
        """
        owners = [path.stat().st_uid for path in request.volumes.values() if path.is_dir()]
        owners = [owner for owner in owners if owner in dynamic_uids]
        if not owners:
            return None
        with self._lock:  # tasks start concurrently
            rejected.update(self._find_foreign_uids(request.task_id).intersection(owners))
            owner = next((owner for owner in owners if owner not in rejected), None)
            if owner is not None:
                os.chown(self._root / request.task_id / "home", owner, -1)
            return owner

    def _find_foreign_uids(self, task_id: str) -> set[int]:
        """Return the UIDs that only tasks of other namespaces have."""
        namespace = self._find_namespace(task_id)
        own: set[int] = set()
        foreign: set[int] = set()
        for other_id in os.listdir(self._root):
            if (other_namespace := self._find_namespace(other_id)) is not None:
                with suppress(FileNotFoundError):
                    uid = (self._root / other_id / "home").stat().st_uid
                    (own if other_namespace == namespace else foreign).add(uid)
        return foreign - own
