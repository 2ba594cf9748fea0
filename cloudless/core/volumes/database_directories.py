"""Find the mounts that contain the data directory of a database server, without reading its image or its files."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from posixpath import normpath, relpath
from typing import NamedTuple

from cloudless.core.volumes.database_detection import POSTGRESQL
from cloudless.core.volumes.database_server_identity import list_servers, may_start_server
from cloudless.core.volumes.database_versions import read_tagged_major

_MYSQL_DIRECTORIES = ("/var/lib/mysql", "/bitnami/mysql/data", "/bitnami/mariadb/data")
_DEFAULT_DIRECTORIES = {
    POSTGRESQL: ("/bitnami/postgresql/data",),
    "MariaDB": _MYSQL_DIRECTORIES,
    "MySQL": _MYSQL_DIRECTORIES,
    "MongoDB": ("/data/db", "/bitnami/mongodb/data/db"),
    "Redis": ("/data",),
    "Elasticsearch": ("/usr/share/elasticsearch/data", "/usr/share/opensearch/data"),
    "Kafka": ("/var/lib/kafka/data",),
    "InfluxDB": ("/var/lib/influxdb", "/var/lib/influxdb2"),
    "Prometheus": ("/prometheus",),
}
_DIRECTORY_OPTIONS = {
    POSTGRESQL: "-D|--pgdata|data_directory",
    "MariaDB": "--datadir",
    "MySQL": "--datadir",
    "MongoDB": "--dbpath",
    "Redis": "--dir",
    "Prometheus": r"--storage\.tsdb\.path",
}
_AMBIGUOUS_SERVERS = frozenset({"Redis", "Prometheus"})
"""Other programs use the same directories as these servers."""
_DATABASE_HOMES = ("/var/lib/postgresql", "/var/lib/kafka", "/bitnami/")
_VERSIONED_HOME = re.compile(r"/var/lib/postgresql/(\d+)(/main)?(?:/|$)")
_FIRST_VERSIONED_MAJOR = 18


class DataDirectory(NamedTuple):
    """`path` is relative to the mount. `server` is "" if only the mount's path suggests a database."""

    server: str
    mount_path: str
    path: str


def find_data_directories(
    image: str, command: Sequence[str], args: Sequence[str], env: Mapping[str, str], mount_paths: Collection[str]
) -> Iterator[DataDirectory]:
    """Yield the data directories of the servers that a task starts, each with the innermost mount that contains it."""
    argv = (*command, *args)
    servers = list_servers(image, argv)
    if not servers and not may_start_server(command, args):
        return
    for server in sorted(servers or _DEFAULT_DIRECTORIES.keys() - _AMBIGUOUS_SERVERS):
        configured = _read_configured_directory(server, argv, env)
        for directory in [configured] if configured else _list_default_directories(server, image, mount_paths):
            mount = max((path for path in mount_paths if f"{directory}/".startswith(f"{path}/")), key=len, default="")
            if mount and (servers or mount == directory or mount.startswith(_DATABASE_HOMES)):
                yield DataDirectory(server if servers else "", mount, relpath(directory, mount))


def _read_configured_directory(server: str, argv: Sequence[str], env: Mapping[str, str]) -> str:
    options = _DIRECTORY_OPTIONS.get(server)
    if options and (match := re.search(rf"""(?<!\w)(?:{options})[= ]?["']?(/[^\s"';&|]*)""", " ".join(argv))):
        return normpath(match[1])
    directory = str(env.get("PGDATA", "")) if server == POSTGRESQL else ""
    return normpath(directory) if directory.startswith("/") else ""


def _list_default_directories(server: str, image: str, mount_paths: Collection[str]) -> list[str]:
    directories = list(_DEFAULT_DIRECTORIES[server])
    if server == POSTGRESQL:
        directories.append(_guess_postgresql_directory(image, mount_paths))
    return directories


def _guess_postgresql_directory(image: str, mount_paths: Collection[str]) -> str:
    """The directory depends on the major version, which a mount's path or the image's tag may show."""
    if match := next(filter(None, map(_VERSIONED_HOME.match, mount_paths)), None):
        return f"/var/lib/postgresql/{match[1]}{match[2] or '/docker'}"
    major = int(read_tagged_major(image) or 0)
    return f"/var/lib/postgresql/{major}/docker" if major >= _FIRST_VERSIONED_MAJOR else "/var/lib/postgresql/data"
