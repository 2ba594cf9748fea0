"""Publishing, moving and unpublishing the console on its settings page."""

import pytest

from tests.integration.cluster_spec import with_cluster
from tests.integration.console.published import HOST, PUBLISHED_CLUSTER

pytestmark = [pytest.mark.integration, with_cluster(PUBLISHED_CLUSTER)]


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def test_an_admin_unpublishes_and_publishes_the_console(published):
    page = published.open("settings/address")
    page.get_by_role("link", name=published.origin).wait_for()
    click(page, "Root certificate")
    assert page.get_by_label("PEM").input_value().strip() == published.root_pem.strip()
    click(page, "Close")

    click(page, "Unpublish…")
    published.run(f"console publish {HOST} --tls internal")
    page.get_by_label(f"Type {HOST} to confirm").fill(HOST)
    click(page, "Unpublish")
    page.get_by_text("the revision does not match").wait_for()
    page.reload()
    click(page, "Unpublish…")
    page.get_by_label(f"Type {HOST} to confirm").fill(HOST)
    click(page, "Unpublish")

    click(page, "Publish…")
    page.get_by_label("Host name").fill("*.team.localhost")
    click(page, "Review changes")
    page.get_by_text("must be a host name such as").wait_for()
    page.get_by_label("Host name").fill("admin.team.localhost")
    page.keyboard.press("Enter")
    page.get_by_text("must lead to these hosts: 127.0.0.1").wait_for()
    assert published.read_json("console status")["state"] == "PRIVATE"
    click(page, "Publish")
    page.get_by_text("serving", exact=True).wait_for()

    assert published.proxy.find_status("admin.team.localhost", published.root_pem, path="/console/") == 200
    assert published.proxy.find_status(HOST, published.root_pem) is None
    assert page.complaints == []
