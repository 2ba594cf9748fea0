"""A user deploys, edits and removes a project in the console, and a checkout can take the project over."""

import pytest

from tests.docker_engine import IMAGE, find_lack
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.page_audit import audit
from tests.integration.console.team import SHARED_CONSOLE_CLUSTER
from tests.integration.console_page import go

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.skipif(bool(find_lack()), reason=find_lack() or "runs here"),
    with_cluster(SHARED_CONSOLE_CLUSTER),
]
COMPOSE_FILE = f"""\
services:
  app:
    image: {IMAGE}
    command: [sh, -c, "test -f /data/first || echo $MODE > /data/first; exec sleep 1000000"]
    stop_grace_period: 1s
    secrets: [key]
    volumes: ["data:/data"]
    x-cloudless: {{rollout: {{minReady: 0s}}}}
secrets:
  key: {{environment: KEY}}
volumes:
  data:
"""


def press(page, name):
    scope = page.locator("dialog[open]")
    (scope if scope.count() else page).get_by_role("button", name=name, exact=True).click()


def review(page, button="Review changes"):
    press(page, button)
    page.wait_for_selector("[data-step=plan]:not(:has([role=alert]))")


def confirm(page, button="Deploy"):
    press(page, button)
    page.wait_for_selector("[data-outcome=succeeded]")
    press(page, "Close")


def create_project(page):
    page.get_by_label("Project name").fill("pasted")
    page.get_by_label("Variables").fill("MODE=one\nKEY=canary")
    page.get_by_label("compose.yaml").fill(COMPOSE_FILE.replace('"data:', '"./data:'))
    press(page, "Review changes")
    press(page, "compose.yaml, line 7")
    page.keyboard.insert_text('    volumes: ["data:/data"]')
    review(page)
    confirm(page)


def remove_project_and_create_it_again(page):
    go(page, "projects/pasted/deploy")
    press(page, "Remove project")
    page.wait_for_selector("dialog[open]")  # The page has a button "Review changes" too.
    review(page)
    page.get_by_label("Type pasted to confirm").fill("pasted")
    confirm(page, "Remove project")
    go(page, "")
    card = page.locator("[data-project=pasted]")
    card.get_by_text("removed", exact=True).wait_for()
    assert "succeeded" not in card.inner_text()
    assert audit(page, "removed project") == []

    go(page, "deploy")
    page.get_by_label("Project name").fill("pasted")
    page.get_by_label("Variables").fill("MODE=two\nKEY=canary")
    page.get_by_label("compose.yaml").fill(COMPOSE_FILE)
    review(page)
    assert "volume data was kept when the project was removed" in page.locator("dialog").inner_text()
    assert audit(page, "plan with a kept volume") == []
    confirm(page)


def edit_variables(page):
    go(page, "projects/pasted/deploy")
    page.get_by_text("This file was deployed").wait_for()
    assert page.get_by_label("Variables").input_value() == "MODE=one\nKEY=[redacted]"
    page.get_by_label("Variables").fill("MODE=two\nKEY=[redacted]")
    press(page, "Manifest")
    press(page, "Compose file")
    assert "two" in page.get_by_label("Variables").input_value()
    review(page)
    confirm(page)


def edit_manifest_during_a_restart(page, team):
    go(page, "projects/pasted/deploy?workload=app")
    editor = page.get_by_label("manifest.yaml")
    text = editor.input_value()
    editor.fill(text.replace("mountPath: /data", "mountPath: data"))
    press(page, "Review changes")
    press(page, f"manifest.yaml, line {len(text.partition('mountPath:')[0].splitlines())}")
    editor.fill(text.replace("echo two", "echo three"))
    review(page)
    team.run("workload restart pasted/app --no-wait")
    press(page, "Deploy")
    review(page, "Review again")
    page.get_by_label("Type app to confirm").fill("app")
    confirm(page)


def remove_project(page):
    press(page, "Compose file")
    page.get_by_text("This project was last deployed from").wait_for()
    press(page, "Remove project")
    page.wait_for_selector("dialog[open]")  # The page has a button "Review changes" too.
    page.get_by_label("Also delete the volumes").check()
    review(page)
    assert "deleted with their data: data" in page.locator("dialog").inner_text()
    page.get_by_label("Type pasted to confirm").fill("pasted")
    confirm(page, "Remove project")


def test_the_lifecycle_of_a_pasted_project(team, tmp_path):
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    (tmp_path / ".env").write_text("MODE=three\nKEY=canary")
    compose = f"compose -p pasted -f {tmp_path}/compose.yaml"
    page = team.open("deploy")
    create_project(page)
    edit_variables(page)
    remove_project_and_create_it_again(page)
    edit_manifest_during_a_restart(page, team)
    team.run(f"{compose} up -d --same-project")
    assert team.run(f"{compose} exec -T app cat /data/first /run/secrets/key").split() == ["one", "canary"]
    remove_project(page)
    assert "compose.source" not in team.run("config list -n pasted")
    assert not page.complaints
