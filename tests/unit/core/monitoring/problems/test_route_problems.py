"""Derive the problems of routes and certificates from the stored state."""

from dataclasses import replace

import pytest

from cloudless import __version__
from cloudless.core import keys
from cloudless.core.compose.releases.services import as_stopped
from cloudless.core.model import (
    CertificateChain,
    CertificateOrder,
    ClusterRecord,
    ForwardAuth,
    IssuedCertificate,
    NetworkRecord,
    NodeNetwork,
    OwnCertificate,
    Port,
    RouteTls,
    SecretVersion,
    ServicePort,
    ServiceSpec,
    StartAfter,
    TaskState,
)
from cloudless.core.model.network.dns_zone import DnsName, DnsZone, DnsZoneSettings, DnsZoneStatus
from cloudless.core.model.network.encryption import NetworkEncryption, NodeTunnel
from cloudless.core.network.certificates.certificate_catalog import INTERNAL, key_of
from cloudless.core.network.certificates.issuance import DAY_MS
from cloudless.core.network.certificates.status import OrderBlocker
from cloudless.core.network.external_access.node_network_status import redact_faults
from cloudless.core.versions import level_of
from tests.unit.core.monitoring.problems.route_problems_fixtures import HOST, LISTENING, build_site, find, report
from tests.unit.core.monitoring.problems.shop import NOW_MS


def scale_to_zero(shop, name):
    record = shop.view.workloads["shop", name].record
    shop.cluster.put(keys.workload("shop", name), replace(record, spec=replace(record.spec, replicas=0)))


def test_a_failing_route_is_visible_only_in_its_namespace_and_until_it_is_stopped():
    shop = build_site()
    assert not find(shop)
    report(shop, "h1", "application-error", route=HOST, status=500)
    problem = find(shop)
    assert (problem.id, problem.severity, problem.since_ms) == ("route-failing/shop/web", "critical", NOW_MS)
    assert "requests to shop.test fail with status 500" in problem.message
    assert not find(shop, "other")
    assert not redact_faults(shop.view.nodes["h1"].info.network).service_faults
    scale_to_zero(shop, "web")
    assert not find(shop)


def test_a_broken_tunnel_is_the_cause_of_a_failing_route():
    shop = build_site()
    shop.cluster.put(keys.NETWORK, NetworkRecord(encryption=NetworkEncryption(state="on")))
    shop.update_node("h3", network=replace(LISTENING, tunnel=NodeTunnel(faults={"h2": "blocked"})))
    report(shop, "h1", "application-error", route=HOST, status=500)
    assert find(shop).causes == ("tunnel-broken/h2+h3",)


def test_an_unreachable_backend_names_both_nodes():
    shop = build_site()
    report(shop, "h1", "unreachable", route=HOST)
    assert "the proxy on h1 cannot reach shop/web on h3" in find(shop).message
    shop.cut_power("h3")
    assert "node-offline/h3" in find(shop).causes


def test_an_unreachable_backend_without_a_task_names_no_node():
    shop = build_site()
    report(shop, "h1", "unreachable", route=HOST)
    for task in list(shop.view.tasks.values()):
        shop.cluster.delete(keys.task_desired(task.id))
    assert find(shop).message.endswith("the proxy on h1 cannot reach shop/web")


@pytest.mark.parametrize(
    ("disable", "text", "causes"),
    [
        (lambda shop: scale_to_zero(shop, "db"), "is stopped", ()),
        (lambda shop: report(shop, "h1", "paused", "db"), "is paused", ()),
        (lambda shop: report(shop, "h1", "disconnected", "db"), "is disconnected from its network", ()),
        (lambda shop: shop.cut_power("h1"), "has no ready replica", ("workload-waiting/shop/db",)),
    ],
)
def test_an_unavailable_database_is_named(disable, text, causes):
    shop = build_site(after=(StartAfter(workload="db"),))
    report(shop, "h2", "application-error", route=HOST, status=500)
    disable(shop)
    assert find(shop).message.endswith(f"its dependency shop/db {text}")
    assert find(shop).causes == causes


@pytest.mark.parametrize("reason", ["application-error", "timeout"])
def test_the_fix_names_a_database_that_appears_to_work(reason):
    shop = build_site(after=(StartAfter(workload="db"),))
    report(shop, "h2", reason, route=HOST, status=500)
    assert "Also check shop/db" in find(shop).fix


def test_a_task_that_its_own_node_cannot_reach_is_not_blamed_on_the_network():
    shop = build_site()
    report(shop, "h3", "unreachable", route=HOST)
    assert "shop/web no longer accepts connections" in find(shop).message
    assert [action.kind for action in find(shop).actions] == ["workload-logs", "workload-restart"]


def test_a_service_that_was_stopped_long_ago_is_not_blamed():
    shop = build_site()
    scale_to_zero(shop, "db")
    report(shop, "h2", "application-error", route=HOST, status=500)
    assert "shop/db" not in find(shop).message


@pytest.mark.parametrize(
    ("port", "reason", "severity"),
    [("http", "never-opened", "critical"), ("debug", "never-opened", "warning"), ("debug", "closed", "critical")],
)
def test_a_closed_port_is_reported_without_traffic(port, reason, severity):
    shop = build_site()
    report(shop, "h3", reason, port=port, message="only on 8000")
    assert (find(shop).kind, find(shop).severity) == ("route-port-closed", severity)
    assert "only on 8000" in find(shop).message


def test_a_slow_start_is_reported_only_if_visitors_fail():
    shop = build_site()
    report(shop, "h3", "starting", port="http")
    assert not find(shop)
    report(shop, "h1", "connection-refused", route=HOST)
    assert find(shop).kind == "route-port-closed"


def test_a_paused_task_is_reported_without_traffic():
    shop = build_site()
    report(shop, "h3", "paused")
    assert find(shop).message == "shop.test is not responding: shop/web is paused on h3"


@pytest.mark.parametrize(("node_id", "name"), [("h3", "web"), ("h1", "db")])
def test_a_backup_freeze_is_named_only_if_visitors_fail(node_id, name):
    shop = build_site()
    report(shop, node_id, "backup-freeze", name)
    assert not find(shop)
    report(shop, "h2", "timeout", route=HOST)
    assert find(shop).message.endswith(f"a backup has frozen shop/{name}")
    assert "restart" not in find(shop).fix


def test_routes_need_one_working_proxy():
    shop = build_site()
    shop.cut_power("h1")
    shop.update_node("h2", network=NodeNetwork(proxy_fault="port 80 is in use"))
    assert not find(shop)
    shop.set_condition("h3", "proxy-down", "its process is not responding")
    assert set(find(shop).causes) == {"node-offline/h1", "proxy-fault/h2", "proxy-down/h3"}
    shop.cluster.put(keys.NETWORK, NetworkRecord(proxy_labels={"edge": "true"}))
    assert find(shop).reason == "no-proxy-node"


def build_chain(days_left, host=HOST):
    end_ms = NOW_MS + days_left * DAY_MS
    return CertificateChain(pem="", hosts=(host,), not_before_ms=end_ms - 90 * DAY_MS, not_after_ms=end_ms)


@pytest.mark.parametrize(
    ("chain", "kind"),
    [
        (build_chain(60), None),
        (build_chain(5), "certificate-expiring"),
        (build_chain(-1), "certificate-expired"),
        (build_chain(91), "certificate-missing"),
        (build_chain(60, "other.test"), "certificate-missing"),
    ],
)
def test_custom_certificates(chain, kind):
    shop = build_site(RouteTls.OWN)
    record = OwnCertificate(
        namespace="shop", name="own", chain=chain, key=SecretVersion(number=1, sealed=b"", sealed_with="")
    )
    shop.cluster.put(key_of(record), record)
    assert (find(shop) and find(shop).kind) == kind


@pytest.mark.parametrize(
    ("chain", "order", "kind"),
    [
        (None, {"attempts": 1}, None),
        (None, {"attempts": 1, "error": "no response"}, None),
        (None, {"attempts": 3, "error": "no response"}, "certificate-missing"),
        (None, {"refusals": 1, "error": "caa"}, "certificate-missing"),
        (build_chain(29), {"attempts": 1}, None),
        (build_chain(5), {"attempts": 1}, "certificate-expiring"),
        (build_chain(29), {"refusals": 1, "error": "caa"}, "certificate-failing"),
        (build_chain(-1), {"refusals": 1, "error": "caa"}, "certificate-expired"),
    ],
)
def test_ordered_certificates(monkeypatch, chain, order, kind):
    shop = build_site(RouteTls.INTERNAL)
    record = IssuedCertificate(host=HOST, chain=chain, order=CertificateOrder(directory=INTERNAL, **order))
    shop.cluster.put(key_of(record), record)
    problem = find(shop)
    assert (problem and problem.kind) == kind
    assert not problem or order.get("error", "") in problem.message
    blocker = OrderBlocker("no proxy is listening", "", passing=True)
    monkeypatch.setattr(f"{OrderBlocker.__module__}.find_order_blocker", lambda *args: blocker)
    assert (find(shop) and find(shop).kind) == kind


def test_an_offline_proxy_node_mentions_its_visitors_only_if_there_are_visible_routes():
    shop = build_site()
    shop.cut_power("h1")
    assert shop.problems()["node-offline/h1"].message.endswith("visitors whose DNS points to h1 cannot reach any site")
    assert shop.problems("blog")["node-offline/h1"].message == "node h1 is offline"
    shop.update_node("h1", network=NodeNetwork())
    assert shop.problems()["node-offline/h1"].message == "node h1 is offline"


def test_a_route_fails_until_its_authentication_service_listens(monkeypatch):
    monkeypatch.setattr("cloudless.core.monitoring.problems.routes.route_problems.START_GRACE_MS", 0)
    shop = build_site()
    record = shop.view.workloads["shop", "web"].record
    route = replace(record.spec.service.routes[0], forward_auth=ForwardAuth(url="http://sso:9091"))
    shop.cluster.put(
        keys.workload("shop", "web"), replace(record, spec=replace(record.spec, service=ServiceSpec(routes=(route,))))
    )
    assert "shop/sso was not found" in find(shop).message
    shop.add(
        "sso", on="h1", ports=(Port(name="http"),), service=ServiceSpec(ports=(ServicePort(name="http", port=9091),))
    )
    assert "shop/sso has no ready task on port 9091" in find(shop).message
    sso = shop.view.workloads["shop", "sso"].record
    shop.cluster.put(keys.workload("shop", "sso"), as_stopped(sso))
    assert "shop/sso is stopped" in find(shop).message
    shop.cluster.put(keys.workload("shop", "sso"), sso)
    shop.report("sso", TaskState.RUNNING, host="192.0.2.1", ports={"http": 20000})
    assert not find(shop)


def test_an_offline_proxy_node_does_not_warn_about_managed_names():
    shop = build_site()
    shop.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level_of(__version__)))
    shop.cluster.put(keys.dns_zone(HOST), DnsZone(name=HOST, settings=DnsZoneSettings(namespaces=("shop",))))
    status = DnsZoneStatus(name=HOST, names=(DnsName(name=HOST, values=("192.0.2.3",)),))
    shop.cluster.put(keys.dns_zone_status(HOST), status)
    shop.cut_power("h1")
    assert shop.problems()["node-offline/h1"].message == "node h1 is offline"
    shop.cluster.put(keys.dns_zone_status(HOST), replace(status, error="the token has expired"))
    assert "visitors whose DNS points to h1" in shop.problems()["node-offline/h1"].message


def test_a_route_that_fails_while_its_project_leaves_a_host_is_attributed_to_that_host():
    shop = build_site()
    shop.set_condition("h2", "runtime-down", "Docker is not running")
    report(shop, "h1", "application-error", route=HOST, status=500)
    redis = shop.task("redis")
    shop.now_ms += 45_000
    shop.schedule()
    shop.start_tasks()
    shop.now_ms += 15_000
    shop.schedule()
    shop.cluster.report(redis.id, TaskState.STOPPED)
    assert shop.task("redis").desired.node_id != "h2"
    assert shop.problems()["route-failing/shop/web"].causes == ("runtime-down/h2",)
    shop.now_ms += 120_000
    assert shop.problems()["route-failing/shop/web"].causes == ()


@pytest.mark.parametrize(("host", "causes"), [("h1", ("coordinator-unhealthy/h1",)), ("h2", ())])
def test_a_timeout_is_attributed_to_a_stalled_host_that_stores_the_projects_data(host, causes):
    shop = build_site()
    report(shop, "h2", "timeout", route=HOST)
    shop.observed = replace(shop.observed, health_problems={host: "has lost contact with etcd"})
    assert shop.problems()["route-failing/shop/web"].causes == causes


@pytest.mark.parametrize(
    ("reason", "filters"), [("application-error", "--status 5xx"), ("timeout", "--slower-than 5s")]
)
def test_a_failing_route_names_the_command_that_lists_its_requests(reason, filters):
    shop = build_site()
    report(shop, "h1", reason, route=HOST, status=500)
    assert find(shop).fix.partition("`cloudless workload logs shop/web --requests ")[2].removesuffix("`.") == filters
