"""Change services, secrets and releases in Chromium on a real cluster."""

import json

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.team import SHARED_CONSOLE_CLUSTER
from tests.integration.console_page import go

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(SHARED_CONSOLE_CLUSTER)]
MARKUP = "<img src=x onerror=alert(1)>"
SERVICE = {
    "image": IMAGE,
    "command": ["sh", "-c", 'test "$$MODE" = good && exec sleep 999'],
    "environment": {"MODE": "good", "LINES": "one\r\ntwo", "OLD": "1"},
    "init": True,
    "restart": "always",
    "x-cloudless": {"rollout": {"minReady": "1s"}},
}


def click(page, name):
    page.locator("dialog[open], body:not(:has(dialog[open]))").get_by_role("button", name=name, exact=True).click()


def read_plan(page):
    return page.locator("[data-step=plan]").inner_text()


def confirm(page, verb):
    """Apply the plan, wait until the change has succeeded, and close the dialog."""
    page.locator("[data-step=plan]").get_by_role("button", name=verb, exact=True).click()
    page.wait_for_selector("[data-step=result] .notice.good")
    click(page, "Close")


def lose_next_response(page, pattern):
    def drop(route):
        assert route.fetch().ok
        route.abort()

    page.route(pattern, drop, times=1)


def test_a_compose_service_is_edited_and_a_failed_release_is_rolled_back(team, tmp_path):
    file = tmp_path / "compose.yaml"
    file.write_text(
        json.dumps({"name": "edited", "services": {"web": SERVICE}, "x-cloudless": {"safeReleases": False}})
    )
    team.run(f"compose -f {file} up -d")
    page = team.open("workloads/edited/web")

    click(page, "Variables")
    page.get_by_label("Remove OLD").click()
    click(page, "Add variable")
    page.keyboard.type("MODE")
    click(page, "Review changes")
    page.wait_for_selector("text=The variable MODE appears twice")
    page.get_by_label("Name", exact=True).last.fill("GREETING")
    page.get_by_label("Value of GREETING").fill(MARKUP)
    click(page, "Review changes")
    assert MARKUP in read_plan(page)
    assert "LINES" not in read_plan(page)

    team.run("workload restart edited/web --no-wait")
    click(page, "Apply")
    page.wait_for_selector("text=The service web has changed since this plan")
    click(page, "Review again")
    page.wait_for_selector("text=The service has changed since you opened this form")
    lose_next_response(page, "**/edit")
    click(page, "Apply")
    page.wait_for_selector("text=No coordinator responded")
    confirm(page, "Apply")
    plan = run_cli(team.cluster, "compose", "-f", file, "plan", docker_host=team.docker_daemon.host).text
    assert "environment.GREETING was edited in the console by admin" in plan
    assert "environment.OLD was edited in the console" in plan
    edits = [event for event in team.read_json("events -n edited") if event["message"].startswith("edited env")]
    assert [event["actor"] for event in edits] == ["person/admin"]

    click(page, "Variables")
    page.get_by_label("Value of MODE").fill("bad")
    click(page, "Review changes")
    click(page, "Apply")
    page.wait_for_selector("[data-outcome=failed] >> text=Release 3 has failed")
    assert page.get_by_label("View logs of web").get_attribute("href") == "#/projects/edited/logs?workload=web"
    click(page, "Roll back")
    assert "The project is at release 3" in read_plan(page)
    assert page.locator("dialog .change-value").all_inner_texts()[:1] == ["bad"]
    confirm(page, "Roll back")

    go(page, "projects/edited/releases")
    click(page, "Roll back to release 1")
    assert "The project is at release 4. Release 1 will be restored" in read_plan(page)
    assert page.complaints == []


def test_an_operator_of_one_namespace_changes_and_deletes_a_secret_and_a_workload(team, tmp_path):
    page = team.open_as("ann", "operator", "vault", tmp_path, "projects/vault/secrets")
    click(page, "Add secret")
    page.get_by_label("Name", exact=True).fill("key")
    page.get_by_label("Or upload a file").set_input_files(
        {"name": "key", "mimeType": "text/plain", "buffer": b"\xff\0"}
    )
    click(page, "Review changes")
    confirm(page, "Save secret")

    volumes = [{"name": "cache", "mountPath": "/cache"}, {"name": "data", "mountPath": "/data", "persistent": True}]
    spec = {"executor": "docker", "image": IMAGE, "command": ["sleep", "999"], "rollout": {"minReady": "0s"}}
    spec |= {"volumes": volumes, "secrets": [{"name": "key"}], "securityContext": {"runAsUser": 1000}}
    file = tmp_path / "app.json"
    metadata = {"name": "app", "namespace": "vault"}
    manifest = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec}
    file.write_text(json.dumps(manifest))
    team.run(f"workload apply -f {file} --wait")

    click(page, "Delete key")
    assert "first remove it from app" in read_plan(page)
    click(page, "Close")
    click(page, "Set value of key")
    page.get_by_label("Value", exact=True).fill("pässword\nline two")
    click(page, "Review changes")
    assert "will restart" in read_plan(page)
    assert "pässword" not in page.content()
    confirm(page, "Save secret")
    assert "pässword\nline two" in team.run("workload exec vault/app -- cat /run/secrets/key")

    go(page, "projects/vault/releases")
    click(page, "Roll back to generation 1")
    confirm(page, "Roll back")

    go(page, "workloads/vault/app")
    click(page, "Image")
    page.get_by_label("Image", exact=True).fill("other:2")
    click(page, "Review changes")
    assert "other:2" in read_plan(page)
    click(page, "Back")
    assert page.get_by_label("Image", exact=True).input_value() == "other:2"
    click(page, "Cancel")
    click(page, "Restart")
    assert "temporary volumes (cache)" in read_plan(page)
    confirm(page, "Restart")
    click(page, "Delete")
    assert "will be lost: /cache" in read_plan(page)
    assert "kept, with their data: app.data" in read_plan(page)
    page.get_by_label("Type app to confirm").fill("app")
    confirm(page, "Delete")

    go(page, "projects/vault/secrets")
    click(page, "Delete key")
    page.get_by_label("Type key to confirm").fill("key")
    confirm(page, "Delete")
    page.wait_for_selector("text=This project has no secrets")
    assert page.complaints == []
