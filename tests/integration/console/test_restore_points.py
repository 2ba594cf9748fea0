"""Roll back the code and the data of a project in Chromium."""

import json

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, submit, wait_for_text
from tests.integration.console.page_audit import audit
from tests.integration.console.team import SHARED_CONSOLE_CLUSTER

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(SHARED_CONSOLE_CLUSTER)]

SERVICE = {
    "image": IMAGE,
    "command": ["sleep", "999"],
    "init": True,
    "volumes": ["data:/data"],
    "x-cloudless": {"rollout": {"minReady": "0s"}},
}
WORKER = {**SERVICE, "volumes": []}


def with_step(script):
    return SERVICE | {"pre_start": [{"command": ["sh", "-c", script]}]}


def write_project(directory, project, **services):
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"name": project, "services": services, "volumes": {"data": {}}}))
    return file


def deploy_with_data(team, directory, project, **services):
    team.run(f"compose -f {write_project(directory, project, web=SERVICE, **services)} up -d")
    team.run(f"compose -p {project} exec -T web sh -c 'echo old > /data/schema'")


def read_schema(team, project="migrated"):
    return team.run(f"compose -p {project} exec -T web cat /data/schema").strip()


def test_a_rollback_restores_the_data_and_can_be_undone(team, tmp_path):
    deploy_with_data(team, tmp_path, "migrated")
    team.run(f"compose -f {write_project(tmp_path, 'migrated', web=with_step('echo new > /data/schema'))} up -d")
    page = team.open("projects/migrated/releases")
    wait_for_text(page, "Restore point of data")
    click(page, "Roll back to release 1")
    click(page, "Restore the data too")
    wait_for_text(page, "they stay in a copy")
    assert audit(page, "dialog plan with data") == []
    submit(page, "Roll back with data")
    wait_for_text(page, "Release 3 is complete")
    assert read_schema(team) == "old"

    click(page, "Undo")
    wait_for_text(page, "Release 2 will be restored")
    submit(page, "Roll back with data")
    wait_for_text(page, "Release 4 is complete")
    assert read_schema(team) == "new"
    assert page.complaints == []


def test_the_project_page_repairs_the_data_that_a_failed_release_has_changed(team, tmp_path):
    deploy_with_data(team, tmp_path, "damaged", worker=WORKER)
    file = write_project(tmp_path, "damaged", web=with_step("echo half > /data/schema; exit 1"), worker=WORKER)

    def compose(*words):
        result = run_cli(team.cluster, "compose", "-f", file, *words, docker_host=team.docker_daemon.host)
        print(result.text)
        return result.text

    assert "the release gets a restore point of volume data" in compose("plan")
    assert "--with-data --to 1" in compose("up", "-d")
    assert read_schema(team, "damaged") == "half"
    page = team.open("projects/damaged")
    wait_for_text(page, "may have changed the data")
    click(page, "Roll back with data: damaged")
    submit(page, "Roll back with data")
    wait_for_text(page, "Release 4 is complete")
    assert read_schema(team, "damaged") == "old"
    assert page.complaints == []
