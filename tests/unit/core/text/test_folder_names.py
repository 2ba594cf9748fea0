import pytest

from cloudless.core.text.folder_names import describe_volume_name, find_folder_path, list_folder_names


def test_names_of_earlier_releases_show_their_paths():
    assert describe_volume_name("dir-db-ac4780") == "dir-db-ac4780 (./db)"
    assert describe_volume_name("moved/dir-pgdata-df5fb1") == "moved/dir-pgdata-df5fb1 (./pgdata)"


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
