"""Recognize the files that belong to a database server. A dump would lose any other file."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

_POSTGRESQL = re.compile(
    r"(base|global|log|pg_\w+)/.*|PG_VERSION|current_logfiles|postmaster\.\w+|backup_(label|manifest)[^/]*"
    r"|[^/]*\.(conf|signal|crt|crl|key|pem)|conf\.d/[^/]+|\.s\.PGSQL\.\d+\.lock"
)
_MYSQL = re.compile(
    r"([^/]+/)?[^/]+\.(ibd|frm|sdi|opt|par|MA[DI]|MY[DI]|CS[MV]|TR[GN])|#innodb_\w+/.*"
    r"|(ibdata|ibtmp|ib_|#ib_|undo_?\d|aria_log|(mysql|mariadb)_upgrade_)[^/]*"
    r"|[^/]*\.(\d{6}|index|idx|state|info|cnf|pem|pid|lock|err|log|flag)"
)
_SERVER_FILES = {"PostgreSQL": _POSTGRESQL, "MySQL": _MYSQL, "MariaDB": _MYSQL}
_DISPOSABLE = re.compile(r"\.(\w+_history|lesshst|s\.PGSQL\.\d+\.lock)")


def belongs_to_database(file: PurePosixPath, kind: str, data_directory: PurePosixPath) -> bool:
    if _DISPOSABLE.fullmatch(file.name):  # the volume is often the home directory of the server's user
        return True
    if not file.is_relative_to(data_directory):
        return False
    return kind not in _SERVER_FILES or bool(_SERVER_FILES[kind].fullmatch(str(file.relative_to(data_directory))))
