"""Find, deploy and roll back an image update, with a real registry, the CLI and Chromium."""

import json
from contextlib import closing

import pytest

from cloudless.errors import Denied, outcome_of
from tests.distribution_registry import PASSWORD, USER, DistributionRegistry
from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, close_after, submit, wait_for_text
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import go
from tests.notification_receivers import Webhook

pytestmark = [pytest.mark.integration, with_cluster(CONSOLE_CLUSTER)]

SERVICE = {"command": ["sleep", "999"], "init": True, "x-cloudless": {"rollout": {"minReady": "0s"}}}


def check_as_viewer(team, directory, image):
    token = team.create_token("viewer", "viewer", "shop")
    address, viewer = team.cluster.coordinators[0].address("enrol"), {"CONFIG": directory, "CONTEXT": "viewer"}
    team.run(f"login --token {token} --name viewer --as viewer --join-address {address}", CONFIG=directory, CONTEXT="")
    page = team.open("projects/shop", **viewer)
    wait_for_text(page, "update available")
    assert page.get_by_role("button", name="Deploy update").count() == 0
    listing = run_cli(team.cluster, "image", "outdated", "-n", "shop", **viewer)
    assert f"cloudless image update {image} -n shop" in listing.text
    for command in ("outdated -n default", f"update {image} -n shop --dry-run"):
        assert run_cli(team.cluster, "image", *command.split(), **viewer).code == outcome_of(Denied).exit_code
    page.close()


def receive_summary(team, webhook):
    page = team.open("settings/notifications")
    click(page, "Enable image notices")
    submit(page, "Enable")
    wait_for_text(page, "Disable image notices")
    team.cluster.until(lambda: "1 image update is available" in str(webhook.messages), "the summary has arrived")
    team.run("notify delete team")


def test_an_update_of_a_project_from_the_cli_is_found_deployed_and_rolled_back(team, tmp_path):
    def compose(command):
        return team.run(f"compose -f {tmp_path}/compose.yaml {command}")

    with closing(DistributionRegistry(tmp_path, is_private=True)) as registry, Webhook() as webhook:
        team.run(f"notify add team {webhook.url}")  # A new sender waits for 40 seconds before its first message.
        image, old = f"{registry.address}/web:1", registry.push("web:1", "old", ("amd64", "arm64"))
        services = {name: {**SERVICE, "image": image} for name in ("web", "worker")}
        (tmp_path / "compose.yaml").write_text(json.dumps({"name": "shop", "services": services}))
        (tmp_path / "password").write_text(PASSWORD)
        team.run(f"registry login {registry.address} -n shop --username {USER} --file {tmp_path}/password")
        compose("up -d")
        compose("stop worker")
        new = registry.push("web:1", "new", ("amd64", "arm64"))
        registry.take_requests()

        (found,) = team.read_json("image outdated")
        assert (found["deployedDigest"], found["registryDigest"], found["multiPlatform"]) == (old, new, True)
        check_as_viewer(team, tmp_path / "viewer", image)
        page = team.open("projects/shop")
        wait_for_text(page, "update available")
        assert registry.take_requests() == [f"HEAD /v2/web/manifests/1 {status}" for status in (401, 200)]

        click(page, f"Deploy update of {image}")
        wait_for_text(page, "image (digest)")
        submit(page, "Deploy")
        close_after(page, "Release 2 is complete")
        page.get_by_role("table", name="Registry images").get_by_text("current").wait_for()
        assert compose("ps --services").split() == ["web"]
        compose("up -d")
        assert compose("exec worker cat /etc/mark") == "new"

        go(page, "projects/shop/releases")
        click(page, "Roll back to release 1")
        submit(page, "Roll back")
        close_after(page, "Release 3 is complete")
        assert compose("exec web cat /etc/mark") == "old"
        receive_summary(team, webhook)
        assert "updated in release 4" in team.run(found["updateCommand"].removeprefix("cloudless ") + " --yes")
        assert compose("exec web cat /etc/mark") == "new"
        assert page.complaints == []
        page.close()

        registry.push("web:1", "")
        failure = run_cli(team.cluster, "image", "update", image, "-n", "shop", "--yes")
        assert (failure.code, "release 5 was rolled back" in failure.text) == (10, True), failure.text
        registry.freeze()
        team.cluster.until(lambda: "1 unknown" in team.run("image outdated"), "the frozen registry is reported")
