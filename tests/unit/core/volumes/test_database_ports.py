"""Every port of a known database image counts, whatever its number is."""

import pytest

from cloudless.core.volumes.database_ports import identify_database
from tests.harness.builders import build_workload


@pytest.mark.parametrize(
    ("image", "args", "expected"),
    [
        ("postgres:17", (), "PostgreSQL"),
        ("postgis/postgis", ("-c", "fsync=on"), "PostgreSQL"),
        ("pgvector/pgvector", (), "PostgreSQL"),
        ("pgbouncer", (), "PostgreSQL"),
        ("mysql", (), "MySQL"),
        ("mariadb", (), "MariaDB"),
        ("valkey/valkey", (), "Redis"),
        ("redis", (), "Redis"),
        ("mongo", (), "MongoDB"),
        ("postgres", ("pg_dump",), ""),
        ("prom/prometheus", (), ""),
    ],
)
def test_the_image_identifies_the_database(image, args, expected):
    assert identify_database(build_workload(image=image, command=(), args=args).spec, 7000) == expected
