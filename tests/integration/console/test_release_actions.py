"""Rollbacks that change services and volumes, rollout controls, and interrupted dialogs, in Chromium."""

import json

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, close_after, submit, wait_for_text
from tests.integration.console.team import SHARED_CONSOLE_CLUSTER
from tests.integration.console_page import go
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, with_cluster(SHARED_CONSOLE_CLUSTER)]

SERVICE = {"image": IMAGE, "command": ["sleep", "999"], "init": True, "x-cloudless": {"rollout": {"minReady": "0s"}}}


def deploy(team, directory, project, **services):
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"name": project, "services": services, "volumes": {"data": {}}}))
    team.run(f"compose -f {file} up -d")


def roll_back_a_service_and_a_volume(page):
    click(page, "Roll back to release 1")
    wait_for_text(page, "will be removed")
    submit(page, "Roll back", {"Type reverted to confirm": "reverted"})
    wait_for_text(page, "The service was deleted")
    close_after(page, "Release 3 is complete")


def reapply_after_a_deletion(page):
    go(page, "workloads/reverted/web")
    click(page, "Delete")
    submit(page, "Delete", {"Type web to confirm": "web"})
    close_after(page, "The change is complete")
    go(page, "projects/reverted/releases")
    click(page, "Reapply release 3")
    wait_for_text(page, "will be created")
    submit(page, "Roll back")
    close_after(page, "Release 4 is complete")


def close_the_dialog_during_a_removal(page, team):
    go(page, "projects/reverted/deploy")
    click(page, "Remove project")
    page.get_by_label("Also delete the volumes").check()
    submit(page, "Review changes")
    wait_for_text(page, "deleted with their data: data")
    team.run("volume delete data -n reverted --yes")

    def close_and_continue(route):
        page.keyboard.press("Escape")
        route.continue_()

    page.route("**/remove", close_and_continue, times=1)
    submit(page, "Remove project", {"Type reverted to confirm": "reverted"})
    page.get_by_text("Project reverted was removed.", exact=True).wait_for(state="attached")


def test_a_project_is_rolled_back_reapplied_and_removed(team, tmp_path):
    deploy(team, tmp_path, "reverted", web=SERVICE)
    deploy(team, tmp_path, "reverted", web={**SERVICE, "volumes": ["data:/data"]}, worker=SERVICE)
    page = team.open("projects/reverted/releases")
    roll_back_a_service_and_a_volume(page)
    reapply_after_a_deletion(page)
    close_the_dialog_during_a_removal(page, team)
    assert page.complaints == []


def pause_before_an_old_response_arrives(page, team):
    promote = page.locator("[data-action=promote]")
    promote.wait_for()
    go(page, "projects")
    delayed = []
    page.route("**/rollout?*", lambda route: delayed.append((route, route.fetch())), times=1)
    go(page, "workloads/canary/web")
    wait_until(lambda: promote.is_visible() and delayed)
    team.run("workload rollout pause canary/web")
    promote.wait_for(state="hidden")
    ((route, response),) = delayed
    with page.expect_request_finished(lambda request: request == route.request):
        route.fulfill(response=response)
    page.evaluate("async () => { for (let i = 0; i < 3; i++) await new Promise(requestAnimationFrame); }")
    assert promote.is_hidden()


def test_a_canary_is_paused_resumed_and_promoted(team, tmp_path):
    rollout = {"minReady": "0s", "strategy": "CANARY", "canary": 1}
    deploy(team, tmp_path, "canary", web={**SERVICE, "scale": 2, "x-cloudless": {"rollout": rollout}})
    page = team.open("workloads/canary/web")
    click(page, "Variables")
    submit(page, "Review changes", {"Name": "MODE", "Value of MODE": "new"})
    submit(page, "Apply")
    close_after(page, "Release 2 is in progress")
    page.reload()
    pause_before_an_old_response_arrives(page, team)
    for action in ("Resume rollout", "Pause rollout", "Resume rollout", "Promote rollout"):
        phase = "hidden" if action == "Resume rollout" else "visible"
        page.locator("[data-action=promote]").wait_for(state=phase)  # The leader updates the phase.
        click(page, action)
        submit(page, action)
        page.get_by_role("dialog").wait_for(state="hidden")
    go(page, "projects/canary/releases")
    page.get_by_role("row").filter(has_text="(latest)").get_by_text("healthy").wait_for()

    go(page, "projects/canary/deploy?format=manifest")
    forms = ("\n    name: block", " {name: flow}", "\n  name: explicit\n  namespace: canary")
    documents = (f"apiVersion: cloudless/v1\nkind: Workload\nmetadata:{form}\nspec: {{image: x}}" for form in forms)
    page.get_by_label("manifest.yaml").fill("\n---\n".join(documents))
    click(page, "Review changes")
    close_after(page, "canary/flow")

    go(page, "settings/notifications")
    click(page, "Add destination")
    submit(page, "Save", {"Name": "chat", "URL": "invalid"})
    page.get_by_role("dialog").get_by_role("alert").wait_for()
    listed = {"destinations": [{"name": "chat"}]}  # Another admin adds this destination after the rejected attempt.
    page.route("**/notification-destinations", lambda route: route.fulfill(json=listed))
    submit(page, "Save")
    wait_for_text(page, "Destination chat already exists")
    assert page.complaints == []
