"""Measure a volume, and detect the files that are not part of its database."""

import math

import pytest

from cloudless.adapters.volume_backups.content_profile import profile_contents


@pytest.mark.parametrize(
    ("files", "database", "has_other_data"),
    [
        ("a.jpg b/c.jpg", "", False),
        ("PG_VERSION base/1/2 pg_wal/0001 postgresql.auto.conf", "PostgreSQL", False),
        ("18/docker/PG_VERSION .psql_history .s.PGSQL.5432.lock", "PostgreSQL", False),
        ("PG_VERSION uploads/a.jpg", "PostgreSQL", True),
        ("db/PG_VERSION a.jpg", "PostgreSQL", True),
        ("15/PG_VERSION 16/PG_VERSION", "PostgreSQL", True),
        ("ibdata1 mysql.ibd undo_001 #innodb_redo/#ib_redo9 binlog.000002 auto.cnf shop/orders.ibd", "MySQL", False),
        ("aria_log_control ibdata1 ib_logfile0 shop/db.opt .my-healthcheck.cnf", "MariaDB", False),
        ("aria_log_control ibdata1 mysql/db.MAD mysql/slow_log.CSM sys/sys_config.MAI", "MariaDB", False),
        ("aria_log_control ibdata1 system_mysql_backup_10.11.6-MariaDB.sql.zst", "MariaDB", False),
        ("aria_log_control ibdata1 system_mysql_backup_unknown_version.sql.zst", "MariaDB", False),
        ("aria_log_control ibdata1 shop.sql.zst", "MariaDB", True),
        ("aria_log_control ibdata1 shop/old.MAI", "MariaDB", True),
        ("ibdata1 shop/old.MYI", "MySQL", True),
        ("ibdata1 shop/a.jpg", "MySQL", True),
    ],
)
def test_files_that_a_dump_would_lose_are_detected(tmp_path, files, database, has_other_data):
    for name in files.split():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(b"x" * 4096)
    (tmp_path / "link").symlink_to(tmp_path.parent)
    profile = profile_contents(tmp_path, math.inf)
    assert (profile.database, profile.has_other_data, profile.partial) == (database, has_other_data, False)
    assert profile.file_count == len(files.split())
    assert bool(profile.database_bytes) == bool(database)


def test_files_that_were_not_read_count_as_other_data(tmp_path):
    (tmp_path / "PG_VERSION").write_text("16")
    profile = profile_contents(tmp_path, 0)
    assert (profile.database, profile.has_other_data, profile.partial) == ("PostgreSQL", True, True)
