"""A colleague who has only a browser deploys an application, breaks it and repairs it in the published console."""

import shutil

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, close_after, submit, wait_for_text
from tests.integration.console.page_audit import audit
from tests.integration.console.published import PUBLISHED_CLUSTER, SIBLING_HOST

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed"),
    with_cluster(PUBLISHED_CLUSTER),
]
COMPOSE_FILE = f"""\
services:
  web:
    image: {IMAGE}
    command:
      - sh
      - -c
      - |
        test "$$MODE" != broken || {{ echo "panic: unknown mode $$MODE" >&2; exit 1; }}
        echo $$MODE > /data/mode
        exec httpd -f -p 8000 -h /data
    init: true
    restart: always
    environment: {{MODE: first}}
    expose: [8000]
    volumes: ["data:/data"]
    x-cloudless:
      ingress: [{SIBLING_HOST}]
      rollout: {{minReady: 2s}}
volumes:
  data:
"""


def follow(page, name):
    page.get_by_role("link", name=name, exact=True).first.press("Enter")


def follow_the_rollback(page, team):
    dialog = page.get_by_role("dialog")
    result = dialog.get_by_text("The cluster has rolled back to release 2")
    result.or_(dialog.get_by_role("button", name="Roll back")).first.wait_for()
    assert result.is_visible()
    assert team.proxy.request(SIBLING_HOST, team.root_pem, "GET", "/mode").text == "second\n"
    output = dialog.locator("[data-output=web]")
    assert "panic: unknown mode broken" in output.inner_text()
    assert "/logs?workload=web&task=" in output.get_by_role("link").get_attribute("href")


def apply_plan(page, team, verb, outcome="succeeded"):
    page.wait_for_selector("[data-step=plan]")
    assert audit(page, f"dialog plan {verb}") == []
    click(page.locator("[data-step=plan]"), verb)
    page.wait_for_selector("[data-step=result]")
    if outcome == "failed":
        follow_the_rollback(page, team)
    page.wait_for_selector(f"[data-outcome={outcome}]")
    assert audit(page, f"dialog rollout {outcome}") == []
    page.keyboard.press("Escape")


def wait_for_file(team, path, content):
    def is_served():
        request = (SIBLING_HOST, team.root_pem, "GET", path)
        return team.proxy.find_status(*request) == 200 and team.proxy.request(*request).text == f"{content}\n"

    team.cluster.until(is_served, f"the application serves {content} at {path}")


def set_up_backups(admin, directory):
    follow(admin, "Settings")
    follow(admin, "Backups")
    click(admin, "Add target")
    admin.get_by_label("Type").select_option("directory")
    submit(admin, "Test and save", {"Name": "disk", "Location": str(directory)})
    close_after(admin, "The target passed the test")
    click(admin, "Save recovery key")
    admin.get_by_label("I have saved the key").check()
    submit(admin, "Confirm")
    admin.get_by_role("dialog").wait_for(state="hidden")


def invite_operator(admin):
    follow(admin, "Users")
    click(admin, "Invite a user")
    admin.get_by_label("Role", exact=True).select_option("ROLE_OPERATOR")
    admin.get_by_label("Projects").fill("shop")
    admin.get_by_label("not deployed yet").check()
    submit(admin, "Create link", {"User name": "developer"})
    return admin.get_by_label("One-time link").input_value()


def deploy(page, team):
    follow(page, "shop")
    follow(page, "Deploy")
    page.get_by_label("compose.yaml").fill(COMPOSE_FILE)
    click(page, "Review changes")
    apply_plan(page, team, "Deploy")


def set_mode(page, team, mode, outcome):
    follow(page, "Services")
    page.get_by_role("button", name="Variables").press("Enter")
    submit(page, "Review changes", {"Value of MODE": mode})
    assert mode in page.locator("[data-step=plan]").inner_text()
    apply_plan(page, team, "Apply", outcome)


def find_the_rollback_on_the_home_page(page):
    follow(page, "Projects")
    page.locator(".problems").get_by_text("failed and was rolled back to release 2").wait_for()
    follow(page, "shop")


def write_orders_in_a_terminal(page, content):
    follow(page, "Terminal")
    page.locator("option:checked", has_text="web/0 on").wait_for(state="attached")  # The form requires a running task.
    click(page, "Connect")
    wait_for_text(page, "Connected to")
    page.keyboard.insert_text(f"echo {content} > /data/orders; echo status=$?")
    page.keyboard.press("Enter")
    page.frame_locator("iframe").locator(".xterm-rows", has_text="status=0").wait_for()
    click(page, "Disconnect")


@pytest.mark.usefixtures("terminal_bundle")
def test_deploy_edit_roll_back_debug_and_restore(published, tmp_path):
    admin = published.sign_in()
    set_up_backups(admin, tmp_path)
    page = published.open_link(invite_operator(admin))
    admin.close()

    deploy(page, published)
    assert published.proxy.request(SIBLING_HOST, published.root_pem, "GET", "/mode").text == "first\n"
    set_mode(page, published, "second", "succeeded")
    wait_for_file(published, "/mode", "second")
    set_mode(page, published, "broken", "failed")
    find_the_rollback_on_the_home_page(page)

    follow(page, "Logs")
    page.get_by_label("Search").fill("panic")
    wait_for_text(page, "matching line")
    page.get_by_role("log").filter(has_text="panic: unknown mode broken").wait_for()

    write_orders_in_a_terminal(page, "complete")
    follow(page, "Volumes")
    click(page, "Back up now")
    submit(page, "Back up")
    close_after(page, "The backup succeeded")
    write_orders_in_a_terminal(page, "damaged")
    wait_for_file(published, "/orders", "damaged")
    follow(page, "Volumes")
    click(page, "Restore")
    submit(page, "Review changes")
    wait_for_text(page, "All writes to data after")
    submit(page, "Restore")
    close_after(page, "was restored")
    wait_for_file(published, "/orders", "complete")

    events = published.read_json("events --limit 500")
    audited = {event["kind"] for event in events if event.get("actor") == "person/developer"}
    assert audited >= {"SignedIn", "ReleaseCreated", "TaskExec", "VolumeBackupRequested", "VolumeRestoring"}
    assert page.complaints == []
