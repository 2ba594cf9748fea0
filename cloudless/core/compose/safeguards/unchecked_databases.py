"""Decide whether the facts of the database check suffice, and describe the risk if they do not.

If the volume cannot be read, a running PostgreSQL server is checked using the version of its image, and the other
servers pass if their series stays the same. If the image cannot be read, its version is taken from its tag. An unknown
C library is a risk if the image's name changes, or if only one tag contains `alpine`.
"""

from __future__ import annotations

from cloudless.core.compose.safeguards.data_locations import ServiceLayout
from cloudless.core.compose.safeguards.database_changes import can_compare_versions
from cloudless.core.compose.safeguards.database_facts import DatabaseRisk, ServiceChange
from cloudless.core.compose.safeguards.engine_versions import ENGINES, identify_engine
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.volumes.database_detection import POSTGRESQL
from cloudless.core.volumes.database_server_identity import get_image_name, list_servers, may_start_server
from cloudless.core.volumes.database_versions import read_tagged_major

CHECKED_KINDS = (POSTGRESQL, *ENGINES)


def runs_checked_server(layout: ServiceLayout) -> bool:
    return not _find_servers(layout).isdisjoint(CHECKED_KINDS)


def declares_version(layout: ServiceLayout) -> bool:
    return bool(layout.pg_major or (layout.image and layout.image.engine))


def has_versioned_data(change: ServiceChange) -> bool:
    databases = (database for databases in change.contents.values() for database in databases)
    return any(database.version or database.kind in ENGINES for database in databases)


def has_unknown_contents(change: ServiceChange) -> bool:
    """Return whether a storage that the service has used, or would use for the first time, could not be searched."""
    return any(storage not in change.contents for storage in (change.before or change.after).list_storages())


def is_conclusive(change: ServiceChange) -> bool:
    """Return whether the absence of a risk means that the new image can use the data."""
    if not may_open_data(change) or _keeps_unversioned_image(change):
        return True
    return _can_compare_engines(change) and (not _may_be_postgresql(change) or can_compare_versions(change))


def may_open_data(change: ServiceChange) -> bool:
    """Backup jobs and other clients use another command, or another image on the volume of a server."""
    after = change.after
    if not may_start_server(after.spec.command, after.spec.args, CHECKED_KINDS):
        return False
    is_server = any(runs_checked_server(layout) or declares_version(layout) for layout in _list_versions(change))
    unshared = (storage for storage in after.list_storages() if storage not in change.shared)
    return is_server or any(change.contents.get(storage) != [] for storage in unshared)


def _may_be_postgresql(change: ServiceChange) -> bool:
    if any(database.version for databases in change.contents.values() for database in databases):
        return True
    return has_unknown_contents(change) and any(map(_runs_postgresql, _list_versions(change)))


def _runs_postgresql(layout: ServiceLayout) -> bool:
    return bool(layout.pg_major) or POSTGRESQL in _find_servers(layout)


def _find_servers(layout: ServiceLayout) -> frozenset[str]:
    return list_servers(layout.spec.image, (*layout.spec.command, *layout.spec.args))


def _can_compare_engines(change: ServiceChange) -> bool:
    """Return whether the facts show if the new image can use the service's MySQL, MariaDB or MongoDB data."""
    previous = change.writer or change.before
    if previous is None:
        return True
    old, new = (identify_engine(layout.spec.image, layout.image) for layout in (previous, change.after))
    if old is not None and old == new:
        return True
    if any(database.kind in ENGINES for database, _ in change.list_mounted(change.after)):
        return None not in (old, new, change.writer)
    stored = (database for storage in previous.list_storages() for database in change.contents.get(storage, ()))
    if any(database.kind in ENGINES for database in stored):
        return None not in (old, new, change.writer, change.after.image)
    is_engine = old is not None or not _find_servers(previous).isdisjoint(ENGINES)
    return not (is_engine and has_unknown_contents(change))


def _keeps_unversioned_image(change: ServiceChange) -> bool:
    """Return whether an image that never declares a version, such as a self-built one, is replaced by its successor.

    No retry could compare such images, so a risk would stop every deployment.
    """
    before, after = change.before, change.after
    if before is None or any(layout.image is None or declares_version(layout) for layout in (before, after)):
        return False
    old, new = before.spec.image, after.spec.image
    return (get_image_name(old), read_tagged_major(old)) == (get_image_name(new), read_tagged_major(new))


def build_unchecked_risk(service: str, image: str, reason: str) -> DatabaseRisk:
    problem = f"cannot check whether image {image} can use the database of service {service}, because {reason}"
    remedy = "try again, or make sure that the major version stays the same"
    return DatabaseRisk(Risk(RiskKind.DATABASE_VERSION, problem, remedy), "")


def _list_versions(change: ServiceChange) -> list[ServiceLayout]:
    return [change.after, change.before] if change.before else [change.after]
