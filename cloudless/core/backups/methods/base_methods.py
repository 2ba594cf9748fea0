"""Select how a large database is backed up if its write-ahead log needs a base, which a dump cannot be.

No choice restarts a task. A staging copy with a longer freeze timeout comes first, because an upload in place pauses
about four times as long. A move into the pool is only suggested, because it needs a restart and has no verified
backup to fall back on.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from cloudless.core.backups.methods import copy_limits
from cloudless.core.backups.methods.method_advice import Profiles, select_profiles
from cloudless.core.backups.volumes import catalog, methods
from cloudless.core.backups.volumes.placement import find_capture_group
from cloudless.core.backups.volumes.policies import FREEZE_TIMEOUT_MAX_S
from cloudless.core.model import BackupPolicy, VolumeProfile, VolumeRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.quantities import format_size

PAUSE_MAX_S = copy_limits.FREEZE_WARNING_SHARE * FREEZE_TIMEOUT_MAX_S
TIMEOUT_FACTOR = 5
"""Leaves room for growth and for a slow disk. A freeze ends as soon as its work is done."""
TIMEOUT_STEP_S = 30


class BaseMethod(NamedTuple):
    """`method` is AUTO or IN_PLACE. `pause_s` is the estimate for a database in which every file has changed."""

    method: str
    pause_s: float
    size_bytes: int

    @property
    def freeze_timeout_s(self) -> int:
        steps = max(1, math.ceil(TIMEOUT_FACTOR * self.pause_s / TIMEOUT_STEP_S))
        return min(FREEZE_TIMEOUT_MAX_S, TIMEOUT_STEP_S * steps)


def measure_group(view: View, volume: VolumeRecord, profiles: Profiles) -> list[VolumeProfile]:
    """Return the profiles of the volumes that a base would include, even if their backups are not enabled yet."""
    names = find_capture_group(view, volume)
    related = (other for other in catalog.list_volumes_with_data(view) if other.namespace == volume.namespace)
    group = [other for other in related if other.name in names and (other.id == volume.id or _is_copied(view, other))]
    return select_profiles(group, profiles)


def exceeds_policy(group: Sequence[VolumeProfile], policy: BackupPolicy) -> bool:
    return copy_limits.find_shortage(group, copy_limits.estimate_freeze_s(group), policy.freeze_timeout_s) is not None


def select_base_method(group: Sequence[VolumeProfile]) -> BaseMethod | None:
    """Return None if the pause would be too long with both methods."""
    size_bytes = sum(profile.disk_bytes for profile in group)
    if copy_limits.find_space_shortage(group):
        selected = BaseMethod(methods.IN_PLACE, copy_limits.estimate_in_place_freeze_s(group), size_bytes)
    else:
        selected = BaseMethod(methods.AUTO, copy_limits.estimate_freeze_s(group), size_bytes)
    return selected if selected.pause_s <= PAUSE_MAX_S else None


def describe_cost(base: BaseMethod) -> list[str]:
    size = format_size(base.size_bytes)
    pause = (
        f"Each backup pauses the database for up to about {base.pause_s:.0f} s, "
        f"and fails after {base.freeze_timeout_s} s."
    )
    if base.method == methods.IN_PLACE:
        return [
            f"The log needs a backup of the files. A copy of {size} does not fit, so they are uploaded in place.",
            pause,
            f"A restore needs {size} of free space, so enlarge the disk before you need one.",
        ]
    return [f"The log needs a backup of the files, so each backup makes a temporary copy of {size}.", pause]


def advise_base_method(view: View, volume: VolumeRecord, profiles: Profiles) -> str:
    """Return an instruction with the command that replaces a dump or a live copy with a base."""
    enable = f"cloudless backup enable {qualified(volume.namespace, volume.name)}"
    group, policy = measure_group(view, volume, profiles), catalog.resolve_policy(view, volume.namespace, volume.name)
    if policy.dump_command:
        enable += " --dump-command '' --restore-command ''"
    base = select_base_method(group) if all(profile.method for profile in group) else None
    if base is None:
        return f"run `{enable} --method {methods.SNAPSHOT}`, which restarts the database once"
    if not exceeds_policy(group, policy):
        return f"run `{enable} --method {methods.AUTO}`"
    options = f"--method {base.method} --freeze-timeout {base.freeze_timeout_s}s"
    if base.method == methods.IN_PLACE and policy.hourly:
        options += f" --schedule '{policy.schedule}'"  # The pause would otherwise occur every hour.
    return f"run `{enable} {options}`, which pauses the database for up to about {base.pause_s:.0f} s in each backup"


def _is_copied(view: View, volume: VolumeRecord) -> bool:
    policy = catalog.resolve_policy(view, volume.namespace, volume.name)
    is_excluded = bool(policy.volume) and not policy.enabled
    return not is_excluded and not methods.is_captured_alone(policy)
