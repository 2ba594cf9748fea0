"""The conversion between a folder's path and its name."""

import pytest

from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.text.folder_names import (
    describe_volume_name,
    find_folder_path,
    list_folder_names,
    replace_folder_names,
    split_path_argument,
)


def test_names_of_earlier_releases_show_their_paths():
    assert describe_volume_name("dir-db-ac4780") == "./db"
    assert describe_volume_name("moved/dir-pgdata-df5fb1") == "moved/./pgdata"


@pytest.mark.parametrize(
    "path",
    [
        *". .. ~ ./db ./.data ./_site ../shared ../../x/y ~/media ~/.config/app ./data/postgres ./pg_data".split(),
        *"./volumes/db/pg-data ./data/.n8n ./a/b/c/d/e ./Caddyfile ./LocalSettings.php ./DATA ./Media/Photos".split(),
        *"./config/LocalSettings.php ./etc/nginx/conf.d ./data/app.sqlite3".split(),
        "./my files",
    ],
)
def test_the_path_is_recovered_from_the_name(path):
    assert [find_folder_path(name) for name in list_folder_names(path)] == [path, path]


@pytest.mark.parametrize("name", ["db", "db.data.0", "dir-db", "dir-db-000000", list_folder_names("./données")[0]])
def test_other_names_have_no_path(name):
    assert describe_volume_name(name) == name


def test_equivalent_paths_have_the_same_names():
    assert list_folder_names("db") == list_folder_names("./db/") == list_folder_names("./x/../db")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        *((path, ("", path)) for path in (".", "./db", "../x", "~/media", "/srv/db", "./a/./b", "../../x")),
        ("wiki/./db", ("wiki", "./db")),
        ("wiki/../x", ("wiki", "../x")),
        ("wiki/.", ("wiki", ".")),
        *((name, None) for name in ("db", "wiki/db", "wiki/.data", ".data", "wiki/", "db.data.0", "~x")),
    ],
)
def test_only_an_explicit_path_is_a_path_argument(text, expected):
    assert split_path_argument(text) == expected


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("volume DB is lost; restore DB.", "volume ./db is lost; restore ./db."),
        ("run `cloudless volume get DB` for wiki/DB, now", "run `cloudless volume get DB` for wiki/./db, now"),
        ("./db2 is not in DB.", "./db2 is not in ./db."),
        ("  cloudless volume export wiki/DB --id 1", "  cloudless volume export wiki/./db --id 1"),
        ("run `cloudless backup run wiki/DB`", "run `cloudless backup run wiki/./db`"),
        ("run `cloudless folder push wiki/DB db`", None),
        ("cloudless volume delete wiki/db wiki/DB", "cloudless volume delete wiki/db wiki/./db"),
        ("specify `wiki/DB`", None),
        ("./db is stored in volume DB", None),
        ("volume DB (./db) is lost", None),
        ("cannot read /var/lib/DB or DB/file", None),
    ],
)
def test_a_message_shows_paths_and_its_commands_still_work(message, expected):
    message, expected = (text.replace("DB", "dir-db-ac4780") for text in (message, expected or message))
    assert replace_folder_names(message) == expected


def test_a_problem_shows_the_path_and_keeps_the_name_in_its_fields():
    name = "wiki/dir-db-ac4780"
    problem = build_problem("backup-failed", name, f"volume {name} failed", "", severity="error", volumes=[name])
    assert (problem.message, problem.volumes) == ("volume wiki/./db failed", (name,))


def test_a_fix_shows_the_path_and_keeps_the_commands_that_the_console_replaces():
    name = "wiki/dir-db-ac4780"
    fix = f"Repair {name}, or run `cloudless backup run {name}`."
    problem = build_problem("backup-failed", name, "", fix, severity="error")
    assert problem.fix == f"Repair wiki/./db, or run `cloudless backup run {name}`."
