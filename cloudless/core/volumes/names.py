"""What a persistent volume is called: `db.data.0`, or `db.data` if all tasks share it, `data` if it is a claim.

A workload's name may have dots, a volume's has none and is no number. So the parts can be told from the end.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.model import Volume

NODE_VOLUMES_MAX = 1_000
"""Persistent volumes on one node: its record names them all."""
IMAGE_VOLUME = "image-volumes"
"""The volume that stores the paths that a Compose service's image declares and that no mount covers."""
NODE_TRASH_MAX = 1_000
"""Entries in the trash of one node. They do not count towards `NODE_VOLUMES_MAX`."""
_CLAIM = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


class VolumeName(NamedTuple):
    """`slot` is None for a volume that all tasks of the workload share."""

    workload: str
    volume: str
    slot: int | None


def name_volume(workload: str, volume: Volume, slot: int) -> str:
    """Return the name of the volume that the task in `slot` has."""
    if volume.claim:
        return volume.claim
    name = f"{workload}.{volume.name}"
    return name if volume.shared else f"{name}.{slot}"


def name_lock(volume_id: str, workload: str, volume: Volume, slot: int) -> str:
    """Return what one task at a time may have of an exclusive volume: the directory, or of a claim its slot's part."""
    return f"{volume_id}.{workload}.{slot}" if volume.claim else volume_id


def is_claim(name: str) -> bool:
    """Return whether a name is that of a claim."""
    return _CLAIM.fullmatch(name) is not None


def parse_name(name: str) -> VolumeName | None:
    """Take the name of a workload's own volume apart; None if it is none."""
    head, _, last = name.rpartition(".")
    if not last.isdecimal():
        return VolumeName(head, last, None) if head and last else None
    workload, _, volume = head.rpartition(".")
    return VolumeName(workload, volume, int(last)) if workload and volume else None


def is_valid_name(name: str) -> bool:
    """Return whether `name` is a well-formed name of a claim or of a workload's own volume."""
    parsed = parse_name(name)
    if parsed is None:
        return is_claim(name)
    return all(keys.NAME_PATTERN.fullmatch(part) for part in (parsed.workload, parsed.volume))
