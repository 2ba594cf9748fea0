"""Everyday edits to a project with folders neither hide its data nor send a local database."""

import re

import pytest
import yaml

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]


def write(shell, *mounts, name="app", source=None):
    service = yaml.safe_load(f"{{command: sleep 999, {QUICK}}}") | (source or {"image": IMAGE})
    # Without the inactive service, the project would look like an earlier test's project in a renamed directory.
    inactive = {f"only-{shell.folder.name}": {"image": IMAGE, "profiles": ["unused"]}}
    document = {"services": {name: service | {"volumes": list(mounts)}} | inactive, "volumes": {"db": None}}
    shell.write("compose.yaml", yaml.safe_dump(document))


def follow_advice(shell, *options):
    """`up` stops, and the command that it prints makes the next `up` succeed without a risk."""
    refusal = shell.compose("up", "-d", *options, code=5).stderr
    shell.paste(re.search(r"first copy it with `(.*?)`", refusal)[1])
    assert "would start without" not in shell.compose("up", "-d", *options).stderr
    return refusal


def test_replaced_folders_and_nested_mounts_keep_their_files(shell):
    write(shell, "./site:/site")
    assert "the data of ./site will be stored in the cluster" in shell.compose("up", "-d").stderr
    shell.compose("exec", "app", "sh", "-c", "mkdir /site/up; echo photo > /site/up/a; chown -R 33 /site/up")
    assert "will be stored" not in shell.compose("up", "-d").stderr

    write(shell, "db:/site")
    assert "without the data at /site" in follow_advice(shell)
    write(shell, "db:/site", "./themes:/site/themes")
    shell.compose("up", "-d")
    write(shell, "db:/site", "./themes:/site/themes", "./uploads:/site/up")
    assert "without the data at /site/up" in follow_advice(shell)
    state = shell.compose("exec", "app", "sh", "-c", "cat /site/up/a; stat -c %u /site/up")
    assert state.stdout.split() == ["photo", "33"]


def test_merged_folders_keep_their_files_and_a_renamed_project_is_recognized(shell):
    write(shell, "./html:/html", "./uploads:/html/up")
    shell.compose("up", "-d")
    shell.compose("exec", "app", "sh", "-c", "echo photo > /html/up/a")
    write(shell, "./html:/html")
    shell.paste(re.search(r"first copy it with `(.*?)`", shell.compose("up", "-d", code=5).stderr)[1])
    shell.compose("up", "-d", "--accept", "detached-data")
    assert shell.compose("exec", "app", "cat", "/html/up/a").stdout == "photo\n"

    write(shell, "./html:/html", source={"image": IMAGE, "ports": ["18492:80"]})
    shell.compose("up", "-d")
    shell.write("compose.yaml", "name: other\n" + (shell.folder / "compose.yaml").read_text())
    assert "set `name: merged`" in shell.compose("up", "-d", code=5).stderr


def test_undeclared_data_in_a_volume_path_follows_a_rename_and_a_new_mount(shell):
    shell.write("image/Dockerfile", f"FROM {IMAGE}\nVOLUME /html\n")
    source = {"build": "image", "image": "edits-site"}
    write(shell, source=source)
    shell.compose("up", "-d")
    shell.compose("exec", "app", "sh", "-c", "mkdir /html/up; echo photo > /html/up/a")
    write(shell, name="web", source=source)
    assert "VOLUME paths of service app" in shell.compose("plan", code=1).stderr
    shell.paste(re.search(r"first copy it with `(.*?)`", shell.compose("up", "-d", code=5).stderr)[1])
    shell.compose("up", "-d")
    shell.compose("down", "--remove-orphans")
    write(shell, "./uploads:/html/up", name="web", source=source)
    follow_advice(shell)
    assert shell.compose("exec", "web", "cat", "/html/up/a").stdout == "photo\n"


def test_single_files_are_data_only_if_the_service_has_changed_them(shell):
    for name in ("a.conf", "b.conf"):
        shell.write(name, "setting\n")
        write(shell, f"./{name}:/etc/site.conf")
        shell.compose("up", "-d")
    shell.compose("exec", "app", "sh", "-c", "echo key >> /etc/site.conf")
    write(shell)
    assert "without the data at /etc/site.conf" in shell.compose("up", "-d", code=5).stderr


def test_development_databases_are_not_sent_and_restart_nothing(shell):
    shell.write("data/settings", "one\n")
    shell.write("app.db", "")
    write(shell, "./db:/db", "./data:/data", "./app.db:/app.db")
    shell.compose("up", "-d")
    sqlite = "printf 'SQLite format 3\\0rows' | tee /data/app.db > /app.db"
    create = f"echo rows > /db/aria_log_control; mkdir /data/18; echo 18 > /data/18/PG_VERSION; {sqlite}"
    shell.compose("exec", "app", "sh", "-c", create)
    tasks = shell.tasks()

    for name in ("db/aria_log_control", "db/table", "data/pg/15/PG_VERSION", "data/app.db-wal"):
        shell.write(name, "15")
    for name in ("app.db", "data/app.db"):
        shell.write(name, "SQLite format 3\0local")
    shell.compose("plan")
    output = shell.compose("up", "-d").stderr
    assert "./db is not sent, because the cluster has its own MariaDB data" in output
    assert f"push {shell.folder}" not in output
    assert shell.tasks() == tasks

    shell.write("data/settings", "two\n")
    output = shell.compose("up", "-d").stderr
    assert "keeps its own" not in output
    assert f"push {shell.folder}/data" in output
    state = shell.compose("exec", "app", "sh", "-c", "cat /data/settings /db/*; ls /data; tail -c 4 /app.db")
    assert state.stdout.split() == ["two", "rows", "18", "app.db", "settings", "rows"]
