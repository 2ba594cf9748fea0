"""The console of a real cluster in a real browser: what it shows, what each role may do, and how it fails over."""

from __future__ import annotations

import json
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cloudless.client.transport.rpc_catalog import LIST_EVENTS, SET_NETWORK, UPDATE_NODE
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.event_pb2 import ListEventsRequest
from cloudless.rpc.v1.network_pb2 import SetNetworkRequest
from cloudless.rpc.v1.node_pb2 import UpdateNodeRequest
from tests.integration.certificate_relay import relay_to
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import COORDINATORS, LocalCluster, manifest_of
from tests.integration.cluster_spec import ClusterSpec, run_cluster
from tests.integration.console_page import (
    OBSERVE,
    chromium,
    console,
    find_chromium,
    go,
    open_page,
    visit,
    wait_seen,
)
from tests.integration.trusted import Trusted

pytestmark = pytest.mark.integration
HOSTILE = "<img src=x onerror=alert(1)>"
GIANT = {
    "apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "giant", "annotations": {"note": HOSTILE}},
    "spec": {"command": ["sleep", "1000"], "replicas": 1, "resources": {"requests": {"cpu": 64}}},
}  # fmt: skip
TALKER = {
    "apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "talker"},
    "spec": {
        "command": ["python3", "-u", "-c"], "replicas": 1,
        "args": [f"import time, itertools\nfor n in itertools.count(): print('line', n, '{HOSTILE}'); time.sleep(0.2)"],
    },
}  # fmt: skip


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    find_chromium()
    spec = ClusterSpec(agents=("agent-1", "agent-2"), zoned=True, tls=True)
    with run_cluster(spec, tmp_path_factory.mktemp("console")) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def initial_state(cluster: LocalCluster) -> None:
    """Undo what other tests change. `web` and `talker` run, and `giant` fits on no node."""
    cluster.start(*(process.name for process in cluster.coordinators if not process.lives))
    cluster.wait_formed()
    cluster.call(SET_NETWORK, SetNetworkRequest(clear_proxy_labels=True))
    cluster.call(UPDATE_NODE, UpdateNodeRequest(node_id="agent-2", cordoned=False))
    for manifest in (manifest_of("web", replicas=2), json.dumps(TALKER), json.dumps(GIANT)):
        cluster.apply(manifest)

    def count() -> tuple[int, int, int]:
        status = cluster.status()
        return status.workloads_total, status.tasks_total, status.tasks_running

    cluster.until(lambda: count() == (3, 3, 3), "three workloads exist and three tasks run")


@pytest.fixture(scope="module")
def browser(cluster: LocalCluster) -> Iterator[Any]:
    """Start the browser after the cluster, because no event loop can start in this thread while it runs."""
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def address(cluster: LocalCluster) -> Iterator[str]:
    """The page as the admin, who asks whichever coordinator there is."""
    with console(cluster) as address:
        yield address


@pytest.fixture
def page(browser: Any, address: str) -> Iterator[Any]:
    page = open_page(browser, address, "topology")
    yield page
    complaints = page.complaints
    page.context.close()
    assert complaints == []


def test_topology_shows_who_leads_who_is_a_member_and_what_runs_where(page: Any, cluster: LocalCluster) -> None:
    page.wait_for_function("() => document.querySelectorAll('[data-coordinator][data-state=healthy]').length === 3")
    leader = cluster.leader()
    cards = page.locator("[data-coordinator]")
    shown = {card.get_attribute("data-coordinator"): card.inner_text() for card in cards.all()}
    assert sorted(shown) == list(COORDINATORS)
    assert [name for name, text in shown.items() if "leader, term" in text] == [leader]
    assert all("voter" in text for name, text in shown.items() if name != leader)
    zones = page.locator(".zone")
    assert [zone.locator("[data-node]").get_attribute("data-node") for zone in zones.all()] == ["agent-1", "agent-2"]
    tasks = {task.desired.id for name in ("web", "talker") for task in cluster.tasks(name)}
    assert set(page.eval_on_selector_all(".chip", "all => all.map(one => one.hash.split('/').at(-1))")) == tasks
    assert page.locator("#health").inner_text().startswith("Degraded: "), "a workload has no node"


def test_a_workload_is_scaled_by_keyboard_alone(page: Any, cluster: LocalCluster) -> None:
    press = page.keyboard.press
    press("g")
    press("w")
    page.wait_for_selector("table.list >> text=talker")
    press("/")
    page.keyboard.type("web")
    page.wait_for_function("() => document.querySelector('.count').textContent === '1 of 3'")
    for _ in range(40):
        press("Tab")
        if page.evaluate("document.activeElement.textContent") == "web":
            break
    press("Enter")
    page.wait_for_selector("h1 >> text=web")
    for _ in range(10):
        press("Tab")
        if page.evaluate("document.activeElement.dataset.action") == "scale":
            break
    press("Enter")
    page.wait_for_selector("dialog[open] input:focus")
    for _ in range(6):  # the focus goes round within the question
        press("Tab")
        assert page.evaluate(
            "document.activeElement === document.body || Boolean(document.activeElement.closest('dialog'))"
        )
    press("Escape")
    page.wait_for_selector("dialog[open]", state="detached")
    assert page.evaluate("document.activeElement.dataset.action") == "scale"
    press("Enter")
    page.wait_for_selector("dialog[open] input:focus")
    page.keyboard.type("3")
    press("Enter")
    page.wait_for_selector("[data-step=plan]:focus")
    for key in ("Tab", "Tab", "Tab", "Enter"):  # Back, Cancel, Apply
        press(key)
    page.wait_for_selector("[data-outcome]")
    press("Escape")
    page.wait_for_selector("dialog[open]", state="detached")
    page.wait_for_selector("text=3 of 3 running")
    assert len([task for task in cluster.tasks("web") if task.state == "RUNNING"]) == 3


def test_why_a_workload_waits_can_be_read_and_nothing_it_says_is_markup(page: Any) -> None:
    go(page, "workloads/default/giant")
    page.wait_for_selector(".unplaced")
    text = page.locator("main").inner_text()
    assert "0 of 2 nodes fit" in text
    assert "lack cpu" in text
    page.locator("summary >> text=Show manifest").click()
    assert HOSTILE in page.locator("details[open] pre").inner_text()
    assert page.locator("main img").count() == 0


def test_a_workload_shows_its_url_and_what_is_missing(page: Any, cluster: LocalCluster) -> None:
    must(run_cli(cluster, "network", "set", "--proxy-labels", "edge=true"))
    cluster.apply(manifest_of("site", replicas=0, ports=[{"name": "http"}], ingress=["site.localhost"]))
    try:
        go(page, "workloads/default/site")
        page.wait_for_selector("a[href='https://site.localhost']")
        page.wait_for_selector("text=no node is selected to run a proxy")
        go(page, "nodes/agent-1")
        page.wait_for_selector("text=Network error")
    finally:
        must(run_cli(cluster, "workload", "delete", "site", "--wait"))


def test_output_is_followed(page: Any) -> None:
    go(page, "workloads/default/talker")
    page.wait_for_selector(".logs >> text=line")
    seen = page.locator(".logs div").count()
    page.wait_for_function("seen => document.querySelectorAll('.logs div').length > seen + 3", arg=seen)
    assert HOSTILE in page.locator(".logs div").last.inner_text()
    assert page.locator(".logs img").count() == 0


def test_a_node_is_cordoned_and_a_workload_deleted_only_once_its_name_is_typed(
    page: Any, cluster: LocalCluster
) -> None:
    go(page, "nodes/agent-2")
    for action, shown in (("cordon", "cordoned"), ("uncordon", "ready")):
        page.locator(f"[data-action={action}]").click()
        page.locator("dialog [type=submit]").click()
        page.wait_for_selector(f".facts .state >> text={shown}")
    go(page, "workloads/default/giant")
    page.locator("[data-action=delete]").click()
    confirm = page.locator("dialog [type=submit]")
    assert confirm.is_disabled()
    page.keyboard.type("gian")
    assert confirm.is_disabled()
    page.keyboard.type("t")
    confirm.click()
    page.wait_for_selector("text=There is no service with this name.")
    told = cluster.call(LIST_EVENTS, ListEventsRequest(subject="workload/default/giant")).events
    assert "person/admin" in [event.actor for event in told]


def test_a_viewer_is_offered_nothing_and_refused_all(browser: Any, cluster: LocalCluster, tmp_path: Path) -> None:
    trust = cluster.trust
    assert isinstance(trust, Trusted)
    token = trust.create_token(objects_pb2.ROLE_VIEWER, "vera")
    door = cluster.coordinators[0].address("enrol")
    words = ("login", "--token", token, "--name", "vera", "--as", "vera", "--join-address", door)
    must(run_cli(cluster, *words, CONFIG=tmp_path, CONTEXT=""))
    with console(cluster, CONFIG=tmp_path, CONTEXT="vera") as address:
        page = open_page(browser, address)
        for route in ("workloads/default/web", "nodes/agent-1", f"members/{cluster.followers()[0]}"):
            go(page, route)
            page.wait_for_selector("h1")
            page.wait_for_selector(".facts dd")
            assert page.locator("[data-action]").count() == 0
        refused = page.evaluate(
            """async () => {
              const headers = {Authorization: 'Bearer ' + localStorage.getItem('cloudless-token')};
              const answer = await fetch('/v1/workloads/default/web', {method: 'DELETE', headers});
              return [answer.status, (await answer.json()).code];
            }"""
        )
        assert refused == [403, "denied"]
        page.context.close()


def test_without_a_token_or_a_certificate_the_page_says_what_to_do(
    browser: Any, cluster: LocalCluster, address: str
) -> None:
    direct = f"https://{cluster.processes[COORDINATORS[0]].address('http')}/"
    for url in (address.partition("#")[0], direct):
        page = browser.new_context(ignore_https_errors=True).new_page()
        visit(page, url, ".refusal >> text=cloudless console")
        assert page.locator("[data-coordinator]").count() == 0
        page.context.close()


def test_a_new_address_of_the_console_serves_pages_that_are_open_already(browser: Any, address: str) -> None:
    context = browser.new_context()
    page, other = context.new_page(), context.new_page()
    for one in (page, other):
        visit(one, address.partition("#")[0], ".refusal")
    page.goto(address)  # in the same page, since only what follows "#" differs
    for one in (page, other):
        one.wait_for_selector("#link[data-phase=live]", state="attached")
    context.close()


def test_a_killed_leader_is_shown_whichever_coordinator_serves_the_page(browser: Any, cluster: LocalCluster) -> None:
    leader, (other, third) = cluster.leader(), cluster.followers()
    tls = cluster.trust.web()
    assert tls is not None
    with (
        console(cluster, leader, other, third) as through_leader,
        console(cluster, other, third) as through_other,
        relay_to(cluster.processes[leader].address("http"), tls) as at_leader,
    ):
        asked_leader = open_page(browser, through_leader, "topology")
        asked_other = open_page(browser, through_other, "topology")
        direct = open_page(browser, f"http://{at_leader}/", "topology")
        pages = (asked_leader, asked_other, direct)
        for page, name in zip(pages, (leader, other, leader), strict=True):
            page.wait_for_selector(f"#link-facts >> text=via {name}")
            page.wait_for_function("() => document.querySelectorAll('[data-state=healthy]').length === 3")
            page.evaluate(OBSERVE, leader)
        assert all("next" not in page.evaluate("window.seen") for page in pages)
        cluster.kill(leader)
        wait_seen(asked_leader, "dead", "next")
        wait_seen(asked_other, "dead", "next")
        wait_seen(direct, "dead", "lost")
        for page in (asked_leader, asked_other):
            page.wait_for_selector("#link[data-phase=live]", state="attached")
        assert "is unreachable" in direct.locator("#link").inner_text()
        links = direct.eval_on_selector_all("#link a", "all => all.map(one => one.href)")
        assert {f"http://{cluster.processes[name].address('http')}/console/" for name in (other, third)} <= set(links)
        assert [page.complaints for page in pages] == [[], [], []]
        for page in pages:
            page.context.close()


def test_a_frozen_coordinator_is_left_for_another(browser: Any, cluster: LocalCluster) -> None:
    leader, others = cluster.leader(), cluster.followers()
    with console(cluster, leader, *others) as address:
        page = open_page(browser, address, "topology")
        page.wait_for_selector(f"#link-facts >> text=via {leader}")
        page.wait_for_selector("[data-coordinator]")
        page.evaluate(OBSERVE, leader)
        cluster.signal(leader, signal.SIGSTOP)
        try:
            wait_seen(page, "dead", "next")
            page.wait_for_selector(f"#link-facts >> text=/via ({'|'.join(others)})/")
        finally:
            cluster.signal(leader, signal.SIGCONT)
        page.wait_for_function("() => document.querySelectorAll('[data-state=healthy]').length === 3")
        page.context.close()
