"""An operator switches a site to maintenance in the console, and a viewer can only see that."""

import json
from dataclasses import replace

import pytest

from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, close_after, submit, wait_for_text
from tests.integration.console.page_audit import MARKUP, audit
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import go
from tests.integration.proxy_visitor import fetch

pytestmark = [pytest.mark.integration, with_cluster(replace(CONSOLE_CLUSTER, proxy=True))]


def test_an_operator_starts_changes_and_ends_maintenance(team, tmp_path):
    ingress = [{"host": "shop.test", "tls": "none"}]
    document = json.loads(manifest_of("web", replicas=0, ports=[{"name": "http"}], ingress=ingress))
    document["metadata"]["namespace"] = "shop"
    team.cluster.apply(json.dumps(document))
    page = team.open_as("bob", "operator", "shop", tmp_path / "bob", "projects/shop/routes")

    click(page, "Start maintenance")
    submit(page, "Start maintenance", {"Message": MARKUP, "Open to": "192.0.2.7, office"})
    wait_for_text(page, "must be an IP address or a range")
    faults = audit(page, "maintenance dialog")
    submit(page, "Start maintenance", {"Open to": "192.0.2.7, 10.8.0.0/24"})
    close_after(page, "Visitors see the maintenance page.")
    assert MARKUP in fetch(team.cluster)[1]
    wait_for_text(page, "The site is open to 192.0.2.7/32, 10.8.0.0/24.")
    page.get_by_role("table", name="Routes").get_by_text("maintenance").wait_for()
    faults += audit(page, "maintenance")

    click(page, "Change maintenance of project shop")
    submit(page, "Save", {"Message": "Back at noon"})
    close_after(page, "Visitors see the maintenance page.")
    assert "Back at noon" in fetch(team.cluster)[1]

    viewer = team.open_as("eve", "viewer", "shop", tmp_path / "eve", "projects/shop/routes")
    wait_for_text(viewer, "The site is open to 192.0.2.7/32, 10.8.0.0/24.")
    assert not viewer.get_by_role("button", name="maintenance").count()

    go(page, "")
    page.locator("[data-project=shop]").get_by_text("in maintenance").wait_for()
    faults += audit(page, "maintenance home")
    click(page, "End maintenance: shop")
    submit(page, "End maintenance")
    close_after(page, "Visitors reach the application again.")
    assert "maintenance" not in fetch(team.cluster)[1]
    events = [event for event in team.read_json("events -n shop --audit 1h") if event["actor"] == "person/bob"]
    assert sorted(event["kind"] for event in events) == ["MaintenanceOff", "MaintenanceOn", "MaintenanceOn"]
    assert faults == []
