"""Audit every page and the main dialogs of a console whose names, labels, logs and events contain markup."""

import json
import re
import shutil

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.page_audit import MARKUP, audit
from tests.integration.console.published import PUBLISHED_CLUSTER
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import go, visit

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed"),
    with_cluster(PUBLISHED_CLUSTER),
]
LIST_PATHS = """async () => {
  const {ROUTES, PROJECT_TABS, SETTINGS_TABS} = await import('./routes.js');
  const tabsOf = (path) => (path.startsWith('/settings') ? SETTINGS_TABS : PROJECT_TABS).slice(1);
  return ROUTES.flatMap(({path}) =>
    path.endsWith(':tab') ? tabsOf(path).map(({id}) => path.replace(':tab', id)) : path);
}"""
PAGES_WITH_MARKUP = {"", "projects/shop/logs", "workloads/shop/web", "settings/tokens", "events"}
DIALOGS = {
    "workloads/shop/web": ("Variables", "Image", "Scale", "Restart", "Delete"),
    "projects/shop/jobs": ("Run now",),
    "projects/shop/secrets": ("Add secret",),
    "projects/shop/deploy": ("Remove project",),
    "projects/shop/routes": ("Diagnose",),
    "volumes/shop/data": ("Back up now", "Restore", "Backup settings"),
    "nodes/agent-1": ("Drain",),
    "settings": ("Invite a user",),
    "settings/oidc": ("Configure",),
    "settings/tokens": ("Create token", "Create credential"),
    "settings/notifications": ("Add destination",),
    "settings/backups": ("Add target",),
}
PROJECT_ROUTE = re.compile(r"$|deploy|(projects|workloads|volumes|tasks)/")
INTERNAL_NAME = re.compile(r"docs/|person/|\bspec\.|\btcp-\d|\[\d+\]|scaled to zero")
# Logs, manifests and commands are not the console's own words.
READ_PROSE = """() => {
  const scope = document.querySelector('dialog[open]') ?? document.querySelector('main');
  const walker = document.createTreeWalker(scope, NodeFilter.SHOW_TEXT);
  const texts = [];
  while (walker.nextNode()) {
    const { data, parentElement } = walker.currentNode;
    if (!parentElement.closest('pre, textarea') && !data.startsWith('cloudless ')) texts.push(data);
  }
  return texts;
}"""
READ_LABELS = """() => [...(document.querySelector('dialog[open]') ?? document.querySelector('main'))
  .querySelectorAll('h2, h3, th, dt, label, option, button, .empty')].map((element) => element.textContent)"""
CLI_OPTION = re.compile(r"(?<!\S)--[a-z]")
CLUSTER_TERM = re.compile(r"\b(namespace|workload|task)s?\b", re.IGNORECASE)


def audit_wording(page, route):
    """Return the texts of a project's page or dialog that a Compose user would not understand."""
    if not PROJECT_ROUTE.match(route):
        return []
    texts = [text for text in page.evaluate(READ_PROSE) if INTERNAL_NAME.search(text) or CLI_OPTION.search(text)]
    texts += filter(CLUSTER_TERM.search, page.evaluate(READ_LABELS))
    return [f"{route or 'home'}: internal wording: {text}" for text in texts]


def populate(team, directory):
    web = {
        "image": IMAGE,
        "command": ["sh", "-c", 'echo "$$GREETING"; exec httpd -f -p 8000'],
        "init": True,
        "restart": "always",
        "environment": {"GREETING": MARKUP},
        "labels": {"note": MARKUP},
        "expose": [8000],
        "volumes": ["data:/data"],
        "secrets": ["key"],
        "x-cloudless": {"ingress": ["shop.localhost"], "rollout": {"minReady": "0s"}},
    }
    report = {"image": IMAGE, "command": ["echo", MARKUP], "x-cloudless": {"schedule": {"cron": "0 3 29 2 *"}}}
    project = {"name": "shop", "services": {"web": web, "report": report}, "volumes": {"data": {}}}
    (directory / "compose.yaml").write_text(json.dumps({**project, "secrets": {"key": {"file": "key"}}}))
    (directory / "key").write_text("secret")
    (directory / "backups").mkdir()
    team.cluster.apply(manifest_of("broken", command=[f"/{MARKUP}"]))
    team.run(f"compose -f {directory}/compose.yaml up -d")
    for command in (
        "workload run shop/report --wait",
        f"backup target add disk {directory}/backups --save-key {directory}/recovery-key",
        "backup enable shop/data",
        "backup run shop/data --wait",
        f"token create --description '{MARKUP}'",
        f"notify add chat json://127.0.0.1:{team.proxy.http_port}/hook",
    ):
        team.run(command)


def fill_in(path, task_id):
    """Replace the parameters of a route with the names of existing objects."""
    names = {"workloads": "web", "volumes": "data", "tasks": task_id, "members": "coordinator-1", "nodes": "agent-1"}
    return re.sub(":name|:id", lambda _: names[path.split("/")[1]], path.replace(":namespace", "shop"))[1:]


def open_route(page, route):
    previous = page.query_selector("main > *")
    go(page, route)
    previous.wait_for_element_state("hidden")


@with_cluster(CONSOLE_CLUSTER)
def test_markup_in_names_and_labels_stays_text(team):
    """The API rejects markup in names and labels, so this test adds the markup to the responses."""

    def add_markup(route):
        response = route.fetch()
        route.fulfill(
            response=response, body=re.sub('(?<=")(report|linux)(?=")', json.dumps(MARKUP)[1:-1], response.text())
        )

    team.cluster.apply(manifest_of("report", replicas=0))
    page = team.open()
    page.route(re.compile(r"/v1/(projects|workloads|nodes)(\?|$)"), add_markup)
    for route, selector in (
        ("", ".project-services"),
        ("projects/default", "tbody a"),
        ("workloads", "tbody a"),
        ("nodes/agent-1", "dd"),
    ):
        go(page, route)
        page.reload()
        page.locator(selector, has_text=MARKUP).wait_for()
        assert page.locator("img, marquee").count() == 0
    assert page.complaints == []


def test_all_pages_are_accessible_and_show_markup_as_text(published, tmp_path):
    populate(published, tmp_path)
    task_id = re.search(r"web-\w+", published.run("task list -n shop -w web"))[0]
    page = published.new_page()
    visit(page, published.origin, ".sign-in")
    faults = audit(page, "sign-in")
    page = published.sign_in(route="projects/default")
    page.get_by_role("heading", name="default", level=1).wait_for()
    routes = [fill_in(path, task_id) for path in page.evaluate(LIST_PATHS)]
    assert set(routes) >= {*DIALOGS, *PAGES_WITH_MARKUP}
    for route in (*routes, "workloads/default/broken", "projects/default/events"):
        open_route(page, route)
        if route in PAGES_WITH_MARKUP:
            page.locator("main", has_text=MARKUP).wait_for()
        if route == "projects/shop/protection":
            page.locator("main", has_text="writes outside its volumes are lost").wait_for()
        faults += audit(page, route or "home")
        faults += audit_wording(page, route)
        for label in DIALOGS.get(route, ()):
            page.locator("main").get_by_role("button", name=label).first.press("Enter")
            page.get_by_role("dialog").wait_for()
            faults += audit(page, f"dialog {route} {label}")
            faults += audit_wording(page, route)
            page.keyboard.press("Escape")
            page.locator("main :focus", has_text=label).wait_for()
    assert not faults, "\n".join(faults)
    assert page.complaints == []
