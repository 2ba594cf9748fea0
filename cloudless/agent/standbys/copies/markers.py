"""Find the omitted volumes that have not changed since their markers were stored."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path

from cloudless.adapters.volume_backups.clock_steps import read_clock_epoch
from cloudless.adapters.volume_backups.kept_copies.interface import select_unchanged_since
from cloudless.agent.standbys.copies.store import StoredCopy
from cloudless.agent.state.volumes import CLAIM_DATA, VolumeStore, volume_path
from cloudless.core.volumes.names import is_claim

SEARCH_TIMEOUT_S = 15.0


async def select_current_markers(
    data_dir: Path, volumes: VolumeStore, markers: Sequence[StoredCopy]
) -> list[StoredCopy]:
    """A marker is not current if the search takes too long, or after a reboot or a clock step."""
    deadline_s, epoch = time.monotonic() + SEARCH_TIMEOUT_S, read_clock_epoch()
    current: list[StoredCopy] = []
    for volume_id in {marker.volume_id for marker in markers if marker.epoch == epoch}:
        if not volumes.has(volume_id):
            continue
        top = volume_path(data_dir, volume_id)
        if is_claim(volumes.get(volume_id).name):
            top /= CLAIM_DATA  # the agent changes the files next to it when a task starts
        candidates = [marker for marker in markers if (marker.volume_id, marker.epoch) == (volume_id, epoch)]
        times_ns = [marker.instant_ns for marker in candidates]
        unchanged_ns = await select_unchanged_since(top, times_ns, deadline_s - time.monotonic())
        current += [marker for marker in candidates if marker.instant_ns in unchanged_ns]
    return current if read_clock_epoch() == epoch else []
