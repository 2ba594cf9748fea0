"""Which local databases are withheld from a volume."""

import pytest

from cloudless.core.artifacts.file_index import Entry, EntryKind
from cloudless.core.compose.local_databases import list_database_paths, omit_databases, select_duplicates


@pytest.mark.parametrize(
    ("local", "stored", "duplicates"),
    [
        ({".": "MariaDB"}, {".": "MySQL"}, {".": "MySQL"}),
        ({".": "PostgreSQL"}, {"18/docker": "PostgreSQL"}, {".": "PostgreSQL"}),
        ({"18/docker": "PostgreSQL"}, {"17": "PostgreSQL"}, {"18/docker": "PostgreSQL"}),
        ({"dump.rdb": "Redis"}, {".": "Redis"}, {"dump.rdb": "Redis"}),
        ({"app.db": "SQLite", "geo.db": "SQLite"}, {"app.db": "SQLite"}, {"app.db": "SQLite"}),
        ({"a": "LevelDB"}, {"b": "LevelDB"}, {}),
        ({".": "MariaDB"}, {}, {}),
        ({"pg": "PostgreSQL", "geo.db": "SQLite"}, None, {"pg": "PostgreSQL"}),
    ],
)
def test_only_a_database_over_or_beside_the_volumes_own_is_a_duplicate(local, stored, duplicates):
    assert select_duplicates(local, stored) == duplicates


def test_an_index_loses_the_databases_and_their_otherwise_empty_parents():
    directories = [Entry(path=path, kind=EntryKind.DIRECTORY) for path in (".", "18", "18/pg", "app", "empty")]
    files = [Entry(path=path, kind=EntryKind.FILE) for path in ("18/pg/x", "app/a.db", "app/a.db-wal", "app/a.dbx")]
    paths = list_database_paths({"18/pg": "PostgreSQL", "app/a.db": "SQLite"})
    assert [entry.path for entry in omit_databases((*directories, *files), paths)] == [".", "app", "empty", "app/a.dbx"]
