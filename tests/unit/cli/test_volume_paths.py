"""Commands accept the path of a relative bind mount instead of its volume's generated name, and listings show it."""

import json

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.core.text.folder_names import find_folder_path, list_folder_names
from tests.unit.cli.option_effects_fixtures import sent
from tests.unit.cli.volume_backups_fixtures import answer, restoring
from tests.unit.cli.volume_backups_fixtures import coordinator as coordinator
from tests.unit.cli.volume_backups_fixtures import run as run

DB = "dir-db-ac4780"
NESTED, SHARED, MEDIA, OLD = (list_folder_names(path)[0] for path in ("data/pg", "../shared", "~/media", "old"))
SETTINGS = list_folder_names("LocalSettings.php")[1]
COMPOSE_FILE = "name: wiki\nservices: {db: {image: db, volumes: ['./db:/a']}}"


@pytest.fixture(autouse=True)
def names(coordinator):
    """The volumes by namespace. In addition, `./old` was deleted and only has a backup."""
    names = {"wiki": [DB, NESTED, SHARED, MEDIA, SETTINGS], "other": [DB]}

    def build(namespace, name):
        return {"namespace": namespace or "wiki", "name": name, "id": "v1", "node_id": "h1", "state": "FREE"}

    def list_volumes(request):
        existing = () if request.deleted else names.get(request.namespace, ())
        return rpc.LIST_VOLUMES.response(volumes=[build(request.namespace, name) for name in existing])

    def list_backups(request):
        repository = {"namespace": "wiki", "volume": OLD, "snapshots": [{"id": "abc"}]}
        info = {"repository": repository, "schedule": "0 * * * *", "time_zone": "UTC"}
        is_selected = request.namespace == "wiki" and request.volume in ("", OLD)
        return rpc.LIST_VOLUME_BACKUPS.response(repositories=[info] * is_selected)

    coordinator.answer(rpc.LIST_VOLUMES, list_volumes)
    coordinator.answer(rpc.LIST_VOLUME_BACKUPS, list_backups)
    coordinator.answer(rpc.GET_VOLUME, lambda r: rpc.GET_VOLUME.response(volume=build(r.namespace, r.name)))
    answer(coordinator, rpc.RUN_VOLUME_BACKUP)
    record = {"name": "app", "spec": {"volumes": [{"claim": DB, "mount_path": "/var/lib/mysql"}]}}
    answer(coordinator, rpc.LIST_WORKLOADS, workloads=[{"record": record}])
    return names


@pytest.fixture
def project(tmp_path):
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    return tmp_path


def list_backed_up(coordinator):
    return [f"{request.namespace}/{request.volume}" for request in sent(coordinator, rpc.RUN_VOLUME_BACKUP)]


@pytest.mark.parametrize(
    ("arguments", "name"),
    [
        *((text, DB) for text in ("-n wiki ./db", "wiki/./db", "wiki/./db/", "wiki/db", "-n wiki db")),
        *((text, NESTED) for text in ("wiki/./data/pg", "wiki/data/pg", "-n wiki data/pg")),
        ("wiki/../shared", SHARED),
        ("wiki/~/media", MEDIA),
        ("wiki/./LocalSettings.php", SETTINGS),
        ("wiki/LocalSettings.php", SETTINGS),
        ("wiki/./old", OLD),
    ],
)
def test_a_path_with_a_namespace_works_anywhere(coordinator, run, arguments, name):
    selected = f"wiki/{find_folder_path(name)}"
    assert (f"using volume {selected}" in run(f"backup run {arguments}").stderr) == (arguments != selected)
    assert list_backed_up(coordinator) == [f"wiki/{name}"]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        *((text, f"wiki/{DB}") for text in ("./db", "db", "PROJECT/db", DB)),
        ("data/pg", f"wiki/{NESTED}"),
        ("../shared", f"wiki/{SHARED}"),
        ("/srv/user/media", f"wiki/{MEDIA}"),
        ("./db -n other", f"other/{DB}"),
        ("other/./db", f"other/{DB}"),
    ],
)
def test_the_project_directory_supplies_the_namespace(coordinator, run, project, arguments, expected):
    run(f"backup run {arguments.replace('PROJECT', str(project))}", HOME="/srv/user")
    assert list_backed_up(coordinator) == [expected]


def test_a_volume_name_takes_precedence_over_a_bare_path(coordinator, run, names):
    names["wiki"].append("db")
    run("backup run wiki/db")
    run("backup run wiki/./db")
    assert list_backed_up(coordinator) == ["wiki/db", f"wiki/{DB}"]


def test_an_unreadable_compose_file_does_not_select_another_namespace(coordinator, run, project, names):
    names["default"] = [DB]
    (project / "compose.yaml").write_text("services: [")
    assert run("backup run ./db").exit_code != 0
    assert not list_backed_up(coordinator)


@pytest.mark.parametrize(
    ("line", "method", "field"),
    [
        ("backup restore PATH -y", rpc.RESTORE_VOLUME_BACKUP, "name"),
        ("backup delete PATH --all -y", rpc.DELETE_VOLUME_BACKUPS, "volume"),
        ("backup enable PATH", rpc.ENABLE_VOLUME_BACKUPS, "volume"),
        ("backup disable PATH", rpc.DISABLE_VOLUME_BACKUPS, "volume"),
        ("volume get PATH", rpc.GET_VOLUME, "name"),
        ("volume delete PATH -y", rpc.DELETE_VOLUME, "name"),
        ("volume undelete PATH", rpc.UNDELETE_VOLUME, "name"),
        ("volume adopt PATH --node h2", rpc.ADOPT_VOLUME, "name"),
        ("volume release PATH -y", rpc.RELEASE_VOLUME, "name"),
        ("volume move PATH --to h2 --no-wait", rpc.MOVE_VOLUME, "name"),
        ("volume protect PATH --no-wait", rpc.PROTECT_VOLUME, "name"),
        ("volume unprotect PATH -y", rpc.UNPROTECT_VOLUME, "name"),
        ("volume failover PATH -y --no-wait", rpc.FAIL_OVER_VOLUME, "name"),
    ],
)
def test_commands_accept_a_path_in_scripts_and_name_the_volume(coordinator, run, project, line, method, field):
    assert "using volume wiki/./db" in run(line.replace("PATH", "./db")).stderr
    assert {(request.namespace, getattr(request, field)) for request in sent(coordinator, method)} == {("wiki", DB)}


def test_a_script_that_deletes_a_name_never_deletes_a_folder(coordinator, run):
    assert "use its full name wiki/./db" in run("volume delete wiki/db -y").stderr
    assert [request.name for request in sent(coordinator, rpc.DELETE_VOLUME)] == ["db"]


@pytest.mark.parametrize(
    ("path", "hint"),
    [
        ("wiki/./dbb", "hint: did you mean wiki/./db?\n"),
        ("wiki/./db/mysql", "it is part of wiki/./db; specify that volume"),
        ("wiki/./zzzzzz", "its volumes are wiki/./data/pg, wiki/./db, "),
        ("./db", "run the command in the project's directory"),
    ],
)
def test_an_unknown_path_is_not_reported_as_a_missing_backup(coordinator, run, path, hint):
    result = run(f"backup restore {path} -y")
    assert (result.exit_code, "has no volume for the path ./" in result.stderr) == (4, True)
    assert hint in result.stderr
    assert not sent(coordinator, rpc.RESTORE_VOLUME_BACKUP)


def test_a_path_that_was_a_directory_and_a_file_is_ambiguous(coordinator, run, names):
    names["wiki"].append(list_folder_names("db")[1])
    assert "has two volumes" in run("volume delete wiki/./db -y").stderr
    assert not sent(coordinator, rpc.DELETE_VOLUME)
    assert "has two volumes" in run("volume import wiki/./db -f -").stderr


@pytest.mark.parametrize("line", ["backup list wiki/dbb", "backup status wiki/dbb", "backup delete wiki/dbb --all"])
def test_a_misspelled_name_gets_a_suggestion(run, line):
    assert "volume dbb does not exist in project wiki; did you mean wiki/./db?" in run(line).stderr


@pytest.mark.parametrize(("source", "kind"), [("./db", 0), ("./LocalSettings.php", 1)])
def test_a_backup_can_be_restored_to_another_path(coordinator, run, project, source, kind):
    answer(coordinator, rpc.RESTORE_VOLUME_BACKUP, volumes=[restoring()])
    run(f"backup restore {source} --as ./earlier/{source} --no-wait")
    (request,) = sent(coordinator, rpc.RESTORE_VOLUME_BACKUP)
    assert request.new_name == list_folder_names(f"earlier/{source}")[kind]


@pytest.mark.parametrize(("target", "expected"), [("staging/./db", ("staging", DB)), ("db_data", ("wiki", "db-data"))])
def test_a_folder_can_be_cloned(run, project, monkeypatch, target, expected):
    clones = []

    def start_clone(client, source, new, **_):
        clones.append((source, new))
        raise SystemExit

    monkeypatch.setattr("cloudless.client.operations.backups.volumes.clones.start_clone", start_clone)
    run(f"volume clone ./db {target}")
    assert clones == [(("wiki", DB), expected)]


@pytest.mark.parametrize(("path", "kind"), [("./uploads", 0), ("./compose.yaml", 1)])
def test_an_import_creates_the_volume_that_up_will_mount(coordinator, run, project, monkeypatch, path, kind):
    answer(coordinator, rpc.LIST_ARTIFACTS)
    monkeypatch.setattr("cloudless.client.operations.volumes.volume_import.import_volume", lambda *_, **__: "h1")
    result = run(f"volume import {path} -f . -o name")
    assert f"using volume wiki/{path}" in result.stderr
    assert result.stdout == f"volume/wiki/{list_folder_names(path)[kind]}\n"


@pytest.mark.parametrize("text", ["./db", "wiki/./db", "db", DB])
def test_project_options_accept_a_path(coordinator, run, project, text):
    answer(coordinator, rpc.GET_STATUS)
    run(f"protect --exclude {text} --dry-run")
    run(f"preview enable --domain example.com --volume {text}")
    assert sent(coordinator, rpc.PROTECT_PROJECT)[0].exclude == [DB]
    assert sent(coordinator, rpc.SET_PREVIEW_SETTINGS)[0].settings.volumes == [DB]


def test_tables_show_the_path_and_other_formats_keep_the_name(run):
    assert run("volume list -n other").stdout.splitlines()[1].split()[:3] == ["other", "./db", "FREE"]
    assert run("volume list -n other -o name").stdout == f"volume/other/{DB}\n"
    assert json.loads(run("volume list -n other -o json").stdout)[0]["name"] == DB
    for command in ("list", "status"):
        assert run(f"backup {command} -n wiki").stdout.splitlines()[1].split()[0] == "wiki/./old"
    assert "app:/var/lib/mysql" in run("volume get wiki/./db").stdout
    assert "once an hour" in run("backup status -n wiki").stdout


def test_prompts_show_the_path_and_that_a_released_folder_is_refilled(run, project):
    assert "  ./db (" in run("volume delete ./db", "n\n").stderr
    assert "gets the files that `up` last uploaded from ./db" in run("volume release ./db", "n\n").stderr


def test_the_removal_of_a_node_warns_about_the_only_copy_of_a_folder(coordinator, run, names):
    names[""] = [DB]
    answer(coordinator, rpc.REMOVE_NODE)
    assert "wiki/./db. Containers that use them will wait" in run("node remove h1 -y").stderr


def test_a_script_lists_the_snapshots_of_a_volume_by_its_compose_name(coordinator, run, project):
    answer(coordinator, rpc.LIST_UNDO_SNAPSHOTS)
    run("volume snapshots db")
    assert [(request.namespace, request.name) for request in sent(coordinator, rpc.LIST_UNDO_SNAPSHOTS)] == [
        ("wiki", DB)
    ]
