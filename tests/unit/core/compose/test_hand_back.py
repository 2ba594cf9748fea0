"""The merge of a volume into a local folder, the sources of anonymous volumes, and the record of a hand-back."""

import pytest

from cloudless.core.compose.hand_back.anonymous_data import list_anonymous_sources
from cloudless.core.compose.hand_back.folder_merge import DIRECTORY, FileState, FolderHistory, plan_merge
from cloudless.core.compose.hand_back.record import HandBackRecord, decode_hand_back, encode_hand_back
from cloudless.core.model import Volume, WorkloadSpec
from cloudless.core.volumes.folder_safeguards import list_ancestors
from cloudless.errors import Conflict

PUSHED_AT_MS = 1000


def build_listing(files, recent=()):
    listing = {parent: FileState(DIRECTORY) for path in files for parent in list_ancestors(path)}
    for path, content in files.items():
        listing[path] = FileState(content, modified_at_ms=2 * PUSHED_AT_MS if path in recent else 0)
    return listing


def merge(local, cluster, pushed, recent=(), **options):
    """Return the files of the folder after the merge."""
    history = FolderHistory(pushed=pushed, pushed_at_ms=PUSHED_AT_MS, **options)
    plan = plan_merge(build_listing(local, recent), build_listing(cluster), history)
    remaining = {path: text for path, text in local.items() if set(plan.removals).isdisjoint(list_ancestors(path))}
    return remaining | {path: text for path, text in cluster.items() if path in plan.writes}


def test_outdated_files_are_replaced_or_removed():
    local = {"same": "1", "changed": "1", "gone/file": "1", "never-pushed": "1", "kind/file": "1"}
    cluster = {"same": "1", "changed": "2", "new/file": "2", "kind": "2"}
    assert merge(local, cluster, {"same": "1", "changed": "1", "gone/file": "1"}) == cluster


def test_edits_that_were_not_deployed_stay():
    local = {"src/app.py": "edited", "src/new/draft.py": "new", "data/rows": "1"}
    pushed = {"src/app.py": "1", "data/rows": "1"}
    result = merge(local, pushed | {"data/rows": "2"}, pushed, recent={"src/app.py", "src/new/draft.py"})
    assert result == local | {"data/rows": "2"}


@pytest.mark.parametrize(
    ("local", "cluster"),
    [
        ({"db/PG_VERSION": "15", "db/pg_wal/7": "local"}, {"db/PG_VERSION": "15"}),
        ({"db/index": "local", "db/segment": "local"}, {"db/index": "cluster"}),
        ({"app.db": "1", "app.db-wal": "local"}, {"app.db": "1"}),
    ],
)
@pytest.mark.parametrize("project", ["", "."])
def test_two_versions_of_a_database_are_never_mixed(local, cluster, project):
    assert merge(local, cluster, {}, recent=local, project=project) == cluster


def test_the_project_directory_keeps_its_sources_and_its_repository():
    local = {"compose.yaml": "edited", ".env": "1", ".git/HEAD": "new", "log": "local"}
    cluster = {"compose.yaml": "1", ".git/HEAD": "other", ".git/old": "1", "log": "cluster"}
    assert merge(local, cluster, {"compose.yaml": "1"}, project=".") == local | {"log": "cluster"}


def test_a_local_sqlite_file_never_gets_the_clusters_log():
    cluster = {"app.db": "1", "app.db-wal": "cluster"}
    assert merge({"app.db": "local"}, cluster, {"app.db": "1"}, recent={"app.db"}) == cluster


def test_an_imported_file_that_a_service_has_deleted_does_not_return():
    local = {"upload": "1"}
    assert merge(local, {}, {}, recent=local, imported_at_ms=3 * PUSHED_AT_MS) == {}


def test_a_repository_that_a_service_has_changed_is_replaced_as_a_whole():
    pushed = {"wiki/.git/HEAD": "1"}
    cluster = pushed | {"wiki/.git/objects/a": "cluster"}
    local = pushed | {"wiki/.git/refs/b": "local"}
    assert merge(local, cluster, pushed, recent=local) == cluster


def test_a_repository_that_only_you_have_changed_stays_as_a_whole():
    pushed = {".git/HEAD": "1", ".git/objects/packed": "1"}
    local = {".git/HEAD": "2"}
    assert merge(local, pushed, pushed, recent=local) == local


def test_a_services_change_to_the_projects_repository_is_reported():
    history = FolderHistory(pushed={".git/HEAD": "1"}, pushed_at_ms=PUSHED_AT_MS, project="deploy")
    plan = plan_merge(build_listing({".git/HEAD": "1"}), build_listing({".git/HEAD": "2"}), history)
    assert (plan.skipped, plan.writes) == ((".git",), {"."})


def test_no_file_is_written_through_a_symlink():
    pushed = {"media": DIRECTORY, "media/photo": "1"}
    result = merge({"media": "link to ../other"}, {"media/photo": "1"}, pushed, recent={"media"})
    assert result == {"media/photo": "1"}


def test_a_nested_folder_with_its_own_volume_is_not_changed():
    result = merge({"a/inner/rows": "1", "a/gone": "1"}, {"top": "2"}, {}, nested=["a/inner"])
    assert result == {"a/inner/rows": "1", "top": "2"}


def test_anonymous_data_comes_from_own_volumes_image_volumes_and_enclosing_volumes():
    named = Volume(name="data", mount_path="/named", persistent=True, claim="data")
    spec = WorkloadSpec(image="db", volumes=(named, Volume(name="cache", mount_path="/cache", persistent=True)))
    directories = {"data": {".", "inner"}, "db.cache.0": {"."}, "db.image-volumes.0": {".", "%2Fvar%2Fdb"}}
    assert set(list_anonymous_sources("db", spec, 0, ["/named", "/named/inner", "/unused"], directories)) == {
        ("/cache", "db.cache.0", "."),
        ("/named/inner", "data", "inner"),
        ("/var/db", "db.image-volumes.0", "%2Fvar%2Fdb"),
    }


def test_the_record_is_read_back_and_a_damaged_one_still_stops_a_deployment():
    record = HandBackRecord(id="1", host="h", directory="/d", engine_id="e", kept=(("a", "b"),), installed=("a",))
    assert decode_hand_back("shop", encode_hand_back(record)) == record
    with pytest.raises(Conflict, match="not a valid record"):
        decode_hand_back("shop", b"{}")


def test_the_files_of_an_unfinished_sync_are_not_a_services_changes():
    def list_files(**contents):
        files = {f"src/{name}": FileState(content, modified_at_ms=9) for name, content in contents.items()}
        return {"src": FileState(DIRECTORY), **files}

    applied, pending = {"src/a": "1", "src/b": "1", "src/c": "1"}, {"src/a": "2", "src/b": "2", "src/c": "1"}
    history = FolderHistory(pushed=applied, pushed_at_ms=5, pending=pending)
    merge = plan_merge(list_files(a="3", b="2", c="3"), list_files(a="2", b="1", c="1"), history)
    assert (merge.edits, merge.overwritten) == (("src/a", "src/b", "src/c"), ())
