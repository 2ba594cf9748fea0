"""Show the history of a real agent in the browser. The agent loads a prepared day of history from its file."""

import time
from urllib.parse import parse_qsl

import pytest
from playwright.sync_api import expect

from cloudless.agent.usage_history.history_file import save_history
from cloudless.client.transport.rpc_catalog import READ_NODE_HISTORY
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.response_times import BUCKET_METRICS, find_bucket
from cloudless.core.monitoring.usage_history.series import CPU, ERRORS, MEMORY, NODE, REQUESTS, SeriesKey
from cloudless.rpc.v1.usage_pb2 import ReadNodeHistoryRequest
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.page_audit import audit
from tests.integration.console.shop_site import PROXY_CLUSTER, deploy_service
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import console, go, open_page

pytestmark = [pytest.mark.integration, with_cluster(CONSOLE_CLUSTER)]

ROUTE = "shop.test/<img src=x>"
VALUES = {
    SeriesKey(NODE, "", MEMORY): 3 << 30,
    SeriesKey("default/api", "", CPU): 250,
    SeriesKey("default/api", ROUTE, REQUESTS): 120,
    SeriesKey("default/api", ROUTE, ERRORS): 0,
    SeriesKey("default/worker-7", "", CPU): 500,
    SeriesKey("other/api", "", CPU): 9000,
}


def restart_with_history(cluster, values):
    """The history has a gap of two hours in the middle of the day."""
    history, now = UsageHistory(), int(time.time() // 60)
    for age in (*range(1460, 720, -1), *range(600, 0, -1)):
        history.record(now - age, values)
    cluster.stop("agent-1")
    save_history(cluster.processes["agent-1"].data_dir, history)
    cluster.start("agent-1")
    request = ReadNodeHistoryRequest(node_id="agent-1")
    cluster.until(lambda: cluster.call(READ_NODE_HISTORY, request).series, "the agent serves its history")


def read_oldest_values(page, title):
    plot = page.get_by_role("slider", name=f"{title} over time")
    plot.wait_for()
    plot.press("Home")
    return plot.get_attribute("aria-valuetext").rpartition(", ")[2]


def test_graphs_show_values_gaps_and_missing_nodes(team):
    names = ["api", *(f"worker-{number}" for number in range(8))]
    team.cluster.apply("\n---\n".join(manifest_of(name, replicas=0) for name in names))
    restart_with_history(team.cluster, VALUES)
    page = team.open("projects/default/graphs")
    page.get_by_label("Time range").select_option(label="Last 24 hours")
    assert read_oldest_values(page, "Requests") == f"{ROUTE}: 120"
    assert read_oldest_values(page, "Errors") == f"{ROUTE}: 0%"
    assert page.get_by_role("table", name="Errors").get_by_role("rowheader", name=ROUTE).count() == 1
    assert read_oldest_values(page, "CPU") == "api: 0.25"
    for _ in range(13):
        page.keyboard.press("PageUp")
    assert page.get_by_role("table", name="CPU").get_by_role("cell").first.inner_text() == "no data"
    assert page.locator(f"[data-metric={CPU}] .chart-plot .chart-line").get_attribute("d").count("M") == 2

    assert audit(page, "graphs") == []

    page.get_by_role("button", name="Next services").click()
    assert read_oldest_values(page, "CPU") == "worker-7: 0.5"
    page.get_by_label("Service", exact=True).select_option("worker-0")
    page.get_by_text("Nothing was measured in this time range").wait_for()
    go(page, "workloads/default/api")
    assert read_oldest_values(page, "CPU") == "api: 0.25"
    go(page, "nodes/agent-1")
    assert read_oldest_values(page, "Memory") == "Whole host: 3 GiB"

    team.cluster.kill("agent-1")
    page.get_by_label("Time range").select_option(label="Last hour")
    page.get_by_text("The history of 1 node is missing").wait_for()
    page.route("**/usage/history/**", lambda route: route.abort())
    page.get_by_label("Time range").select_option(label="Last 24 hours")
    page.locator(".graphs").get_by_text("The data could not be loaded").wait_for()
    assert page.complaints == []


def build_traffic(workload, route, *, errors, response_ms):
    """Return the values of a minute with 100 requests that are equally slow."""
    counts = {REQUESTS: 100, ERRORS: errors, **dict.fromkeys(BUCKET_METRICS, 0)}
    counts[BUCKET_METRICS[find_bucket(response_ms)]] = 100
    return {SeriesKey(f"shop/{workload}", route, metric): count for metric, count in counts.items()}


def leave_requests(page):
    """Return the route, the status and the seconds that the Requests view has selected, and return to the graphs."""
    page.get_by_role("search", name="Request filters").wait_for()
    filters = dict(parse_qsl(page.url.partition("?")[2]))
    selected = page.get_by_label("Route", exact=True).input_value(), page.get_by_label("Status").input_value()
    page.go_back()
    return *selected, range(int(filters["from"]) // 1000, int(filters["to"]) // 1000 + 1)


@with_cluster(PROXY_CLUSTER)
def test_a_point_of_a_route_links_to_its_requests(team):
    def describe_oldest_step(minutes):
        start_s = int(histories[-1].json()["startMs"]) // 1000
        return range(start_s, start_s + 60 * minutes)

    deploy_service(team.cluster, "web", "shop.test", replicas=0)
    deploy_service(team.cluster, "api", "api.test", replicas=0)
    fast = build_traffic("api", "api.test", errors=0, response_ms=80)
    slow = build_traffic("web", "shop.test", errors=5, response_ms=20_000)
    restart_with_history(team.cluster, fast | slow)
    page = open_page(team.browser, team.stack.enter_context(console(team.cluster)), has_touch=True)
    team.stack.callback(page.context.close)
    histories = []
    page.on("response", lambda response: "/usage/history/" in response.url and histories.append(response))
    go(page, "projects/shop/graphs")
    assert read_oldest_values(page, "Median") == "shop.test: 10 s+"
    expect(page.get_by_role("table", name="Median").get_by_role("link")).to_have_text(["75 ms", "10 s+"])
    assert read_oldest_values(page, "95th percentile") == "shop.test: 10 s+"

    assert read_oldest_values(page, "Errors") == "shop.test: 5%"
    page.keyboard.press("Enter")
    step = describe_oldest_step(minutes=1)
    assert leave_requests(page) == ("shop.test", "5xx", step)

    read_oldest_values(page, "Errors")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    step = describe_oldest_step(minutes=1)
    assert leave_requests(page) == ("api.test", "", step)

    plot = page.get_by_role("slider", name="Median over time")
    plot.click(position={"x": 1, "y": 140})
    step = describe_oldest_step(minutes=1)
    assert leave_requests(page) == ("api.test", "", step)

    page.get_by_label("Time range").select_option(label="Last 24 hours")
    page.mouse.move(0, 0)
    plot.tap(position={"x": 0, "y": 140})
    page.get_by_role("table", name="Median").get_by_role("link", name="shop.test").tap()
    step = describe_oldest_step(minutes=5)
    assert leave_requests(page) == ("shop.test", "", step)

    assert audit(page, "route graphs") == []

    held = []
    page.route("**/v1/ingress?*traffic=true*", lambda route: held.append(route), times=1)
    go(page, "projects/shop/routes")
    page.get_by_role("row", name="shop.test").get_by_text("Loading…").wait_for()
    held[0].fallback()
    page.get_by_role("row", name="shop.test").get_by_text("median 10 s+, p95 10 s+").wait_for()
    assert audit(page, "route traffic") == []
    assert page.complaints == []
