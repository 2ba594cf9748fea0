"""Colleagues sign in to a published console with a link and through a real OIDC provider, without the CLI."""

import shutil
import subprocess
import time
from pathlib import Path

import pytest

from tests.architecture.tree import ROOT
from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.published import PUBLISHED_CLUSTER
from tests.integration.console_page import go, visit

pytestmark = [pytest.mark.integration, with_cluster(PUBLISHED_CLUSTER)]
SECRET = "a+client/secret:with%reserved=characters"


@pytest.fixture
def issuer(published):
    if not shutil.which("node") or not (ROOT / "console/node_modules/oidc-provider").is_dir():
        pytest.skip("oidc-provider is not installed; install npm and run scripts/setup")
    command = ["node", Path(__file__).with_name("oidc_provider.mjs"), f"{published.origin}/auth/oidc/callback", SECRET]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield next(line.strip() for line in process.stdout if line.startswith("http://"))
        finally:
            process.kill()


def press(scope, name):
    scope.get_by_role("button", name=name).click()


def confirm(page, verb):
    press(page.locator("dialog"), verb)
    page.locator("dialog").wait_for(state="hidden")


def wait_for_user(page, text):
    page.locator("#who", has_text=text).wait_for(state="attached")


def test_single_sign_on_gives_no_access_until_an_admin_grants_a_role(published, issuer):
    admin = published.sign_in(route="settings/oidc")
    press(admin, "Configure")
    for label, value in {"Issuer URL": issuer, "Client ID": "console", "Client secret": SECRET}.items():
        admin.get_by_label(label).fill(value)
    confirm(admin, "Save")

    ana = published.new_page()
    visit(ana, f"{published.origin}/console/#/settings/sessions", ".sign-in")
    press(ana, "Continue with")
    ana.locator("[name=login]").fill("ana")
    ana.keyboard.press("Enter")
    account_id = ana.locator(".notice code").inner_text()
    assert ana.evaluate("async () => (await fetch('/v1/whoami')).status") == 401

    go(admin, "settings/users")
    row = admin.get_by_role("row").filter(has_text=account_id)
    assert "<img src=x>" in row.inner_text()
    press(row, "Grant a role")
    admin.get_by_label("Projects").fill("shop")
    admin.get_by_label("not deployed yet").check()
    confirm(admin, "Grant role")

    press(ana, "Continue with")
    wait_for_user(ana, "ana (viewer in shop)")
    ana.get_by_role("row").filter(has_text="Single sign-on").wait_for()
    assert ana.get_by_role("link", name="Users").count() == 0
    assert ana.evaluate("document.cookie") == ""
    assert "ana@example.test" in published.run("console account list")

    go(admin, "settings/oidc")
    press(admin, "Disable")
    confirm(admin, "Disable")
    ana.get_by_text("Your session has expired or was revoked.").wait_for()
    assert admin.complaints == ana.complaints == []


def test_an_invited_user_keeps_typed_text_after_a_revocation_and_signs_out(published):
    admin = published.open("settings/users")
    press(admin, "Invite a user")
    admin.get_by_label("User name").fill("bob")
    press(admin, "Create link")
    admin.get_by_text("Enter the projects in which this role applies").wait_for()
    clone = {"namespace": "staging", "name": "db", "restore": {"source": {"namespace": "shop"}}}
    admin.route("**/v1/volumes", lambda route: route.fulfill(json={"volumes": [clone]}))
    admin.get_by_label("Role", exact=True).select_option("ROLE_OPERATOR")
    admin.get_by_label("Projects").fill("staging")
    press(admin, "Create link")
    admin.get_by_text("No project named staging is deployed.").wait_for()
    admin.get_by_label("not deployed yet").check()
    press(admin, "Create link")
    admin.get_by_text("Volume staging/db is a clone from project shop").wait_for()
    admin.unroute("**/v1/volumes")
    admin.get_by_label("Role", exact=True).select_option("ROLE_VIEWER")
    admin.get_by_label("Projects").fill("*")
    press(admin, "Create link")
    link = admin.get_by_label("One-time link").input_value()
    confirm(admin, "Close")

    preview, bob = published.new_page(), published.new_page()
    for page in (preview, bob):
        visit(page, link, "text=This link signs you in as bob")
    bob.keyboard.press("Enter")
    wait_for_user(bob, "bob (viewer)")
    press(preview, "Sign in")
    preview.get_by_text("has already been used").wait_for()

    press(admin, "Change role of bob")
    admin.get_by_label("Projects", exact=True).fill("*")
    admin.get_by_label("Access expires").select_option(label="In 30 days")
    confirm(admin, "Change role")
    admin.get_by_role("row", name="bob").filter(has_not_text="Never").wait_for()
    (end_ms,) = (user["accessEndsAtMs"] for user in published.read_json("user list") if user["name"] == "bob")
    assert round((end_ms / 1000 - time.time()) / 86_400) == 30

    press(admin, "Change role of bob")
    admin.get_by_label("Role", exact=True).select_option("ROLE_ADMIN")
    admin.get_by_label("Access expires").select_option(label="Never")
    confirm(admin, "Change role")
    wait_for_user(bob, "bob (admin)")
    go(bob, "settings/users")
    press(bob, "Invite a user")
    bob.get_by_label("User name").fill("carol")

    go(admin, "settings/sessions")
    press(admin, "Revoke")
    confirm(admin, "Revoke")
    warning = bob.get_by_role("link", name="sign in with a new tab")
    warning.wait_for()
    tab = bob.context.new_page()
    visit(tab, published.read_json("console link bob")["url"], ".sign-in")
    press(tab, "Sign in")
    warning.wait_for(state="detached")
    assert bob.get_by_label("User name").input_value() == "carol"

    press(tab, "Sign out")
    tab.get_by_text("You have signed out.").wait_for()
    admin.get_by_text("There are no sessions.").wait_for()
    assert bob.context.cookies() == []
    assert admin.complaints == bob.complaints == []


def test_the_choice_of_never_replaces_the_end_in_an_open_invitation(published):
    published.run("user invite dana --all-namespaces --expires 30d")
    admin = published.open("settings/users")
    press(admin, "Invite a user")
    admin.get_by_label("User name").fill("dana")
    admin.get_by_label("Projects", exact=True).fill("*")
    admin.get_by_label("Access expires").select_option(label="Never")
    press(admin, "Create link")
    admin.get_by_label("One-time link").wait_for()
    (user,) = (user for user in published.read_json("user list") if user["name"] == "dana")
    assert (user["state"], user["accessEndsAtMs"]) == ("active", 0)


def test_changing_a_role_removes_a_namespace_restriction_only_on_request(published):
    assert "no project named shpo is deployed" in published.run("console link tester --role viewer --bind shpo")
    page = published.sign_in("developer --role operator --bind shop")
    grant = "console grant developer --role viewer"
    for options in ("", "--bind shop --all-namespaces"):
        rejected = run_cli(published.cluster, *f"{grant} {options}".split())
        assert (rejected.code, "--all-namespaces" in rejected.text) == (2, True)
    assert page.evaluate("async () => (await (await fetch('/v1/whoami')).json()).namespaces") == ["shop"]
    assert "no project named shop is deployed" in published.run(f"{grant} --bind shop")
    wait_for_user(page, "developer (viewer in shop)")
    published.run(f"{grant} --all-namespaces")
    wait_for_user(page, "developer (viewer)")
