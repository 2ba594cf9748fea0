"""Go from a `route-slow` problem to its diagnosis. A real slowdown takes minutes, so the verdicts are prepared."""

import pytest
from playwright.sync_api import expect

from cloudless.rpc.v1.slow_route_pb2 import DiagnoseSlowRoutesResponse, RouteDiagnosis
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.page_audit import MARKUP, audit
from tests.integration.console.shop_site import respond
from tests.integration.console.team import CONSOLE_CLUSTER
from tests.integration.console_page import SHOWN_MS, go

pytestmark = [pytest.mark.integration, with_cluster(CONSOLE_CLUSTER)]

PROBLEM = {"id": "route-slow/default/web", "kind": "route-slow", "severity": "warning", "message": "shop.test is slow"}
SHORT_DATABASE = RouteDiagnosis(
    namespace="default",
    workload="web",
    route="shop.test",
    verdict="cpu-limit",
    service="default/db",
    message="shop.test has slowed down: default/db is at its CPU limit; this started soon after release 7",
    fix="Raise `cpus` of db.",
)
SLOW_QUERY = RouteDiagnosis(
    namespace="default",
    workload="api",
    route="api.test",
    verdict="none",
    message="api.test is slow: no resource is short",
    paths=[RouteDiagnosis.Path(path=f"/{MARKUP}\u202e", requests=40, total_ms=90_000)],
)


def test_a_problem_leads_to_the_verdict_of_the_coordinator(team):
    team.cluster.apply("\n---\n".join(manifest_of(name, replicas=0) for name in ("web", "db", "api")))
    page = team.open()
    report = DiagnoseSlowRoutesResponse(routes=[SHORT_DATABASE, SLOW_QUERY])
    status = page.evaluate("async () => (await import('./api.js')).get('/v1/cluster/status')")
    page.route("**/v1/cluster/status*", lambda route: route.fulfill(json=status | {"clusterProblems": [PROBLEM]}))
    page.route("**/v1/ingress/slow-routes?*", lambda route: respond(route, report))
    cards = page.locator(".slow-route")

    page.get_by_role("link", name="View diagnosis").click()
    expect(cards).to_contain_text(f"CPU limit{SHORT_DATABASE.message}.Fix: Raise cpus of db.", timeout=SHOWN_MS)
    page.get_by_role("link", name="Graphs of db").click()
    expect(page.get_by_label("Service", exact=True)).to_have_value("db")
    page.get_by_label("Service", exact=True).select_option("")
    page.get_by_role("row", name=f"/{MARKUP}\\u{{202e}} 40 90 s").wait_for()
    assert audit(page, "slow routes") == []

    go(page, "workloads/default/api")
    expect(cards).to_contain_text(["No resource is short"], timeout=SHOWN_MS)
    cards.get_by_role("link", name="View requests").click()
    expect(page.get_by_label("Route", exact=True)).to_have_value("api.test", timeout=SHOWN_MS)

    page.route("**/v1/ingress/slow-routes?*", lambda route: route.abort())
    go(page, "projects/default/graphs")
    page.get_by_text("The routes could not be checked for slowdowns").wait_for()
    assert page.complaints == []
