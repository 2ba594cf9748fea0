"""Let a claim follow the folder that it is filled from (`core.volumes.folder_plan`).

::

    <data>/volumes/<id>/folder.json   the index that was applied last, and those that were begun since

An index is noted as begun before a file is touched, and as applied when all are on disk.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from loguru import logger

from cloudless.adapters.host.durable import write_durably
from cloudless.adapters.host.live_tree import LiveTree
from cloudless.adapters.host.trees import ReadContent, fit_index
from cloudless.core.artifacts.index import Entry, EntryKind, Index
from cloudless.core.volumes.folder_guards import find_guarded
from cloudless.core.volumes.folder_plan import TOP, find_changed, plan_folder

NOTE = "folder.json"


@dataclass(frozen=True, slots=True)
class Applied:
    """`index` is that of the folder's version `digest` ("": none yet), which has been wanted since `since_ms`."""

    digest: str = ""
    since_ms: int = 0
    index: Index = ()
    begun: tuple[Index, ...] = ()

    def is_due(self, digest: str, since_ms: int) -> bool:
        """Return whether a task that wants this version has to bring it."""
        return bool(self.begun) if digest == self.digest else since_ms >= self.since_ms


def read_applied(volume: Path) -> Applied:
    """Return what the claim with the data in `volume` has of its folder. Raises OSError."""
    try:
        document = json.loads(volume.with_name(NOTE).read_bytes())
        begun = tuple(map(_read_index, document["begun"]))
        return Applied(str(document["digest"]), int(document["since_ms"]), _read_index(document["index"]), begun)
    except FileNotFoundError:
        return Applied()
    except (ValueError, KeyError, TypeError) as error:
        logger.error(
            "{} cannot be read, so all files of the volume count as its tasks': {}", volume.parent / NOTE, error
        )
        return Applied()


def follow(volume: Path, wanted: Applied, read: ReadContent, mounted: Collection[str] = ()) -> list[str]:
    """Bring a version of its folder into a claim; return the paths that were kept from it. Raises OSError.

    `mounted` are the files that tasks may have mounted alone.
    """
    applied, new = read_applied(volume), fit_index(wanted.index)
    if not applied.index and not os.listdir(volume):  # a new one: mode and owner are nobody's choice yet
        found = volume.stat()
        top = Entry(
            path=TOP, kind=EntryKind.DIRECTORY, mode=found.st_mode & 0o7777, user=found.st_uid, group=found.st_gid
        )
        applied = replace(applied, index=(top,))
    tree = LiveTree(volume)
    guarded = find_guarded(applied.index, applied.begun, new, tree.has, tree.is_sqlite)
    new, *before = (tuple(e for e in index if e.path not in guarded) for index in (new, applied.index, *applied.begun))
    changed = find_changed(before, new)
    plan = plan_folder(changed, new, tree.observe(changed, new))
    _write(volume, replace(applied, begun=tuple(dict.fromkeys((*applied.begun, new)))))
    overtaken = tree.carry_out(plan, read, mounted)
    _write(volume, Applied(wanted.digest, max(wanted.since_ms, applied.since_ms), new))
    return sorted({*plan.kept, *overtaken, *guarded.values()})


def _write(volume: Path, applied: Applied) -> None:
    write_durably(volume.with_name(NOTE), json.dumps(asdict(applied), default=lambda kind: kind.value))


def _read_index(entries: list[dict[str, Any]]) -> Index:
    return tuple(Entry(**{**one, "kind": EntryKind(one["kind"])}) for one in entries)
