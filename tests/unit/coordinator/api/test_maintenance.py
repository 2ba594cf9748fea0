"""The maintenance switch: its API, its effect on the service map, and its lifetime."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cloudless.coordinator.api.network.ingress import IngressHandlers
from cloudless.coordinator.api.network.maintenance import MaintenanceHandlers
from cloudless.coordinator.controllers.garbage_collector import GarbageCollector
from cloudless.core import keys
from cloudless.core.model import MaintenanceRecord, NodeNetwork, NodeStatus, Reachability
from cloudless.core.network.maintenance.digest import digest_services
from cloudless.core.network.maintenance.switching import UNUSED_RETENTION_MS, plan_switch_reap
from cloudless.core.network.map.service_map_entries import service_key
from cloudless.core.network.map.service_map_entry_builder import derive_service, list_affected_keys
from cloudless.core.network.service_map import MappedMaintenance
from cloudless.core.state.preview_catalog import list_contents
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import network_pb2 as pb
from cloudless.rpc.v1.workload_pb2 import DeleteWorkloadRequest
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.api.claims_fixtures import apply, write
from tests.unit.coordinator.api.network_fixtures import WORKING, add_node
from tests.unit.coordinator.api.privileges_fixtures import BOUND, CONTEXT, be, serving
from tests.unit.coordinator.leading import CLOCK


def site(name, namespace="shop", port=None, **route):
    return write(name, namespace, port, ingress=[{"host": f"{name}.{namespace}.test", "tls": "none", **route}])


class Shop:
    def __init__(self, made):
        self.made, self.view, access = made, made.cluster.replica.machine, made.workloads._access
        self.handlers, self.ingress = MaintenanceHandlers(access), IngressHandlers(access, None, None)

    async def switch(self, enabled=True, namespace="shop", **fields):
        request = pb.SetMaintenanceRequest(namespace=namespace, enabled=enabled, **fields)
        return await self.handlers.SetMaintenance(request, CONTEXT)

    async def read(self):
        return await self.handlers.GetMaintenance(pb.GetMaintenanceRequest(namespace="shop"), CONTEXT)

    async def delete(self, *names):
        for name in names:
            await self.made.workloads.DeleteWorkload(DeleteWorkloadRequest(namespace="shop", name=name), CONTEXT)

    def list_services(self):
        return list(filter(None, (derive_service(self.view, *ref).service for ref in sorted(self.view.workloads))))

    def map_pages(self):
        return {f"{s.namespace}/{s.name}": s.maintenance for s in self.list_services() if s.maintenance}

    def list_events(self):
        events = (event for event in self.view.events.values() if event.kind.startswith("Maintenance"))
        return sorted((event.kind, event.subject, event.message) for event in events)


@asynccontextmanager
async def open_shop():
    async with serving("0.14") as made:
        await add_node(made, 1, WORKING)
        await apply(made.workloads, site("web"), site("api"), write("db", "shop"), site("web", "blog"))
        yield Shop(made)


@virtually
async def test_a_projects_switch_covers_its_sites_through_deployments_and_no_other_project():
    async with open_shop() as shop:
        response = await shop.switch(message=" Back <b>soon</b> ", allow_from=["192.0.2.7", "2001:db8::1/64"] * 2)
        page = MappedMaintenance(message="Back <b>soon</b>", allow_from=("192.0.2.7/32", "2001:db8::/64"))
        assert list(response.sites[0].urls) == ["http://api.shop.test", "http://web.shop.test"]
        assert service_key("shop", "web") in list_affected_keys(shop.view, keys.maintenance("shop"))
        result = await apply(shop.made.workloads, site("web", path="/v2"), site("admin"))
        assert result.exposure.entries[-1].note == "visitors see the maintenance page"
        assert shop.map_pages() == dict.fromkeys(("shop/admin", "shop/api", "shop/web"), page)
        await shop.switch(False)
        assert (shop.map_pages(), shop.view.entries_of(MaintenanceRecord)) == ({}, {})


@virtually
async def test_repeating_a_request_changes_nothing_and_a_new_message_keeps_the_start():
    async with open_shop() as shop:
        await shop.switch(False)
        be(replace(BOUND, namespaces=("shop",)))
        first = (await shop.switch(message="a", allow_from=["192.0.2.7"])).sites[0].settings
        await CLOCK.sleep(5)
        assert (await shop.switch(message="a", allow_from=["192.0.2.7/32"])).sites[0].settings == first
        second = (await shop.switch(message="b")).sites[0].settings
        assert (second.since_ms, second.started_by, second.allow_from) == (first.since_ms, "person/bob", [])
        await shop.switch(False, options={"request_id": "off"})
        await shop.switch(False)
        assert shop.list_events() == [
            ("MaintenanceOff", "namespace/shop", "visitors reach the application again"),
            ("MaintenanceOn", "namespace/shop", "visitors see the maintenance page, except for 192.0.2.7/32: a"),
            ("MaintenanceOn", "namespace/shop", "visitors see the maintenance page: b"),
        ]
        await shop.switch()
        assert (await shop.switch(False, options={"request_id": "off"})).sites  # a delayed duplicate


@virtually
async def test_workloads_have_their_own_switches_until_the_project_is_switched():
    async with open_shop() as shop:
        await shop.switch(workload="web", message="web")
        await shop.switch(workload="api", message="api")
        await shop.switch(False, workload="web")
        assert shop.map_pages() == {"shop/api": MappedMaintenance(message="api")}
        await shop.switch()
        assert shop.map_pages() == dict.fromkeys(("shop/api", "shop/web"), MappedMaintenance())
        for enabled in (True, False):
            with pytest.raises(Conflict, match="its whole project is in maintenance"):
                await shop.switch(enabled, workload="api")
        await shop.switch(False)
        await shop.switch(workload="web")
        await shop.switch(False)
        assert not shop.map_pages()


@pytest.mark.parametrize(
    ("fields", "error", "text"),
    [
        ({"namespace": "shpo"}, NotFound, "project shpo does not exist"),
        ({"namespace": "shpo", "enabled": False}, NotFound, "project shpo does not exist"),
        ({"workload": "wbe"}, NotFound, "workload shop/wbe does not exist"),
        ({"workload": "db"}, Conflict, "workload shop/db has no route to a service"),
        ({"namespace": "shop/web"}, InvalidSpec, "namespace: must be 1 to 63"),
        ({"message": "x" * 501, "allow_from": ["office"]}, InvalidSpec, "the limit is 500; allow_from: .*office"),
        ({"message": "a\x1b[2J"}, InvalidSpec, "without control characters"),
        ({"message": "a\nb"}, InvalidSpec, "one line"),
        ({"allow_from": ["fe80::1%eth0"]}, InvalidSpec, "must be an IP address"),
        ({"allow_from": ["192.0.2.7"] * 257}, InvalidSpec, "the limit is 256"),
        ({"enabled": False, "message": "a"}, InvalidSpec, "enabled: must be true"),
    ],
)
@virtually
async def test_an_invalid_request_is_rejected(fields, error, text):
    async with open_shop() as shop:
        with pytest.raises(error, match=text):
            await shop.switch(**fields)
        assert not shop.view.entries_of(MaintenanceRecord)


@virtually
async def test_a_proxy_is_pending_until_it_reports_the_digest_of_its_service_map():
    async with open_shop() as shop:
        await add_node(shop.made, 2, NodeNetwork())
        await add_node(shop.made, 3, NodeNetwork(proxy_fault="no Caddy"))
        await add_node(shop.made, 4, WORKING)
        await shop.made.cluster.put(keys.node_status("n4"), NodeStatus(reachability=Reachability.UNREACHABLE))
        await shop.switch(message="a")
        response = await shop.read()
        assert (sorted(response.pending_proxies), response.unavailable_proxies) == (["n1", "n2"], ["n3", "n4"])
        applied = replace(WORKING, maintenance_digest=digest_services(shop.list_services()))
        await add_node(shop.made, 1, applied)
        await add_node(shop.made, 2, replace(applied, proxy_fault="cannot reload"))
        assert not (await shop.read()).pending_proxies
        for fields in ({"message": "b"}, {"message": "a", "allow_from": ["192.0.2.7"]}, {"enabled": False}):
            assert (await shop.switch(**fields)).pending_proxies == {"n1": "", "n2": "cannot reload"}


@virtually
async def test_routes_show_the_switch_except_for_redirects_and_public_ports_are_named():
    async with open_shop() as shop:
        local = {"publish": 9000, "publishAddress": "127.0.0.1"}
        services = (site("www", redirect="http://web.shop.test"), site("web", port={"publish": 8080}))
        await apply(shop.made.workloads, *services, write("db", "shop", {"hostPort": 5432}), site("api", port=local))
        assert (await shop.switch(message="a")).sites[0].direct_ports == ["5432/tcp (db)", "8080/tcp (web)"]
        routes = (await shop.ingress.ListRoutes(pb.ListRoutesRequest(), CONTEXT)).routes
        assert {route.host: (route.state, route.maintenance.message) for route in routes} == {
            "api.shop.test": ("MAINTENANCE", "a"),
            "web.shop.test": ("MAINTENANCE", "a"),
            "www.shop.test": ("READY", ""),
            "web.blog.test": ("NO_TASK", ""),
        }
        checks = (await shop.ingress.ExplainRoute(pb.ExplainRouteRequest(url="web.shop.test"), CONTEXT)).checks
        assert "to end the maintenance, run `cloudless ingress maintenance off shop`" in [c.hint for c in checks]


@virtually
async def test_a_switch_outlives_its_services_for_a_day():
    async with open_shop() as shop:
        await shop.switch()
        assert keys.maintenance("shop") in [entry.key for entry in list_contents(shop.view, "shop")]  # for previews
        assert not list(plan_switch_reap(shop.view, CLOCK.wall_ms() + 2 * UNUSED_RETENTION_MS))
        cluster = shop.made.cluster
        async with running(GarbageCollector(cluster.replica, CLOCK).run(term=1, committer=cluster.committer)):
            await shop.delete("web", "api")
            await CLOCK.sleep(10)
            unused_since_ms = (await shop.read()).sites[0].settings.unused_since_ms
            assert not list(plan_switch_reap(shop.view, unused_since_ms + UNUSED_RETENTION_MS - 1))
            (change,) = plan_switch_reap(shop.view, unused_since_ms + UNUSED_RETENTION_MS)
            assert change.deletes == (keys.maintenance("shop"),)
            await apply(shop.made.workloads, site("next"))
            assert list(shop.map_pages()) == ["shop/next"]
            await eventually(lambda: not list(plan_switch_reap(shop.view, 2**50)), within_s=10)
        await shop.delete("next", "db")
        assert not (await shop.switch(False)).sites


@pytest.mark.parametrize("enabled", [True, False])
@virtually
async def test_the_name_of_a_service_is_answered_with_its_qualified_names(enabled):
    async with open_shop() as shop:
        with pytest.raises(NotFound) as raised:
            await shop.switch(enabled, namespace="web")
        assert raised.value.hint == "web is a service, so specify blog/web or shop/web"
