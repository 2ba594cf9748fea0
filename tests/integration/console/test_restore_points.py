"""Roll back the code and the data of a project in Chromium, and undo that."""

import json

import pytest

from tests.docker_engine import IMAGE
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
MIGRATION = {"pre_start": [{"command": ["sh", "-c", "echo new > /data/schema"]}]}


def deploy(team, directory, service):
    file = directory / "compose.yaml"
    file.write_text(json.dumps({"name": "migrated", "services": {"web": service}, "volumes": {"data": {}}}))
    team.run(f"compose -f {file} up -d")


def read_schema(team):
    return team.run("compose -p migrated exec -T web cat /data/schema").strip()


def test_a_rollback_restores_the_data_and_can_be_undone(team, tmp_path):
    deploy(team, tmp_path, SERVICE)
    team.run("compose -p migrated exec -T web sh -c 'echo old > /data/schema'")
    deploy(team, tmp_path, SERVICE | MIGRATION)
    page = team.open("projects/migrated/releases")
    wait_for_text(page, "Restore point of data")
    click(page, "Roll back to release 1")
    click(page, "Restore the data too")
    wait_for_text(page, "are set aside in a copy")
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
