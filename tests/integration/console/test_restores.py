"""Restore volumes and undo the restores in a Chromium whose time zone is not UTC."""

import json
import re
import shutil
import time
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, close_after, submit, wait_for_text
from tests.integration.console.page_audit import audit
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import console, go, open_page
from tests.processes.capture import database_image
from tests.restic_binary import needs_restic

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.docker,
    pytest.mark.timeout(900),
    needs_restic,
    with_cluster(CONSOLE_CLUSTER),
]

ZONE = "Asia/Tokyo"
SERVER = "chown postgres /data; [ -s /data/PG_VERSION ] || gosu postgres initdb -N; exec gosu postgres postgres -k /tmp"
DATABASE = {
    "image": database_image.IMAGE,
    "command": ["sh", "-c", SERVER],
    "environment": {"PATH": database_image.PATH, "PGDATA": "/data", "PGHOST": "127.0.0.1", "PGUSER": "postgres"},
    "stop_signal": "SIGINT",
    "volumes": ["data:/data"],
}
APP = {"image": IMAGE, "command": ["sleep", "9999"], "init": True, "volumes": ["data:/data", "uploads:/uploads"]}


def deploy(team, directory, service):
    volumes = {mount.partition(":")[0]: {} for mount in service["volumes"] if not mount.startswith(".")}
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"name": "shop", "services": {"app": service}, "volumes": volumes}))
    team.run(f"compose -f {file} up -d")


def execute(team, *command):
    """Wait until the command succeeds, because the service may be restarting, and return its words."""

    def attempt():
        result = run_cli(team.cluster, "compose", "-p", "shop", "exec", "-T", "app", *command)
        return result.code == 0 and [result.text.split()]

    return team.cluster.until(attempt, "the service runs the command", poll_s=1)[0]


def open_volume(team):
    address = team.stack.enter_context(console(team.cluster))
    page = open_page(team.browser, address, "volumes/shop/data", timezone_id=ZONE)
    team.stack.callback(page.context.close)
    return page


def format_local(time_s):
    return f"{datetime.fromtimestamp(time_s, ZoneInfo(ZONE)):%Y-%m-%d %H:%M:%S}"


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("initdb"), reason="needs PostgreSQL")
def test_streamed_postgresql_is_restored_to_a_second_and_the_restore_is_undone(team, tmp_path):
    def query(sql="SELECT id FROM orders ORDER BY id"):
        return execute(team, "psql", "-qAtc", sql)

    database_image.import_image(team.docker_daemon)
    deploy(team, tmp_path, DATABASE)
    query("CREATE TABLE orders (id int PRIMARY KEY)")
    (tmp_path / "target").mkdir()
    team.run(f"protect shop -y --backup-to {tmp_path / 'target'} --save-key {tmp_path / 'key'}")
    (second,) = map(int, query("INSERT INTO orders VALUES (1), (2); SELECT ceil(extract(epoch FROM now()))"))
    team.cluster.until(lambda: time.time() > second + 1, "the second has passed")
    query("DELETE FROM orders WHERE id = 1; INSERT INTO orders VALUES (3)")

    page = open_volume(team)
    wait_for_text(page, re.compile("Any second from .* until now"))
    assert page.locator("#zone").inner_text() == f"Times in {ZONE}"
    click(page, "Restore")
    submit(page, "Review changes", {f"Time in {ZONE}": format_local(second + 3600)})
    wait_for_text(page, re.compile(f"future time; it is now {format_local(second)[:10]} .* select an earlier time"))
    new_name = "Restore as a new volume (optional)"
    submit(page, "Review changes", {f"Time in {ZONE}": format_local(second), new_name: "data"})
    wait_for_text(page, "its own name – choose another name")
    assert audit(page, "restore form") == []
    submit(page, "Review changes", {new_name: ""})
    click(page, "Back")
    submit(page, "Review changes")
    wait_for_text(page, f"All writes to data after {format_local(second)} +09:00 will be undone")
    assert audit(page, "restore plan") == []
    submit(page, "Restore")
    page.get_by_role("dialog").get_by_text(f"was restored to {format_local(second)} +09:00").wait_for(timeout=240_000)
    assert audit(page, "restore result") == []
    page.keyboard.press("Escape")
    assert query() == ["1", "2"]

    restore = team.read_json("volume get shop/data")["volume"]["restore"]
    assert int(restore["switchedAtMs"]) > int(restore["orderedAtMs"])
    wait_for_text(page, f"Restored to {format_local(second)}")
    wait_for_text(page, f"The data until the restore at {format_local(int(restore['switchedAtMs']) // 1000)}")
    assert not re.search(r"\dZ|--[a-z]|cloudless ", page.locator("main").inner_text())
    assert audit(page, "restored volume") == []
    click(page, "Undo restore")
    wait_for_text(page, "All writes since the restore at")
    assert audit(page, "undo plan") == []
    submit(page, "Undo restore")
    close_after(page, "The restore of data was undone")
    assert query() == ["2", "3"]
    wait_for_text(page, "The restored data until the undo at")
    assert page.complaints == []


def test_volumes_that_were_restored_together_return_together_even_from_an_undeleted_copy(team, tmp_path):
    def write(text):
        execute(team, "sh", "-c", f"echo {text} | tee /data/file /uploads/file")

    def read():
        return execute(team, "cat", "/data/file", "/uploads/file")

    deploy(team, tmp_path, APP)
    write("old")
    (tmp_path / "target").mkdir()
    team.run(f"backup target add disk {tmp_path / 'target'} --save-key {tmp_path / 'key'}")
    team.run("backup enable shop/data")
    team.run("backup enable shop/uploads")
    team.run("backup run shop/data")
    write("new")
    page = open_volume(team)
    click(page, "Restore")
    submit(page, "Review changes")
    wait_for_text(page, "are restored together, unless you restore only one volume")
    submit(page, "Restore")
    close_after(page, "The data of data, uploads was restored from backup")
    assert read() == ["old", "old"]

    click(page, "Delete copy")
    submit(page, "Delete copy", {"Type data to confirm": "data"})
    page.get_by_role("button", name="Undo restore").first.wait_for(state="detached")
    go(page, "projects/shop/volumes")
    click(page, "Undelete")
    submit(page, "Undelete")
    close_after(page, "The data is back as a copy of volume data")
    go(page, "volumes/shop/data")
    click(page, "Undo restore")
    submit(page, "Review changes")
    submit(page, "Undo restore")
    close_after(page, "The restore of data, uploads was undone")
    assert read() == ["new", "new"]

    team.run("compose -p shop stop")
    click(page, "Use copy")
    wait_for_text(page, "switch to their matching copies too: uploads")
    submit(page, "Use copy")
    page.get_by_role("dialog").wait_for(state="hidden")
    team.run("compose -p shop start")
    assert read() == ["old", "old"]
    assert page.complaints == []


def test_default_backups_on_a_single_server_are_shown_with_their_location(team, tmp_path):
    deploy(team, tmp_path, APP | {"volumes": ["data:/data"]})
    page = open_volume(team)
    wait_for_text(page, "do not survive the loss of that server")
    click(page, "Back up now")
    submit(page, "Back up")
    close_after(page, "The backup succeeded")
    wait_for_text(page, re.compile("^Every (hour|day)"))
    page.get_by_role("cell", name="The disk of node agent-1").first.wait_for()
    assert audit(page, "default backups") == []
    go(page, "")
    card = page.locator("[data-project=shop]")
    card.get_by_text("healthy").wait_for()
    card.get_by_text("Backed up on the same server").wait_for()
    wait_for_text(page, "Choose Backup targets, or add a server")
    assert audit(page, "home with default backups") == []
    card.get_by_text("Backed up on the same server").click()
    page.get_by_text("On the same server", exact=True).wait_for()
    assert page.get_by_text("Not scheduled").count() == 0


def test_a_folder_is_named_by_its_path(team, tmp_path):
    (tmp_path / "content").mkdir()
    deploy(team, tmp_path, {**APP, "volumes": ["./content:/content"]})
    page = open_volume(team)
    go(page, "projects/shop/volumes")
    page.get_by_role("link", name="./content", exact=True).click()
    page.get_by_role("heading", name="./content", exact=True).wait_for()
    page.reload()
    page.get_by_role("heading", name="./content", exact=True).wait_for()
    click(page, "Back up now")
    wait_for_text(page, "Back up shop/./content")
