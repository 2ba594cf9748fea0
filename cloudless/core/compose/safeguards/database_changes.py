"""Detect that a database would reject its data or start without it. See `unchecked_databases` for unknown facts."""

from __future__ import annotations

import re
from dataclasses import replace

from cloudless.core.artifacts.image_layout import GLIBC, MUSL, ImageLayout
from cloudless.core.compose.convert.local_paths import is_within
from cloudless.core.compose.safeguards.data_locations import ServiceLayout
from cloudless.core.compose.safeguards.database_facts import Contents, DatabaseRisk, ServiceChange, StoredDatabase
from cloudless.core.compose.safeguards.database_images import (
    POSTGRESQL_HOME,
    build_version_risk,
    can_compare_libraries,
    check_c_library,
    check_engine,
    is_tagged_alpine,
)
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.volumes.database_detection import POSTGRESQL
from cloudless.core.volumes.database_server_identity import starts_database_server

_VERSIONED_IMAGE = re.compile(r"(?P<repository>[^@]+):(?:pg)?(?P<major>[1-9][0-9])(?:[.@-][^/]*)?")


def find_database_risk(change: ServiceChange) -> DatabaseRisk | None:
    change = replace(change, contents={**infer_contents(change), **change.contents})
    if change.after.image is not None and (directory := change.after.find_pg_data()):
        return _check_postgresql(change, change.after.image, directory)
    risk = _check_mounts(change, change.before) if change.before is not None else None
    return risk or check_engine(change)


def can_compare_versions(change: ServiceChange) -> bool:
    """Return whether the facts show if the new image can read the service's PostgreSQL data."""
    change, after = replace(change, contents={**infer_contents(change), **change.contents}), change.after
    if after.image is None:
        return False
    if after.find_pg_data():
        target = after.locate_pg_data()
        return target is None or (target.storage in change.contents and can_compare_libraries(change, target))
    if not change.has_new_image or not after.may_start(POSTGRESQL):
        return True
    databases = [database for database, _ in change.list_mounted(after) if database.kind == POSTGRESQL]
    is_server = after.pg_major or starts_database_server(after.spec.image, (*after.spec.command, *after.spec.args))
    versions = {other.version for other in databases if is_server or other.location.storage not in change.shared}
    return not versions or after.pg_major in versions - {""}


def infer_contents(change: ServiceChange) -> Contents:
    """A running PostgreSQL server proves the version of its data, even if the agent cannot read the files."""
    before = change.before
    if not change.is_running or before is None or before.image is None:
        return {}
    location = before.locate_pg_data()
    return {location.storage: [StoredDatabase(POSTGRESQL, location, before.pg_major)]} if location else {}


def infer_image(before: ServiceLayout | None, image: str) -> ImageLayout | None:
    """Derive the layout of an unreadable image from its tag, if the previous tag has named its major version."""
    if before is None or before.image is None:
        return None
    old, new = _VERSIONED_IMAGE.fullmatch(before.spec.image), _VERSIONED_IMAGE.fullmatch(image)
    if not (old and new) or old["repository"] != new["repository"] or old["major"] != before.pg_major:
        return None
    directory = before.image.pg_data.replace(f"/{old['major']}/", f"/{new['major']}/")
    library = before.image.c_library
    if library and is_tagged_alpine(image) != is_tagged_alpine(before.spec.image):
        library = MUSL if is_tagged_alpine(image) else GLIBC
    return replace(before.image, pg_major=new["major"], pg_data=directory, c_library=library, system_release="")


def _check_postgresql(change: ServiceChange, image: ImageLayout, directory: str) -> DatabaseRisk | None:
    target = change.after.locate(directory)
    if target is not None and target.storage not in change.contents:
        return None
    before = change.before and replace(change.before, image=change.before.image or image)
    previous = before.locate_pg_data() if before else None
    database = change.find_at(target) or change.find_at(previous) or _find_misplaced(change, directory)
    if database is None or database.kind != POSTGRESQL:
        return None
    if database.version in ("", change.after.pg_major):
        is_unchanged = target == database.location or (before is not None and target == previous)
        return check_c_library(change, database) if is_unchanged else _build_empty_risk(change, database)
    is_same_storage = target is not None and target.storage == database.location.storage
    if image.upgrades_data and float(database.version) < float(change.after.pg_major):
        return None if is_same_storage else _build_empty_risk(change, database)
    if is_same_storage or change.after.find_path(database.location):
        return build_version_risk(change, database)
    return _build_empty_risk(change, database)


def _find_misplaced(change: ServiceChange, directory: str) -> StoredDatabase | None:
    """Find data that was written with another layout. A copy in an unrelated mount, such as a backup, is ignored."""
    for layout in filter(None, (change.after, change.before)):
        for database, path in change.list_mounted(layout):
            is_nested = is_within(path, directory) or is_within(directory, path)
            if database.kind == POSTGRESQL and (is_nested or is_within(path, POSTGRESQL_HOME)):
                return database
    return None


def _check_mounts(change: ServiceChange, before: ServiceLayout) -> DatabaseRisk | None:
    """Check a service whose data directory is unknown, by assuming that it keeps using the same container paths."""
    after = replace(change.after, image=change.after.image or before.image)
    is_server = starts_database_server(after.spec.image, (*after.spec.command, *after.spec.args))
    for database, path in change.list_mounted(before):
        target = after.locate(path)
        if target is not None and (target.storage not in change.contents or change.find_at(target)):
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
