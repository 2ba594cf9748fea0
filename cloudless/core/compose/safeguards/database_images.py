"""Describe why an image does not fit a database's data, and plan the conversion if there is one."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.artifacts.image_layout import GLIBC, MUSL
from cloudless.core.compose.convert.local_paths import is_within
from cloudless.core.compose.safeguards.data_locations import Location, ServiceLayout, StorageKind
from cloudless.core.compose.safeguards.database_facts import DatabaseRisk, ServiceChange, StoredDatabase
from cloudless.core.compose.safeguards.engine_versions import ENGINES, check_transition, identify_engine
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.model.storage.data_upgrade import DatabaseVersion, DataUpgrade
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.database_detection import POSTGRESQL
from cloudless.core.volumes.database_server_identity import get_image_name
from cloudless.core.volumes.database_versions import to_database_image

UPGRADE_GUIDE = "docs/guides/postgresql.md#upgrade-to-a-new-major-version"
POSTGRESQL_HOME = "/var/lib/postgresql"
"""Contains the default data directory of all official images: `data` up to version 17, and then `MAJOR/docker`."""
_UPGRADE_COMMAND = "run `cloudless up --upgrade-data`"
_REINDEX = "run `REINDEX DATABASE` in each database"


def build_version_risk(change: ServiceChange, database: StoredDatabase) -> DatabaseRisk:
    problem = (
        f"service {change.service} would run PostgreSQL {change.after.pg_major} (image {change.after.spec.image}), "
        f"which cannot read the {database}"
    )
    upgrade, advice = _plan_upgrade(change, change.before, database)
    remedy = f"use an image of PostgreSQL {database.version}, or {advice}"
    return DatabaseRisk(Risk(RiskKind.DATABASE_VERSION, problem, remedy), database.location.storage.name, upgrade)


def check_c_library(change: ServiceChange, database: StoredDatabase) -> DatabaseRisk | None:
    """The server starts on such data, but its text indexes no longer find all rows or prevent duplicates."""
    writer = change.writer or change.before
    old, new = _get_c_library(writer), _get_c_library(change.after)
    if {old, new} != {GLIBC, MUSL} or not _has_written(replace(change, writer=writer), database):
        return None
    problem = (
        f"service {change.service} would change from {old} to {new} (image {change.after.spec.image}), which sorts "
        f"text differently and would corrupt the indexes of the {database}"
    )
    upgrade, advice = _plan_upgrade(change, writer, database._replace(version=change.after.pg_major))
    if upgrade is not None:
        upgrade = replace(upgrade, old=replace(upgrade.old, c_library=old), new=replace(upgrade.new, c_library=new))
    base = "Alpine" if old == MUSL else "Debian"
    remedy = f"use an image that is based on {base}, or {advice}; after a change without a conversion, {_REINDEX}"
    return DatabaseRisk(Risk(RiskKind.DATABASE_VERSION, problem, remedy), database.location.storage.name, upgrade)


def can_compare_libraries(change: ServiceChange, location: Location) -> bool:
    """If a C library is unknown, only another tag of the same variant of an image is assumed to keep it."""
    old, new, database = change.writer or change.before, change.after, change.find_at(location)
    if old is None or database is None or database.version not in ("", new.pg_major):
        return True
    if _get_c_library(old) and _get_c_library(new):
        return True
    repositories = {get_image_name(layout.spec.image) for layout in (old, new)}
    return len(repositories) == 1 and is_tagged_alpine(old.spec.image) == is_tagged_alpine(new.spec.image)


def is_tagged_alpine(reference: str) -> bool:
    return "alpine" in reference.rpartition("/")[2]


def describe_system_change(change: ServiceChange) -> str:
    """Return the advice for a PostgreSQL image with another release of glibc, or ""."""
    old, new = change.writer and change.writer.image, change.after.image
    if not (old and new and old.system_release and new.system_release) or old.system_release == new.system_release:
        return ""
    database = change.find_at(change.after.locate_pg_data())
    if database is None or not _has_written(change, database):
        return ""
    return escape_controls(
        f"the image of service {change.service} changes from release {old.system_release} to {new.system_release} of "
        f"its distribution, which can change the order of text; after the deployment, {_REINDEX}"
    )


def check_engine(change: ServiceChange) -> DatabaseRisk | None:
    """Compare the images of MySQL, MariaDB or MongoDB, which needs no knowledge of their file formats."""
    writer, after = change.writer, change.after
    old = identify_engine(writer.spec.image, writer.image) if writer is not None else None
    new = identify_engine(after.spec.image, after.image)
    if old is None or new is None or not after.may_start(new.engine):
        return None
    databases = (database for database, _ in change.list_mounted(after) if database.kind in ENGINES)
    database = next((database for database in databases if _has_written(change, database)), None)
    if database is None:
        return None
    storage = database.location.storage
    volume = qualified(change.namespace, storage.name) if storage.kind is StorageKind.VOLUME else ""
    if (transition := check_transition(old, new, volume)) is None:
        return None
    problem = (
        f"service {change.service} would run {new} (image {after.spec.image}), which {transition.effect} the {old} "
        f"data in {storage}"
    )
    risk = Risk(RiskKind.DATABASE_VERSION, problem, transition.remedy)
    return DatabaseRisk(risk, storage.name, opens_data=transition.opens_data)


def _get_c_library(layout: ServiceLayout | None) -> str:
    return layout.image.c_library if layout is not None and layout.image is not None else ""


def _has_written(change: ServiceChange, database: StoredDatabase) -> bool:
    writer = change.writer
    if writer is None or writer.find_path(database.location) is None:
        return False
    return database.kind != POSTGRESQL or writer.pg_major == change.after.pg_major


def _plan_upgrade(
    change: ServiceChange, before: ServiceLayout | None, database: StoredDatabase
) -> tuple[DataUpgrade | None, str]:
    """Return the upgrade if it is possible, and the user's next step."""
    after, storage = change.after, database.location.storage
    if not change.is_compose:
        return None, f"convert the data as described in {UPGRADE_GUIDE}"
    if float(database.version) > float(after.pg_major):
        return None, "run `cloudless rollback` if you want to undo an upgrade"
    if storage.kind is not StorageKind.VOLUME or after.spec.replicas > 1:
        return None, f"convert the data as described in {UPGRADE_GUIDE}"
    if before is None or before.pg_major not in ("", database.version):
        return None, f"return to such an image once, for example with `cloudless rollback`, and then {_UPGRADE_COMMAND}"
    target = after.locate_pg_data()
    if target is None or target.storage != storage:
        directory = after.find_pg_data() or ""
        path = POSTGRESQL_HOME if is_within(directory, POSTGRESQL_HOME) else escape_controls(directory)
        return None, f"mount the {storage} at {path}, where the new image stores its data, and {_UPGRADE_COMMAND}"
    old = DatabaseVersion(major=database.version, image=to_database_image(before.spec), path=database.location.path)
    new = DatabaseVersion(major=after.pg_major, image=to_database_image(after.spec), path=target.path)
    return DataUpgrade(workload=after.workload, old=old, new=new), f"{_UPGRADE_COMMAND} to convert the data"
