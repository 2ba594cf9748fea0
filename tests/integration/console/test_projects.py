"""The home page and the project page of a real cluster, as a user who is bound to one namespace sees them."""

import json

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, submit, wait_for_text
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import go

pytestmark = [pytest.mark.integration, with_cluster(CONSOLE_CLUSTER)]


def apply(team, namespace, name, **spec):
    document = json.loads(manifest_of(name, **spec))
    document["metadata"]["namespace"] = namespace
    team.cluster.apply(json.dumps(document))


def test_a_bound_user_sees_the_services_problems_routes_and_events_of_their_project(team, tmp_path):
    team.run("network set --proxy-labels edge=true")
    apply(team, "shop", "web", ports=[{"name": "http"}], ingress=["shop.localhost"])
    apply(team, "shop", "giant", resources={"requests": {"cpu": 640}})
    apply(team, "payroll", "web", replicas=0)
    team.run(f"image push -n shop {IMAGE}")
    page = team.open_as("bob", "operator", "shop", tmp_path)

    page.wait_for_selector("[data-project=shop] .state.bad >> text=down")
    assert page.locator(".project h2").all_inner_texts() == ["shop"]
    click(page, "Silence: workload-unplaced/shop/giant")
    submit(page, "Silence", {"Reason": "a larger host is ordered"})
    wait_for_text(page, "a larger host is ordered")
    click(page, "Unsilence: workload-unplaced/shop/giant")
    submit(page, "Unsilence")
    page.wait_for_selector(".silence", state="detached")
    page.locator("[data-problem='workload-unplaced/shop/giant']").get_by_role("link", name="Open service").click()
    page.wait_for_selector(".unplaced")
    page.locator(".heading").get_by_role("link", name="shop").click()
    page.wait_for_selector("tr[data-key=web] [data-action=restart]")

    page.get_by_role("table", name="Pushed images").get_by_text("agent-1").wait_for()
    page.get_by_role("link", name="View routes").click()
    page.get_by_role("button", name="Diagnose").click()
    page.wait_for_selector("dialog >> text=no node is selected to run a proxy")
    page.keyboard.press("Escape")
    page.get_by_role("table", name="Certificates").get_by_text("valid", exact=True).wait_for()
    page.get_by_role("button", name="Renew shop.localhost").click()
    page.locator("dialog [type=submit]").click()
    page.wait_for_selector("dialog[open]", state="detached")

    page.get_by_role("link", name="Events").click()
    page.wait_for_selector("tr:has-text('Certificate') >> text='bob'")
    shown, printed = page.locator("main").inner_text(), team.run("events -n shop", CONFIG=tmp_path, CONTEXT="bob")
    assert "service web" in shown
    assert "workload/shop/web" in printed
    assert "payroll" not in shown + printed

    go(page, "topology")
    page.wait_for_selector(".chip >> text=shop/web/0")
    go(page, "projects/payroll")
    page.get_by_text("You can only access these projects: shop.").wait_for()
    assert page.complaints == []
