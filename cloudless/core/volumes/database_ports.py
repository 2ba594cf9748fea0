"""Recognize the ports at which clients reach a database server. Admin interfaces and exporters do not count."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from cloudless.core.model import WorkloadSpec
from cloudless.core.volumes.database_server_identity import get_image_name, list_servers


class _Database(NamedTuple):
    """Only this software uses the `ports`. The `shared_ports` are also common for other programs.

    An image that `list_servers` recognizes is in `images` only for `shared_ports`, or to identify MariaDB.
    """

    images: tuple[str, ...]
    ports: tuple[int, ...] = ()
    shared_ports: tuple[int, ...] = ()
    variables: tuple[str, ...] = ()


_DATABASES: Mapping[str, _Database] = {
    "PostgreSQL": _Database(("postgresql", "timescaledb", "pgbouncer"), (5432,)),
    "MySQL": _Database(("mysql-server", "percona", "percona-server"), (3306, 33060)),
    "MariaDB": _Database(("mariadb",), (3306,)),
    "Redis": _Database(("keydb", "dragonfly", "redis-stack-server"), (6379,)),
    "MongoDB": _Database(("mongodb", "mongodb-community-server"), (27017,)),
    "Memcached": _Database(("memcached",), (11211,)),
    "Elasticsearch": _Database(("elasticsearch", "opensearch"), (), (9200, 9300), ("discovery.type", "ES_JAVA_OPTS")),
    "SQL Server": _Database((), (1433,)),
    "Oracle": _Database((), (1521,)),
    "Cassandra": _Database(("cassandra", "scylla"), (9042,)),
    "CockroachDB": _Database((), (26257,)),
    "CouchDB": _Database(("couchdb",), (5984,)),
    "Neo4j": _Database(("neo4j",), (7687,), (7474,)),
    "ClickHouse": _Database(("clickhouse", "clickhouse-server"), (), (8123, 9000)),
    "InfluxDB": _Database(("influxdb",), (), (8086, 8181)),
    "Qdrant": _Database(("qdrant",), (6333, 6334)),
    "etcd": _Database(("etcd",), (2379,)),
}


def identify_database(spec: WorkloadSpec, number: int) -> str:
    """Return the database that listens on a port of the task, or "".

    Every port of a known server counts. A self-built image is recognized by the number.
    """
    image, argv = get_image_name(spec.image), (*spec.command, *spec.args)
    is_default_command = not argv or argv[0].startswith("-") or argv[0] == image
    for name, database in _DATABASES.items():
        if is_default_command and image in database.images:
            return name
    started = list_servers(spec.image, argv)
    if server := next((name for name in _DATABASES if name in started), ""):
        return server
    return next((name for name, database in _DATABASES.items() if _is_usual_port(database, spec, number)), "")


def _is_usual_port(database: _Database, spec: WorkloadSpec, number: int) -> bool:
    if number not in database.shared_ports:
        return number in database.ports
    last_word = re.split(r"[-_]", get_image_name(spec.image))[-1]
    return last_word in database.images or any(name in spec.env for name in database.variables)
