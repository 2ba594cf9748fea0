"""Plan and summarize the base backups onto which the log of a database is replayed."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.backups.methods import base_methods
from cloudless.core.backups.methods.method_advice import Profiles, advise
from cloudless.core.backups.methods.method_selection import find_measured_shortage, is_selectable
from cloudless.core.backups.volumes import catalog, freeze_timeouts, methods
from cloudless.core.backups.volumes.placement import Assignment
from cloudless.core.backups.wal.sources import NEEDS_BASE
from cloudless.core.model import BackupPolicy
from cloudless.core.state.cluster_view import View


class BasePlan(NamedTuple):
    notes: tuple[str, ...] = ()
    obstacle: str = ""


def plan_base(view: View, entry: Assignment, profiles: Profiles, *, gets_standby: bool) -> BasePlan:
    """Predict what `select_methods` does when the backups of the volume's namespace are enabled."""
    volume = entry.volume
    group = base_methods.measure_group(view, volume, profiles)
    is_new = is_selectable(view, volume, BackupPolicy(namespace=volume.namespace))
    if not is_new or not base_methods.exceeds_policy(group, entry.policy):
        return BasePlan()
    if (base := base_methods.select_base_method(group)) is not None:
        notes = base_methods.describe_cost(base)
        if gets_standby:
            notes.append("These costs end once the volume has its standby, because backups then use snapshots.")
        return BasePlan(notes=tuple(notes))
    return BasePlan(
        obstacle=f"a backup of its files would pause the database for more than {base_methods.PAUSE_MAX_S:g} s; "
        f"afterward, {base_methods.advise_base_method(view, volume, profiles)}, "
        f"and then `cloudless protect {volume.namespace} --pitr 7d`"
    )


def explain_missing_base(view: View, entry: Assignment, measured: Profiles) -> str:
    profiles = {**_get_stored_profiles(view, entry.volume.namespace), **measured}
    return f"{NEEDS_BASE}; {base_methods.advise_base_method(view, entry.volume, profiles)}"


def list_base_risks(view: View, entry: Assignment) -> Iterator[str]:
    volume, repository = entry.volume, entry.repository
    if repository is None:
        return
    profiles = _get_stored_profiles(view, volume.namespace)
    if freeze_timeouts.count_timeouts(view, repository) >= freeze_timeouts.SUSPENSION_COUNT:
        yield (
            f"volume {volume.name} has outgrown its backup method and gets no new base backups, so its log keeps "
            "growing and each restore takes longer; `cloudless status` shows the remedy"
        )
    elif shortage := find_measured_shortage(view, volume, repository, profiles):
        advice = advise(view, methods.list_captured_together(view, volume), profiles, shortage.limit)
        yield f"the base backups of volume {volume.name} may soon fail, because {shortage.description}; {advice}"


def _get_stored_profiles(view: View, namespace: str) -> Profiles:
    repositories = sorted(catalog.list_repositories(view, namespace), key=lambda other: other.backup.finished_at_ms)
    return {repository.volume_id: repository.profile for repository in repositories if repository.profile is not None}
