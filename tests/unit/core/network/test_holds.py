"""Which upstreams are held, for how long, and which reloads can wait for them."""

from dataclasses import replace

import pytest

from cloudless.core.model import ForwardAuth, Route
from cloudless.core.network.proxy.holds import Holds, list_gaps
from cloudless.core.network.proxy.plan_changes import can_postpone, list_restricted_upstreams, map_renamed_upstreams
from cloudless.core.network.proxy.served_routes import LoadBalancers, ServedRoute
from cloudless.core.network.service_map import (
    MappedMaintenance,
    MappedService,
    MappedTask,
    ProxyCertificate,
    ServiceMap,
)

ROUTE = Route(hosts=("shop.test",), port="http")
TASK = MappedTask(id="web-1", node_id="n1", host="10.0.0.1", ports={"http": 20000})
WEB = MappedService(namespace="shop", name="web", routes=(ROUTE,), should_run=True)
GAP = {"web": 30.0}


def with_timeouts(*timeouts_s):
    return {"routes": tuple(replace(ROUTE, hold_timeout_s=timeout_s) for timeout_s in timeouts_s)}


@pytest.mark.parametrize(
    ("changes", "timeouts_s"),
    [
        ({}, [30]),
        ({"tasks": (TASK,)}, []),
        ({"tasks": (TASK,), "awaits_dependency": True}, [30]),
        ({"should_run": False}, []),
        ({"maintenance": MappedMaintenance()}, []),
        ({"routes": (replace(ROUTE, redirect="other.test"),)}, []),
        (with_timeouts(0), []),
        (with_timeouts(5, 60, 0), [60]),
    ],
)
def test_a_service_that_should_run_has_a_gap_without_a_usable_task(changes, timeouts_s):
    assert list(list_gaps(ServiceMap(services=(replace(WEB, **changes),))).values()) == timeouts_s


def test_each_route_holds_for_its_own_time_and_an_ended_hold_does_not_resume():
    holds = Holds()
    holds.update(GAP, 100)
    holds.update(GAP, 110)
    assert [holds.is_holding("web", timeout_s, 110) for timeout_s in (10, 30)] == [False, True]
    holds.expire(130)
    holds.update({"web": 300}, 131)
    assert (holds.held, holds.expired, holds.is_holding("web", 300, 131)) == (set(), {"web"}, False)


@pytest.mark.parametrize(
    ("count", "gap_s", "ready_s", "last_hold_s"),
    [(1, 600, 1, 30), (2, 10, 1, 20), (4, 10, 1, 0), (20, 600, 5, 30), (20, 10, 15, 30)],
)
def test_only_a_crash_loop_shortens_the_next_hold(count, gap_s, ready_s, last_hold_s):
    holds, period_s = Holds(), gap_s + ready_s
    for cycle in range(count):
        holds.update(GAP, cycle * period_s)
        holds.update({}, cycle * period_s + gap_s)
    holds.update(GAP, count * period_s)
    assert max(0, holds.until_s - count * period_s) == last_hold_s


def test_a_new_agent_continues_the_holds_of_the_previous_one():
    holds = Holds()
    holds.restore({"web": 90, "expired": float("-inf"), "ready": 90})
    holds.update({"web": 30, "expired": 30}, 100)
    assert (holds.held, holds.expired, holds.until_s) == ({"web"}, {"expired"}, 120)


def served(name, **changes):
    route = replace(ROUTE, **{"hosts": (f"{name}.test",)} | changes)
    return ServedRoute(owner=f"shop/{name}", route=route, upstream=f"{name}:{route.port}")


SHOP, BLOG, ADMIN = served("shop"), served("blog"), served("admin", basic_auth="logins")


@pytest.mark.parametrize(
    ("plan", "is_postponed", "rejected"),
    [
        ((SHOP, BLOG, ADMIN, served("new")), True, set()),
        ((SHOP, BLOG, ADMIN, ProxyCertificate(hosts=("shop.test",), chain="", key="")), True, set()),
        ((SHOP, served("blog", compress=True), ADMIN), True, set()),
        ((SHOP, ADMIN), False, set()),
        ((served("shop", strip_path=True), BLOG, ADMIN), False, set()),
        ((SHOP, served("blog", port="next"), ADMIN), False, set()),
        ((SHOP, BLOG, ADMIN, LoadBalancers(trusted_proxies=("10.0.0.0/8",))), False, set()),
        ((SHOP, replace(BLOG, maintenance_allow_from=("10.0.0.0/8",)), ADMIN), False, set()),
        ((SHOP, served("blog", allow_from=("10.0.0.0/8",)), ADMIN), False, {"blog:http"}),
        ((SHOP, served("blog", forward_auth=ForwardAuth(url="http://sso")), ADMIN), False, {"blog:http"}),
        ((SHOP, BLOG, replace(ADMIN, logins="ada:new")), False, {"admin:http"}),
        ((SHOP, BLOG, ADMIN, served("new", hosts=("shop.test",), paths=("/a",), basic_auth="a")), False, {"shop:http"}),
    ],
)
def test_only_a_reload_that_restricts_nothing_and_spares_the_held_route_is_postponed(plan, is_postponed, rejected):
    loaded = (SHOP, BLOG, ADMIN)
    assert can_postpone(loaded, plan, {SHOP.upstream}) is is_postponed
    assert list_restricted_upstreams(loaded, plan) == rejected


def test_held_requests_follow_a_new_port_but_never_go_to_another_workload():
    assert map_renamed_upstreams((SHOP,), (served("shop", port="next"),)) == {"shop:http": "shop:next"}
    assert map_renamed_upstreams((SHOP,), (served("other", hosts=("shop.test",)),)) == {}
