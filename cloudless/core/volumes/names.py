"""Build and parse the names of persistent volumes.

A volume is named `db.data.0`, or `db.data` if all tasks share it, or `data` if it is a claim. A workload name may
contain dots, but the volume part has no dots and is not a number. A name can therefore be parsed from the right.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from cloudless.core.compose_labels import IMAGE_VOLUME as IMAGE_VOLUME
from cloudless.core.model import Volume
from cloudless.core.name_patterns import NAME_PATTERN

NODE_VOLUMES_MAX = 1_000
"""The maximum number of persistent volumes on a node. The node's record lists all of them."""
NODE_TRASH_MAX = 1_000
"""The maximum number of entries in a node's trash. They do not count toward `NODE_VOLUMES_MAX`."""
_CLAIM = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


class VolumeName(NamedTuple):
    """The parts of a volume name. `slot` is None for a volume that all tasks of the workload share."""

    workload: str
    volume: str
    slot: int | None


def build_volume_name(workload: str, volume: Volume, slot: int) -> str:
    """Return the name of a replica's persistent volume."""
    if volume.claim:
        return volume.claim
    name = f"{workload}.{volume.name}"
    return name if volume.shared else f"{name}.{slot}"


def build_lock_name(volume_id: str, workload: str, volume: Volume, slot: int) -> str:
    """Return the name of the lock that a task must hold to use an exclusive volume.

    A claim has one lock per workload slot. Any other volume has a single lock for its directory.
    """
    return f"{volume_id}.{workload}.{slot}" if volume.claim else volume_id


def is_claim(name: str) -> bool:
    """Return whether `name` is a valid name for a volume claim."""
    return _CLAIM.fullmatch(name) is not None


def parse_name(name: str) -> VolumeName | None:
    """Parse the name of a volume that belongs to a workload. Return None for any other name."""
    head, _, last = name.rpartition(".")
    if not last.isdecimal():
        return VolumeName(head, last, None) if head and last else None
    workload, _, volume = head.rpartition(".")
    return VolumeName(workload, volume, int(last)) if workload and volume else None


def is_valid_name(name: str) -> bool:
    """Return whether `name` is a valid name for a volume claim or a workload's volume."""
    parsed = parse_name(name)
    if parsed is None:
        return is_claim(name)
    return all(NAME_PATTERN.fullmatch(part) for part in (parsed.workload, parsed.volume))
