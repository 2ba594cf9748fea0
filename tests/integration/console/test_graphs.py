"""Show the history of a real agent in the browser. The agent loads a prepared day of history from its file."""

import time

import pytest

from cloudless.agent.usage_history.history_file import save_history
from cloudless.client.transport.rpc_catalog import READ_NODE_HISTORY
from cloudless.core.monitoring.usage_history.history import UsageHistory
from cloudless.core.monitoring.usage_history.series import CPU, ERRORS, MEMORY, NODE, REQUESTS, SeriesKey
from cloudless.rpc.v1.usage_pb2 import ReadNodeHistoryRequest
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.page_audit import audit
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import go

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


def restart_with_history(cluster):
    """The history has a gap of two hours in the middle of the day."""
    history, now = UsageHistory(), int(time.time() // 60)
    for age in (*range(1460, 720, -1), *range(600, 0, -1)):
        history.record(now - age, VALUES)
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
    restart_with_history(team.cluster)
    page = team.open("projects/default/graphs")
    page.get_by_label("Time range").select_option(label="Last 24 hours")
    assert read_oldest_values(page, "Requests") == f"{ROUTE}: 120"
    assert read_oldest_values(page, "Errors") == f"{ROUTE}: 0"
    assert page.get_by_role("rowheader", name=ROUTE).count() == 2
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
