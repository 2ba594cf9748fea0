"""Manage backups, jobs, tokens and notifications in Chromium."""

import re
import shutil
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from urllib.parse import urlsplit

import pytest

from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, close_after, lose_next_response, submit, wait_for_text
from tests.integration.console.page_audit import audit
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import go

pytestmark = [pytest.mark.integration, pytest.mark.root, with_cluster(CONSOLE_CLUSTER)]

VOLUME = "db.data.0"


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200 if self.path == "/hook" else 404)
        self.end_headers()


@pytest.fixture
def webhook_url():
    with HTTPServer(("127.0.0.1", 0), Webhook) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"json://127.0.0.1:{server.server_port}/hook"
        server.shutdown()


def invite(team, admin, role, config):
    """Create a token for the project in the console, and return the page of the user who signs in with it."""
    go(admin, "settings/tokens")
    click(admin, "Create token")
    assert admin.get_by_label("Role").input_value() == ""
    admin.get_by_label("Role").select_option(role)
    submit(admin, "Create", {"Projects (optional)": "defualt"})
    wait_for_text(admin, "No project named defualt is deployed. The cluster has default.")
    submit(admin, "Create", {"Projects (optional)": "default"})
    token = admin.get_by_label("Token", exact=True).input_value()
    close_after(admin, "cloudless login -c 127.")
    address = team.cluster.coordinators[0].address("enrol")
    team.run(f"login --token {token} --name {role} --as {role} --join-address {address}", CONFIG=config, CONTEXT="")
    return team.open(CONFIG=config, CONTEXT=role)


def list_actors(team, kind):
    return [event["actor"] for event in team.read_json("events") if event["kind"] == kind]


def add_target(page, directory):
    directory.mkdir()
    go(page, "settings/backups")
    click(page, "Add target")
    page.get_by_label("Type").select_option("directory")
    submit(page, "Test and save", {"Name": "disk", "Location": str(directory)})
    close_after(page, "The target passed the test")
    click(page, "Save recovery key")
    page.get_by_label("I have saved the key").check()
    submit(page, "Confirm")
    page.get_by_text("still has to save").wait_for(state="detached")


def add_restorable_period(route):
    response = route.fetch().json()
    response["repositories"][0]["restorablePeriods"].append({"fromMs": "1500", "untilMs": "60900"})
    route.fulfill(json=response)


@pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed")
def test_an_operator_of_a_project_backs_up_and_restores_a_volume(team, tmp_path):
    cluster = team.cluster
    spec = {"command": ["sh", "-c", "echo start >> /mnt/rows; exec sleep 1000000"]}
    volumes = [{"name": "data", "mountPath": "/mnt", "persistent": True}]
    cluster.apply(manifest_of("db", securityContext={"runAsNonRoot": False}, volumes=volumes, **spec))

    def read_files():
        return {path.read_text(): path for path in cluster.agents[0].data_dir.glob("volumes/*/rows")}

    admin = team.open()
    add_target(admin, tmp_path / "target")
    page = invite(team, admin, "operator", tmp_path / "config")
    cluster.until(lambda: "start\n" in read_files(), "the task has written its data")
    page.get_by_role("link", name="1 volume not backed up").click()
    click(page, "Back up now")
    submit(page, "Back up")
    close_after(page, "The backup succeeded")
    go(page, "")
    page.get_by_role("link", name="Backups not scheduled").click()
    read_files()["start\n"].write_text("damaged")

    page.get_by_role("link", name=VOLUME, exact=True).first.press("Enter")
    page.get_by_role("heading", name=VOLUME).wait_for()
    click(page, "Restore")
    submit(page, "Review changes")
    wait_for_text(page, f"All writes to {VOLUME} after")
    lose_next_response(page, "RestoreVolumeBackup")
    submit(page, "Restore")
    wait_for_text(page, "may still have been applied")
    submit(page, "Restore")
    close_after(page, "was restored")
    cluster.until(lambda: read_files().keys() == {"start\nstart\n", "damaged"}, "the task uses the restored data")
    assert list_actors(team, "VolumeBackupRequested") == list_actors(team, "VolumeRestoring") == ["person/operator"]

    click(page, "Delete copy")
    submit(page, "Delete copy", {f"Type {VOLUME} to confirm": VOLUME})
    click(page, "Enable backups")
    submit(page, "Review changes", {"Daily backups to keep": "14", "Time zone": "Mars/Olympus"})
    wait_for_text(page, re.compile("Time zone: .*Mars/Olympus"))
    submit(page, "Review changes", {"Time zone": ""})
    wait_for_text(page, "Retention")
    assert audit(page, "review of backup settings") == []
    click(page, "Back")
    assert page.get_by_label("Daily backups to keep").input_value() == "14"
    submit(page, "Review changes")
    submit(page, "Enable backups")
    close_after(page, "will be backed up to disk")
    wait_for_text(page, "3 newest, 48 hourly, 14 daily")
    click(page, "Backup settings")
    submit(page, "Review changes", {"Daily backups to keep": "1"})
    team.run(f"backup enable {VOLUME} --keep-daily 30")
    submit(page, "Save")
    close_after(page, "changed after you opened this dialog")
    go(page, "")
    page.get_by_role("link", name=re.compile("^(Backed up|Restored, next backup pending)$")).click()
    page.get_by_role("table", name="Recently deleted").locator("time").wait_for()
    click(page, "Undelete")
    submit(page, "Undelete", {"Name": "old-data"})
    page.get_by_role("link", name="old-data", exact=True).first.wait_for()

    go(admin, "settings/backups")
    click(admin, "Remove")
    close_after(admin, f"of default/{VOLUME}")
    viewer = invite(team, admin, "viewer", tmp_path / "viewer")
    go(viewer, f"volumes/default/{VOLUME}")
    wait_for_text(viewer, "30 daily")
    assert viewer.locator("main button").count() == 0
    viewer.route("**/v1/volume-backups*", add_restorable_period)
    viewer.reload()
    wait_for_text(viewer, re.compile(r"Any second from [\d :-]+:01 until [\d :-]+:00"))
    viewer.unroute_all(behavior="wait")
    check_backoff_after_removal(team, viewer, "viewer")
    assert admin.complaints == page.complaints == viewer.complaints == []


def check_backoff_after_removal(team, page, user):
    def wait_for_identity_check():
        page.wait_for_event("response", lambda response: response.url.endswith("/whoami") and response.status == 401)
        return time.monotonic()

    team.run(f"user remove {user} --yes")
    page.locator("#link", has_text="Access denied").wait_for()
    started_s = wait_for_identity_check()
    paths = []
    page.on("request", lambda request: paths.append(urlsplit(request.url).path))
    wait_for_identity_check()
    assert wait_for_identity_check() - started_s > 2
    assert paths == ["/v1/whoami"] * 2


def test_an_admin_runs_a_job_and_manages_integrations(team, webhook_url, tmp_path):
    page = team.open()
    run_failing_job(team, page)
    manage_credentials(team, page)
    manage_invitations(team, page, tmp_path)
    manage_destination(team, page, webhook_url)
    assert page.complaints == []


def run_failing_job(team, page):
    team.cluster.apply(manifest_of("report", command=["sh", "-c", "exit 3"], schedule={"cron": "0 3 29 2 *"}))
    go(page, "projects/default/jobs")
    click(page, "Run now")
    lose_next_response(page, "StartRun")
    submit(page, "Run now")
    wait_for_text(page, "may still have been applied")
    submit(page, "Run now")
    close_after(page, "Run 1 failed")
    page.get_by_role("cell", name="3", exact=True).wait_for()
    assert len(list_actors(team, "RunRequested")) == 1


def manage_credentials(team, page):
    go(page, "settings/tokens")
    click(page, "Create credential")
    address = team.cluster.coordinators[0].address("enrol")
    submit(page, "Create", {"Name": "deploy", "Projects": "defualt", "Enrollment addresses (optional)": address})
    wait_for_text(page, "No project named defualt is deployed")
    submit(page, "Create", {"Projects": "default"})
    credential = page.get_by_label("Credential", exact=True).input_value()
    close_after(page, "CLOUDLESS_CREDENTIAL")
    runner = {"CREDENTIAL": credential, "COORDINATORS": "", "CONTEXT": "", "CONFIG": "/nonexistent"}
    assert "report" in team.run("workload list", **runner)
    click(page.get_by_role("table", name="CI credentials"), "Revoke")
    submit(page, "Revoke", {"Reason (optional)": "<b>leaked</b>"})
    wait_for_text(page, "<b>leaked</b>")
    assert "leaked" in run_cli(team.cluster, "workload", "list", **runner).text

    team.run("token create --description spare")
    row = page.get_by_role("row").filter(has_text="spare")
    click(row, "Revoke")
    submit(page, "Revoke")
    page.get_by_text("spare").wait_for(state="detached")


def manage_invitations(team, page, config):
    team.run("user invite eve --all-namespaces")
    go(page, "settings/users")
    invited = page.get_by_role("table", name="Invited users")
    click(page, "Invite a user")
    for name, problem in (("admin", "already exists"), ("eve", "is already invited")):
        submit(page, "Create token", {"User name": name, "Projects": "default"})
        wait_for_text(page, f"User {name} {problem}")
    assert audit(page, "invite with a token") == []
    submit(page, "Create token", {"User name": "ann"})
    token = page.get_by_label("Token", exact=True).input_value()
    close_after(page, "cloudless login -c 127.")
    invited.get_by_role("row", name="ann viewer in default").wait_for()
    assert audit(page, "invited users") == []

    address = team.cluster.coordinators[0].address("enrol")
    team.run(f"login --token {token} --as ann --join-address {address}", CONFIG=config, CONTEXT="")
    click(page, "Revoke the invitation of eve")
    submit(page, "Revoke")
    invited.wait_for(state="detached")
    click(page, "Change role of ann")
    submit(page, "Change role", {"Projects": "defualt"})
    close_after(page, "No project named defualt is deployed")
    assert {user["name"]: user["namespaces"] for user in team.read_json("user list")}["ann"] == ["default"]


def manage_destination(team, page, url):
    go(page, "settings/notifications")
    for _ in range(2):
        click(page, "Add destination")
        submit(page, "Save", {"Name": "chat", "URL": url})
    close_after(page, "Destination chat already exists")
    click(page, "Send test")
    close_after(page, "accepted the test")
    (actor,) = list_actors(team, "DestinationTested")
    assert actor.startswith("person/")
    page.get_by_role("cell", name="ok", exact=True).wait_for()
    click(page, "Replace URL")
    submit(page, "Save", {"URL": f"{url}/missing"})
    wait_for_text(page, "nothing sent yet")
    click(page, "Send test")
    close_after(page, "The test failed")
    page.get_by_role("cell", name="failing").wait_for()
    click(page, "Delete")
    submit(page, "Delete")
    wait_for_text(page, "There are no destinations")
