"""An operator repairs a site without the CLI, and a viewer cannot."""

import signal
import time

import pytest

from cloudless.adapters.pki.server_certificates import build_root, new_key_pem, sign_host
from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, close_after, submit, wait_for_text
from tests.integration.console.page_audit import audit
from tests.integration.console.published import PUBLISHED_CLUSTER
from tests.integration.console_page import go

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(PUBLISHED_CLUSTER)]
HOST = "www.shop.localhost"
SECOND_HOST = "store.localhost"
COMPOSE_FILE = f"""\
# The storefront
services:
  web:
    image: {IMAGE}   # pinned
    command: [sh, -c, "mkdir -p /www; echo $$DB_PASSWORD > /www/index.html; exec httpd -f -p 8000 -h /www"]
    init: true
    scale: 2
    environment:
      DB_PASSWORD: ${{DB_PASSWORD}}
      MODE: ${{MODE}}
    x-cloudless:
      rollout: {{minReady: 0s}}
"""
SEND = """async ([method, path, body]) =>
  (await fetch(path, {method, headers: {'Content-Type': 'application/json'}, body: JSON.stringify(body)})).status"""


class Authority:
    def __init__(self):
        self.key, self.now_ms = new_key_pem(), int(time.time() * 1000)
        self.root = build_root(self.key, self.now_ms)

    def issue(self, host=HOST, age_days=0):
        key = new_key_pem()
        return sign_host(host, key, self.root, self.key, self.now_ms - age_days * 86_400_000).pem.encode(), key


def apply_plan(page, verb):
    click(page.locator("[data-step=plan]"), verb)
    close_after(page, "is complete")


def upload(page, verb, chain, key):
    files = {"fullchain.pem": chain, "privkey.pem": key}
    page.get_by_label("Certificate and key files").set_input_files(
        [{"name": name, "mimeType": "text/plain", "buffer": content} for name, content in files.items()]
    )
    submit(page, verb)


def wait_for_site(team, authority, status=200):
    team.cluster.until(lambda: team.proxy.find_status(HOST, authority.root) == status, f"the site returns {status}")


def add_domain_with_wrong_port(page):
    go(page, "projects/shop/routes")
    click(page, "Add domain")
    page.get_by_label("Certificate", exact=True).select_option("OWN")
    submit(page, "Review changes", {"Domain": f"https://{HOST}/", "Port": "0"})
    wait_for_text(page, "must be a number from 1 to 65535")
    assert not audit(page, "add domain")
    submit(page, "Review changes", {"Port": "3000"})
    click(page.locator("[data-step=plan]"), "Apply")
    wait_for_text(page, f"Visitors cannot reach {HOST} over HTTPS")
    assert not audit(page, "domain without a certificate")
    close_after(page, "is complete")


def upload_missing_certificate(page, authority):
    go(page, "projects/shop")
    page.get_by_role("button", name="Upload certificate").click()
    chain, key = authority.issue()
    for files, error in (
        ((chain, new_key_pem()), "the key does not match"),
        ((b"\x30\x82", key), "fullchain.pem is not a PEM file"),
        (authority.issue(age_days=1000), "the certificate expired at"),
        (authority.issue("other.example.com"), f"valid for other.example.com, but not for {HOST}"),
    ):
        upload(page, "Upload", *files)
        wait_for_text(page, error)
    assert not audit(page, "upload certificate")
    upload(page, "Upload", chain.decode().encode("utf-16"), key)
    close_after(page, f"It is used for {HOST}")


def correct_port_and_replace_certificate(page, authority):
    go(page, "projects/shop/routes")
    page.get_by_role("button", name="Change port").click()
    submit(page, "Review changes", {"Port": "8000"})
    wait_for_text(page, "also saved in the project's stored files")
    assert not audit(page, "route plan")
    apply_plan(page, "Apply")
    assert not audit(page, "routes")
    click(page, f"Replace certificate {HOST}")
    concurrent = {"chain": b"".join(Authority().issue()).decode()}
    wait_for_text(page, "Replace the certificate of")
    assert page.evaluate(SEND, ["PUT", f"/v1/certificates/shop/{HOST}", concurrent]) == 200
    upload(page, "Replace", *authority.issue())
    close_after(page, "Another user has changed the certificates")
    click(page, f"Replace certificate {HOST}")
    upload(page, "Replace", *authority.issue("*.shop.localhost"))
    close_after(page, f"It is used for {HOST}")


def add_and_remove_second_domain(page, team):
    """The stopped agent cannot reload its proxy, so the dialog must wait."""
    click(page, "Add domain")
    submit(page, "Review changes", {"Domain": SECOND_HOST})
    page.wait_for_selector("[data-step=plan]")
    team.cluster.signal("agent-1", signal.SIGSTOP)
    try:
        click(page.locator("[data-step=plan]"), "Apply")
        wait_for_text(page, f"Waiting for the proxies to serve {SECOND_HOST}")
    finally:
        team.cluster.signal("agent-1", signal.SIGCONT)
    close_after(page, "is complete")
    assert team.proxy.find_status(SECOND_HOST, team.root_pem) == 200
    page.get_by_role("button", name=f"Remove: https://{SECOND_HOST}").click()
    apply_plan(page, "Remove")


def change_password_and_deploy(page):
    go(page, "projects/shop")
    click(page, "Variables")
    password = page.get_by_label("Value of DB_PASSWORD")
    assert password.evaluate("input => getComputedStyle(input).webkitTextSecurity") == "disc"
    assert not audit(page, "variables")
    submit(page, "Review changes", {"Value of DB_PASSWORD": "new$canary"})
    assert "canary" not in page.locator("[data-step=plan]").inner_text()
    click(page, "Show")
    wait_for_text(page, "old-canary")
    apply_plan(page, "Apply")

    go(page, "projects/shop/deploy")
    variables = page.get_by_label("Variables (.env)")
    masked = variables.input_value()
    assert "canary" not in masked
    assert page.get_by_label("compose.yaml").input_value().startswith(COMPOSE_FILE)
    page.get_by_label("Show passwords").check()
    assert "canary" in variables.input_value()
    page.get_by_label("Show passwords").uncheck()
    variables.fill(masked.replace("•\n", "\n"))
    click(page, "Review changes")
    wait_for_text(page, "only partly overwritten")
    assert not audit(page, "masked files")
    variables.fill(masked.replace("MODE=one", "MODE=two"))
    click(page, "Review changes")
    apply_plan(page, "Deploy")


def check_viewer(page):
    for route, expected in (("projects/shop/routes", ["Diagnose"]), ("projects/shop", [])):
        go(page, route)
        page.get_by_role("table", name="Certificates" if expected else "Services").wait_for()
        page.get_by_role("link", name="web", exact=True).first.wait_for()
        assert page.locator("main :is(td, .panel-header) button").all_inner_texts() == expected
    routes = ({"route": {"action": action, "host": HOST, "port": "1"}} for action in ("ADD", "SET_PORT", "REMOVE"))
    for edit in (*routes, {"running": True}, {"running": False}, {"setEnv": {"A": "b"}, "updateSource": True}):
        assert page.evaluate(SEND, ["POST", "/v1/workloads/shop/web/edit", edit]) == 403
    assert page.evaluate(SEND, ["PUT", f"/v1/certificates/shop/{HOST}", {}]) == 403


def test_a_site_is_repaired_in_the_console(published):
    page, authority = published.sign_in("developer --role operator --bind shop", "deploy"), Authority()
    page.get_by_label("compose.yaml").fill(COMPOSE_FILE)
    page.get_by_label("Variables").fill("DB_PASSWORD=old-canary\nMODE=one\n")
    click(page, "Review changes")
    apply_plan(page, "Deploy")
    add_domain_with_wrong_port(page)
    upload_missing_certificate(page, Authority())
    correct_port_and_replace_certificate(page, authority)
    wait_for_site(published, authority)
    add_and_remove_second_domain(page, published)
    change_password_and_deploy(page)
    check_viewer(published.sign_in("reader --role viewer --all-namespaces"))

    go(page, "projects/shop")
    click(page, "Stop")
    assert not audit(page, "stop")
    apply_plan(page, "Stop")
    wait_for_site(published, authority, 503)
    assert not audit(page, "stopped service")
    click(page, "Start")
    apply_plan(page, "Start")
    wait_for_site(published, authority)
    assert published.proxy.request(HOST, authority.root).text == "new$canary\n"
    wait_for_text(page, "2 of 2")

    go(page, "projects/shop/routes")
    page.get_by_role("button", name="Remove").click()
    apply_plan(page, "Remove")
    wait_for_text(page, "This project has no routes")
