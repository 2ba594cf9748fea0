"""Measure the files of a volume, and find its databases. The functions block, and stop at a monotonic deadline."""

from __future__ import annotations

import re
from contextlib import suppress
from itertools import islice
from pathlib import Path, PurePosixPath

from cloudless.adapters.host.database_detection import find_databases
from cloudless.adapters.volume_backups.source_tree import list_files, open_entry
from cloudless.core.model import VolumeProfile
from cloudless.core.volumes.database_detection import SQLITE
from cloudless.errors import BackupError

OTHER_FILES_MAX = 5
_POSTGRESQL = re.compile(
    r"(base|global|log|pg_\w+)/.*|PG_VERSION|current_logfiles|postmaster\.\w+|backup_(label|manifest)[^/]*"
    r"|[^/]*\.(conf|signal|crt|crl|key|pem)|conf\.d/[^/]+|\.s\.PGSQL\.\d+\.lock"
)
_MYSQL = re.compile(
    r"([^/]+/)?[^/]+\.(ibd|frm|sdi|opt|par|TR[GN])|#innodb_\w+/.*"
    r"|(mysql|sys)/[^/]+\.(MA[DI]|MY[DI]|CS[MV])"  # The preset rejects tables of these engines in other schemas.
    r"|(ibdata|ibtmp|ib_|#ib_|undo_?\d|aria_log|(mysql|mariadb)_upgrade_)[^/]*"
    r"|system_mysql_backup_[^/]*\.sql\.zst"  # MariaDB's image saves the old system tables before an upgrade.
    r"|[^/]*\.(\d{6}|index|idx|state|info|cnf|pem|pid|lock|err|log|flag)"
)
_SERVER_FILES = {"PostgreSQL": _POSTGRESQL, "MySQL": _MYSQL, "MariaDB": _MYSQL}
_DISPOSABLE = re.compile(r"\.(\w+_history|lesshst|s\.PGSQL\.\d+\.lock)")


def profile_contents(top: Path, deadline_s: float) -> VolumeProfile:
    """Return the fields of a profile that depend on the files. Files that were not read count as other data."""
    databases = sorted(find_databases(top), key=lambda database: database.kind == SQLITE)
    database_paths = {database.path.parts for database in databases}
    main = databases[0] if databases else None
    disk_bytes = database_bytes = file_count = 0
    has_other_data, is_partial = False, True
    with suppress(OSError, BackupError), open_entry(top) as root:
        for file in list_files(root, deadline_s):
            used_bytes = file.status.st_blocks * 512 // max(1, file.status.st_nlink)
            disk_bytes += used_bytes
            file_count += 1
            if main and any(file.parts[:depth] in database_paths for depth in range(len(file.parts) + 1)):
                database_bytes += used_bytes
            if main and file.status.st_size and not has_other_data:
                has_other_data = not _belongs_to_database(PurePosixPath(*file.parts), main.kind, main.path)
        is_partial = False
    return VolumeProfile(
        disk_bytes=disk_bytes,
        file_count=file_count,
        partial=is_partial,
        database=main.kind if main else "",
        database_bytes=database_bytes,
        has_other_data=has_other_data or is_partial,
    )


def list_other_files(top: Path, kind: str, data_directory: PurePosixPath, deadline_s: float) -> list[str]:
    """Return the first few files that a dump of the database would lose. Raises OSError or BackupError."""
    with open_entry(top) as root:
        paths = (PurePosixPath(*file.parts) for file in list_files(root, deadline_s) if file.status.st_size)
        others = (str(path) for path in paths if not _belongs_to_database(path, kind, data_directory))
        return list(islice(others, OTHER_FILES_MAX))


def _belongs_to_database(file: PurePosixPath, kind: str, data_directory: PurePosixPath) -> bool:
    """Return whether a file belongs to the database server. A dump would lose any other file."""
    if _DISPOSABLE.fullmatch(file.name):  # the volume is often the home directory of the server's user
        return True
    if not file.is_relative_to(data_directory):
        return False
    return kind not in _SERVER_FILES or bool(_SERVER_FILES[kind].fullmatch(str(file.relative_to(data_directory))))
