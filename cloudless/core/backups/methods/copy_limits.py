"""Predict whether volumes are too large for a staging copy, or for the freeze that completes the copy."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from cloudless.core.backups.volumes.methods import FREEZE, SNAPSHOT
from cloudless.core.model import VolumeProfile
from cloudless.core.text.quantities import format_size

FREEZE_S_PER_FILE = 15e-6
FREEZE_S_PER_BYTE = 2e-9
IN_PLACE_S_PER_VOLUME = 3.0
IN_PLACE_S_PER_FILE = 100e-6
IN_PLACE_S_PER_BYTE = 8e-9
FREEZE_WARNING_SHARE = 0.6
SPACE_WARNING_SHARE = 0.8
POOL_OVERHEAD_FACTOR = 1.1


class Limit(Enum):
    SPACE = "space"
    FREEZE = "freeze"


@dataclass(frozen=True, slots=True)
class Shortage:
    """A limit that a copy approaches or exceeds."""

    limit: Limit
    description: str


def estimate_freeze_s(profiles: Sequence[VolumeProfile]) -> float:
    """Estimate the freeze under load, when all database files have changed and must be compared."""
    file_count = sum(profile.file_count for profile in profiles if profile.method != SNAPSHOT)
    compared_bytes = sum(profile.database_bytes for profile in profiles if profile.method == FREEZE)
    return FREEZE_S_PER_FILE * file_count + FREEZE_S_PER_BYTE * compared_bytes


def estimate_in_place_freeze_s(profiles: Sequence[VolumeProfile]) -> float:
    return sum(
        IN_PLACE_S_PER_VOLUME + IN_PLACE_S_PER_FILE * profile.file_count + IN_PLACE_S_PER_BYTE * profile.database_bytes
        for profile in profiles
    )


def find_shortage(profiles: Sequence[VolumeProfile], freeze_s: float, timeout_s: float) -> Shortage | None:
    """Check volumes that are copied together. `freeze_s` is measured or estimated."""
    if shortage := find_space_shortage(profiles):
        return shortage
    if freeze_s > FREEZE_WARNING_SHARE * timeout_s:
        return Shortage(Limit.FREEZE, f"the freeze takes about {freeze_s:.1f} s, and its timeout is {timeout_s:g} s")
    return None


def find_space_shortage(profiles: Sequence[VolumeProfile]) -> Shortage | None:
    if not any(profile.method == FREEZE for profile in profiles):
        return None
    needed_bytes = sum(profile.disk_bytes for profile in profiles)
    available_bytes = max(0, *(profile.staging_bytes for profile in profiles))
    if needed_bytes <= SPACE_WARNING_SHARE * available_bytes:
        return None
    description = f"a temporary copy needs {format_size(needed_bytes)}, and {format_size(available_bytes)} is available"
    return Shortage(Limit.SPACE, description)


def check_pool_space(profiles: Sequence[VolumeProfile]) -> str:
    """Return why the volumes cannot be copied into the pool, or ""."""
    moved = [profile for profile in profiles if profile.method not in ("", SNAPSHOT)]
    needed_bytes = int(POOL_OVERHEAD_FACTOR * sum(profile.disk_bytes for profile in moved))
    available_bytes = max([0, *(profile.pool_bytes for profile in moved)])
    if needed_bytes <= available_bytes:
        return ""
    return f"the move into the pool needs {format_size(needed_bytes)}, and {format_size(available_bytes)} is available"
