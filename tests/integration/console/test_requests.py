"""Find requests in the browser, and go from a request to the output of its task."""

import re
from urllib.parse import parse_qs, quote, urlsplit

import pytest
from playwright.sync_api import expect

from cloudless.rpc.v1.request_log_pb2 import ListRequestsResponse, RequestLine, RequestOmission
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.page_audit import MARKUP, audit
from tests.integration.console.shop_site import PROXY_CLUSTER, deploy_service, respond, visit
from tests.integration.console.team import SHARED_CONSOLE_CLUSTER
from tests.integration.console_page import SHOWN_MS, go

pytestmark = pytest.mark.integration


def see(locator, text):
    expect(locator).to_contain_text(text, timeout=SHOWN_MS)


def see_paths(page, *paths):
    expect(page.locator(".requests td.path")).to_have_text(paths, timeout=SHOWN_MS)


@with_cluster(PROXY_CLUSTER)
def test_a_viewer_finds_a_request_and_the_output_around_it(team, tmp_path):
    cluster = team.cluster
    page = team.open_as("eve", "viewer", "shop", tmp_path, "projects/shop/logs")
    main, table = page.locator("main"), page.get_by_role("table", name="Requests")
    page.get_by_role("link", name="Requests").click()
    see(main, "No requests have been logged")
    see(main, "Times are in your time zone, " + page.evaluate("Intl.DateTimeFormat().resolvedOptions().timeZone"))

    deploy_service(cluster, "web", "shop.test")
    deploy_service(cluster, "admin", "admin.test", replicas=0)
    deploy_service(cluster, "vault", "vault.test", requestLog=False)
    visit(cluster, "shop.test", "/report?card=4111")
    visit(cluster, "shop.test", quote(f"/{MARKUP}\u202e\x1b"))
    _, failed_id = visit(cluster, "shop.test", "/checkout")
    visit(cluster, "admin.test", "/users")
    see(table.get_by_role("row", name="/users"), re.compile("GET/users503 no-task.*admin"))
    see(table, f"/{MARKUP}\\u{{202e}}\\u{{1b}}")
    see(main.locator(".notice"), "vault.test")
    assert audit(page, "requests") == []

    page.get_by_label("Slower than").fill("1000")
    page.get_by_label("Service", exact=True).select_option("web")
    page.get_by_label("Time range").select_option(label="Last hour")
    page.wait_for_url(re.compile("slowerThanMs=1000&range=3600"))
    page.reload()
    see(table, "/report")
    expect(table).not_to_contain_text("card")
    expect(page.get_by_label("Service", exact=True)).to_have_value("web")
    page.get_by_label("Slower than").fill("")
    page.get_by_label("Status").fill("5")
    see(main, "Enter the status as a code")
    page.get_by_label("Status").fill("404, 500")
    see_paths(page, "/checkout")
    page.get_by_label("Request ID").fill("0" * 36)
    see(main, "No request with this ID matches")
    page.get_by_role("link", name="Clear filters").click()
    see(table, "/users")
    page.get_by_label("Request ID").fill(f" Request ID: {failed_id.upper()} ")
    see_paths(page, "/checkout")
    admin = team.open(f"projects/payroll/logs?view=requests&id={failed_id}")
    see(admin.get_by_role("row", name="/checkout"), "in project shop")
    assert audit(admin, "request of another project") == []
    admin.close()

    table.get_by_role("link").click()
    see(page.get_by_role("log"), '"GET /checkout HTTP/1.1" 500')
    page.go_back()
    see_paths(page, "/checkout")

    read = "async path => (await import('./api.js')).get(path).catch(error => error.code)"
    assert page.evaluate(read, "/v1/requests?namespace=payroll") == "denied"
    cluster.kill("agent-1")
    see(main.locator(".notice"), "agent-1")
    see_paths(page, "/checkout")
    assert page.complaints == []


class FloodedLog:
    """Serve `GET /v1/requests` from a log whose request N has the path /N and ended N ms after `START_MS`."""

    START_MS = 1_800_000_000_000

    def __init__(self, count):
        self.count = count
        self.omissions = []

    def serve(self, route):
        query = {name: values[0] for name, values in parse_qs(urlsplit(route.request.url).query).items()}
        limit = int(query["limit"])
        direction, _, position = query.get("cursor", "before:").partition(":")
        if direction == "after":
            numbers = range(int(position), self.count)[:limit]
        else:
            end = int(position or int(query.get("untilMs", self.START_MS + self.count)) - self.START_MS)
            numbers = range(end)[-limit:]
        response = ListRequestsResponse(
            requests=[RequestLine(time_ms=self.START_MS + n, id=str(n), path=f"/{n}", status=200) for n in numbers],
            next_cursor=f"after:{numbers.stop}",
            has_more=numbers.stop < self.count,
            older_cursor=f"before:{numbers.start}" if direction == "before" and numbers.start else "",
            omissions=self.omissions,
        )
        self.omissions = []
        respond(route, response)


@with_cluster(SHARED_CONSOLE_CLUSTER)
def test_the_list_stays_bounded_and_contiguous_under_a_flood(team):
    def see_numbers(newest, count):
        see_paths(page, *(f"/{newest - age}" for age in range(count)))

    page, log = team.open(), FloodedLog(300)
    page.route("**/v1/requests?*", log.serve)
    go(page, "projects/flood/logs?view=requests")
    see_numbers(299, 200)
    log.count = 1_000_000
    see_numbers(999_999, 200)
    log.omissions = [RequestOmission(kind="gap", message="requests were dropped", reason="size")]
    see(page.locator("main .notice"), "requests were dropped")
    log.count += 50
    see_numbers(1_000_049, 200)

    page.route("**/v1/requests?*", lambda route: route.abort(), times=2)
    see(page.locator("main"), "The data below may be out of date")
    expect(page.locator(".log-status")).to_have_text("Following. The newest 200 requests.", timeout=SHOWN_MS)
    see(page.locator("main .notice"), "requests were dropped")

    for count in (400, 600, 800, 1000):
        page.get_by_role("button", name="Show older requests").click()
        see_numbers(1_000_049, count)
    expect(page.get_by_label("Follow")).not_to_be_checked()
    expect(page.get_by_role("button", name="Show older requests")).to_be_hidden()
    see(page.locator(".log-status"), "narrow the filters")
    assert page.complaints == []
