"""Explain which backup method a volume gets, what that method costs, and why it may fail."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.backups.methods import pool_conversion
from cloudless.core.backups.methods.base_methods import advise_base_method
from cloudless.core.backups.methods.method_advice import (
    Profiles,
    advise,
    is_log_archived,
    lacks_root_login,
    select_profiles,
)
from cloudless.core.backups.methods.method_selection import predict_shortage
from cloudless.core.backups.volumes import methods
from cloudless.core.backups.volumes.placement import Assignment, find_capture_group
from cloudless.core.backups.volumes.pool_requirements import needs_pool
from cloudless.core.backups.volumes.presets import MYSQL, PRESETS
from cloudless.core.backups.volumes.snapshot_tags import DUMP_METHOD
from cloudless.core.model import VolumeProfile
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.database_detection import SQLITE

PRESET_SELECTED = "The database is too large to freeze or to copy on its node, so it is backed up as a dump."


def predict_method(view: View, entry: Assignment, profiles: Profiles) -> str:
    if entry.policy.dump_command:
        return DUMP_METHOD
    if entry.policy.method or needs_pool(view, entry.volume):
        return entry.policy.method or methods.SNAPSHOT
    volumes = methods.list_captured_together(view, entry.volume)
    if methods.are_uploaded_in_place(view, volumes):
        return methods.IN_PLACE
    group = select_profiles(volumes, profiles)
    supported = {profile.method for profile in group if profile.method}
    return methods.FREEZE if len(supported) > 1 else min(supported, default=methods.AUTO)


def list_notes(view: View, entry: Assignment, method: str) -> Iterator[str]:
    volume = entry.volume
    if method == methods.AUTO:
        yield f"Node {volume.node_id} has not reported the volume's file system, so the method is not known yet."
    elif method in (methods.FREEZE, methods.REFLINK):
        yield "Each backup briefly pauses the containers that write to the volume."
    elif method == methods.IN_PLACE:
        yield "Each backup pauses the containers that write to the volume while it reads and uploads the changed files."
    elif method == methods.LIVE:
        yield "Files are read while they are in use, so a file that changes during a backup can be inconsistent."
    elif method in PRESETS:
        yield f"A dump omits {PRESETS[method].omits}."
        if lacks_root_login(view, volume, method):
            yield "Without the root password, it contains only the databases and the account of the application's user."
    elif entry.policy.method == methods.SNAPSHOT and (
        names := pool_conversion.build_unpooled_group(view, volume).names
    ):
        yield f"The services that use {', '.join(names)} restart once, when the data moves into the node's Btrfs pool."
        yield "The move needs space for a second copy. The pool never shrinks, and can halve database throughput."
    if methods.is_captured_alone(entry.policy) and (others := find_capture_group(view, volume) - {volume.name}):
        yield f"The volume is not captured at the same moment as {', '.join(sorted(others))}."


def list_method_warnings(view: View, entry: Assignment, method: str, profiles: Profiles) -> Iterator[str]:
    volume, profile = entry.volume, profiles.get(entry.volume.id, VolumeProfile())
    name = qualified(volume.namespace, volume.name)
    if methods.is_captured_alone(entry.policy) and is_log_archived(view, volume):
        advice = advise_base_method(view, volume, profiles)
        yield f"volume {name} has no point-in-time recovery with this method; to keep that recovery, {advice}"
    if method in PRESETS and profile.method and not profile.database:
        yield f"no {PRESETS[method].title} database was found in volume {name}, and a dump includes no other files"
    elif method in PRESETS and profile.has_other_data and not profile.partial:
        tables = "; if they are MyISAM, Aria or CSV tables, the dump fails" if method == MYSQL.name else ""
        yield f"volume {name} also contains files that are not part of its database, and they are not backed up{tables}"
    elif method == methods.LIVE and not profile.method:
        yield f"node {volume.node_id} could not check volume {name} for databases, which a live copy would corrupt"
    elif method == methods.LIVE and (databases := _list_copied_databases(view, entry, profiles)):
        yield (
            f"volume {name} is not captured together with the database in volume {', '.join(databases)}; if it "
            "contains that database's log or tables, the backups are unusable, and you need `--method auto`"
        )
    elif entry.policy.method == methods.SNAPSHOT and (error := pool_conversion.find_conversion_error(view, volume)):
        yield f"volume {name} cannot be moved into the pool yet: {error}"
    elif method in (methods.FREEZE, methods.REFLINK, methods.IN_PLACE):
        group = methods.list_captured_together(view, volume)
        if shortage := predict_shortage(view, group, profiles):
            names = ", ".join(qualified(other.namespace, other.name) for other in group)
            advice = advise(view, group, profiles, shortage.limit)
            yield f"the backups of volume {names} may fail, because {shortage.description}; {advice}"


def _list_copied_databases(view: View, entry: Assignment, profiles: Profiles) -> list[str]:
    """Return the related volumes from which the files of a database server are copied."""
    return [
        other.name
        for other in methods.list_captured_together(view, entry.volume)
        if other.id != entry.volume.id and profiles.get(other.id, VolumeProfile()).database not in ("", SQLITE)
    ]
