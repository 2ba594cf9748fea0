"""Detect that a database would reject its data or start without it. Unknown facts never cause a risk."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.core.compose.convert.local_paths import is_within
from cloudless.core.compose.plan.volume_changes import VolumeInputs, find_stranded_data
from cloudless.core.compose.safeguards.data_locations import Location, ServiceLayout, Storage, StorageKind
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.model.storage.data_upgrade import DatabaseVersion, DataUpgrade
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.volumes.database_detection import POSTGRESQL
from cloudless.core.volumes.database_server_identity import starts_database_server
from cloudless.core.volumes.database_versions import to_database_image

UPGRADE_GUIDE = "docs/guides/upgrade-postgresql.md"
_VERSIONED_IMAGE = re.compile(r"(?P<repository>[^@]+):(?:pg)?(?P<major>[1-9][0-9])(?:[.@-][^/]*)?")
_POSTGRESQL_HOME = "/var/lib/postgresql"
"""Contains the default data directory of all official images: `data` up to version 17, and then `MAJOR/docker`."""


class StoredDatabase(NamedTuple):
    """`version` is the content of `PG_VERSION`, or "" if it is unknown."""

    kind: str
    location: Location
    version: str = ""

    def __str__(self) -> str:
        software = f"{self.kind} {self.version}".strip()
        return f"{software} data in {self.location.storage}"


Contents = Mapping[Storage, Sequence[StoredDatabase]]
"""The databases in each storage. A storage with unknown content is omitted."""


class DatabaseRisk(NamedTuple):
    """`volume` is the name of the storage that has the existing data. `upgrade` would resolve the risk."""

    risk: Risk
    volume: str
    upgrade: DataUpgrade | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceChange:
    """`before` is the deployed version of the service, or its last released version after `down`.

    `is_running` means that `before` has started successfully. `shared` lists the storages that other services write to.
    """

    service: str
    before: ServiceLayout | None
    after: ServiceLayout
    contents: Contents
    has_new_image: bool = False
    is_running: bool = False
    shared: Collection[Storage] = ()


def find_database_risk(change: ServiceChange) -> DatabaseRisk | None:
    change = replace(change, contents={**infer_contents(change), **change.contents})
    if change.after.image is not None and (directory := change.after.find_pg_data()):
        return _check_postgresql(change, change.after.image, directory)
    return _check_mounts(change, change.before) if change.before is not None else None


def infer_contents(change: ServiceChange) -> Contents:
    """A running PostgreSQL server proves the version of its data, even if the agent cannot read the files."""
    before = change.before
    if not change.is_running or before is None or before.image is None:
        return {}
    location = _locate_pg_data(before)
    return {location.storage: [StoredDatabase(POSTGRESQL, location, before.image.pg_major)]} if location else {}


def infer_image(before: ServiceLayout | None, image: str) -> ImageLayout | None:
    """Derive the layout of an unreadable image from its tag, if the previous tag has named its major version."""
    if before is None or before.image is None:
        return None
    old, new = _VERSIONED_IMAGE.fullmatch(before.spec.image), _VERSIONED_IMAGE.fullmatch(image)
    if not (old and new) or old["repository"] != new["repository"] or old["major"] != before.image.pg_major:
        return None
    directory = before.image.pg_data.replace(f"/{old['major']}/", f"/{new['major']}/")
    return replace(before.image, pg_major=new["major"], pg_data=directory)


def omit_stranded_data(found: Sequence[DatabaseRisk], inputs: VolumeInputs) -> list[Risk]:
    """Return the risks, except those that `find_stranded_data` already reports."""
    if not found:
        return []
    reported = {name for data in find_stranded_data(inputs) for _, name in data.volumes}
    mounts = (mount for workload in inputs.observed.services.values() for mount in workload.record.spec.volumes)
    reported.update(mount.volume_name for mount in mounts if mount.volume_name in inputs.claims)  # No longer external.
    return [risk for risk, volume, _ in found if risk.kind is not RiskKind.EMPTY_VOLUME or volume not in reported]


def _check_postgresql(change: ServiceChange, image: ImageLayout, directory: str) -> DatabaseRisk | None:
    target = change.after.locate(directory)
    if target is not None and target.storage not in change.contents:
        return None
    before = change.before and replace(change.before, image=change.before.image or image)
    previous = _locate_pg_data(before) if before else None
    database = _find_at(change, target) or _find_at(change, previous) or _find_misplaced(change, directory)
    if database is None or database.kind != POSTGRESQL:
        return None
    if database.version in ("", image.pg_major):
        is_unchanged = target == database.location or (before is not None and target == previous)
        return None if is_unchanged else _build_empty_risk(change, database)
    is_same_storage = target is not None and target.storage == database.location.storage
    if image.upgrades_data and float(database.version) < float(image.pg_major):
        return None if is_same_storage else _build_empty_risk(change, database)
    if is_same_storage or change.after.find_path(database.location):
        return _build_version_risk(change, database, image)
    return _build_empty_risk(change, database)


def _find_misplaced(change: ServiceChange, directory: str) -> StoredDatabase | None:
    """Find data that was written with another layout. A copy in an unrelated mount, such as a backup, is ignored."""
    for layout in filter(None, (change.after, change.before)):
        for database, path in _list_mounted(change, layout):
            is_nested = is_within(path, directory) or is_within(directory, path)
            if database.kind == POSTGRESQL and (is_nested or is_within(path, _POSTGRESQL_HOME)):
                return database
    return None


def _check_mounts(change: ServiceChange, before: ServiceLayout) -> DatabaseRisk | None:
    """Check a service whose data directory is unknown, by assuming that it keeps using the same container paths."""
    after = replace(change.after, image=change.after.image or before.image)
    is_server = starts_database_server(after.spec.image, (*after.spec.command, *after.spec.args))
    for database, path in _list_mounted(change, before):
        target = after.locate(path)
        if target is not None and (target.storage not in change.contents or _find_at(change, target)):
            continue
        if not is_server and (database.location.storage in change.shared or _is_read_only(after, path)):
            continue
        new_path = after.find_path(database.location)
        if new_path is None or not _may_follow_mount(change, before, new_path):
            return _build_empty_risk(change, database)
    return None


def _is_read_only(layout: ServiceLayout, path: str) -> bool:
    return any(mount.read_only and is_within(path, mount.mount_path) for mount in layout.spec.volumes)


def _may_follow_mount(change: ServiceChange, before: ServiceLayout, path: str) -> bool:
    """Return whether a new image or setting may point the database to the new path of its data."""
    old, new = before.spec, change.after.spec
    settings = {*new.env.values(), *new.command, *new.args} - {*old.env.values(), *old.command, *old.args}
    mount_paths = [mount.mount_path for mount in new.volumes if is_within(path, mount.mount_path)]
    return change.has_new_image or any(mount_path in text for mount_path in mount_paths for text in settings)


def _locate_pg_data(layout: ServiceLayout) -> Location | None:
    directory = layout.find_pg_data()
    return layout.locate(directory) if directory else None


def _find_at(change: ServiceChange, location: Location | None) -> StoredDatabase | None:
    databases = change.contents.get(location.storage, ()) if location else ()
    return next((database for database in databases if database.location == location), None)


def _list_mounted(change: ServiceChange, layout: ServiceLayout) -> Iterator[tuple[StoredDatabase, str]]:
    for storage in layout.list_storages():
        for database in change.contents.get(storage, ()):
            if path := layout.find_path(database.location):
                yield database, path


def _build_version_risk(change: ServiceChange, database: StoredDatabase, image: ImageLayout) -> DatabaseRisk:
    problem = (
        f"service {change.service} would run PostgreSQL {image.pg_major} (image {change.after.spec.image}), which "
        f"cannot read the {database}"
    )
    upgrade, advice = _plan_upgrade(change, database, image)
    remedy = f"use an image of PostgreSQL {database.version}, or {advice}"
    return DatabaseRisk(Risk(RiskKind.DATABASE_VERSION, problem, remedy), database.location.storage.name, upgrade)


def _plan_upgrade(
    change: ServiceChange, database: StoredDatabase, image: ImageLayout
) -> tuple[DataUpgrade | None, str]:
    """Return the upgrade if it is possible, and the user's next step."""
    before, after, storage = change.before, change.after, database.location.storage
    command, manual = "run `cloudless up --upgrade-data`", f"convert the data as described in {UPGRADE_GUIDE}"
    if float(database.version) > float(image.pg_major):
        return None, "run `cloudless rollback` if you want to undo an upgrade"
    if storage.kind is not StorageKind.VOLUME or after.spec.replicas > 1:
        return None, manual
    if before is None or (before.image is not None and before.image.pg_major != database.version):
        return None, f"return to such an image once, for example with `cloudless rollback`, and then {command}"
    target = _locate_pg_data(after)
    if target is None or target.storage != storage:
        directory = after.find_pg_data() or ""
        path = _POSTGRESQL_HOME if is_within(directory, _POSTGRESQL_HOME) else escape_controls(directory)
        return None, f"mount the {storage} at {path}, where the new image stores its data, and {command}"
    old = DatabaseVersion(major=database.version, image=to_database_image(before.spec), path=database.location.path)
    new = DatabaseVersion(major=image.pg_major, image=to_database_image(after.spec), path=target.path)
    return DataUpgrade(workload=after.workload, old=old, new=new), f"{command} to convert the data"


def _build_empty_risk(change: ServiceChange, database: StoredDatabase) -> DatabaseRisk:
    problem = f"service {change.service} would start without the {database}"
    path = change.after.find_path(database.location)
    if path is None:
        problem += ", which would no longer be mounted"
        remedy = "to keep using the data, restore the service's previous `volumes`"
    else:
        setting = "PGDATA" if database.kind == POSTGRESQL else "the path of the database"
        problem += ", which would be outside its data directory"
        remedy = f"to keep using the data, revert your change, or set {setting} to {escape_controls(path)}"
    return DatabaseRisk(Risk(RiskKind.EMPTY_VOLUME, problem, remedy), database.location.storage.name)
