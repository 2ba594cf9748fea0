"""Determine what a change of the proxy plan means for the requests that arrived under the old plan."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace

from cloudless.core.network.proxy.served_routes import Item, RequestLogging, ServedRoute
from cloudless.core.network.service_map import ProxyCertificate

Plan = tuple[Item, ...]


def has_moved_host(before: Plan, now: Plan) -> bool:
    """Return whether the new proxy plan routes a host name to a different upstream and no longer uses the old upstream.
    The tasks of the old upstream may be about to stop.
    """
    old, new = _list_routes(before), _list_routes(now)
    upstreams = {served.upstream for served in new}
    hosts = {host for served in new for host in served.route.hosts}
    return any(served.upstream not in upstreams and not hosts.isdisjoint(served.route.hosts) for served in old)


def map_renamed_upstreams(before: Plan, now: Plan) -> dict[str, str]:
    """Return the new name of each upstream that is no longer used because a workload's route has changed its port."""
    routes = _list_routes(now)
    upstreams = {served.upstream for served in routes}
    successors = {(served.owner, served.route.home_page, served.route.protocol): served.upstream for served in routes}
    return {
        served.upstream: successors[key]
        for served in _list_routes(before)
        if served.upstream not in upstreams
        and (key := (served.owner, served.route.home_page, served.route.protocol)) in successors
    }


def list_exposed_upstreams(loaded: Plan, plan: Plan) -> set[str]:
    """Return the upstreams of the routes whose `allowFrom` or `forwardAuth` has not been loaded."""
    old, new = (
        {
            (served.upstream, route.hosts, route.paths, route.allow_from, route.forward_auth)
            for served in _list_routes(items)
            if (route := served.route).allow_from or route.forward_auth
        }
        for items in (loaded, plan)
    )
    return {restriction[0] for restriction in new - old}


def list_restricted_upstreams(before: Plan, now: Plan) -> set[str]:
    """Return the upstreams whose held requests may have skipped an access check of the new plan."""
    hosts = _list_restricted_hosts(before, now)
    return {served.upstream for served in _list_routes(before) if not hosts.isdisjoint(served.route.hosts)}


def can_postpone(loaded: Plan, plan: Plan, held: Collection[str]) -> bool:
    """Return whether a reload can wait until the requests for the upstreams `held` have been delivered.

    It cannot if it restricts or removes a route, or if it changes the route of a held upstream.
    """
    if _list_restricted_hosts(loaded, plan) or has_moved_host(loaded, plan) or _list_urls(loaded) - _list_urls(plan):
        return False
    return list(_list_urgent_items(loaded, held)) == list(_list_urgent_items(plan, held))


def _list_urgent_items(plan: Plan, held: Collection[str]) -> Iterator[Item]:
    for item in plan:
        if isinstance(item, ServedRoute):
            if item.upstream in held or item.maintenance_allow_from:
                yield replace(item, refused=False)
        elif not isinstance(item, ProxyCertificate | RequestLogging):
            yield item


def _list_restricted_hosts(before: Plan, now: Plan) -> set[str]:
    """Return the hosts on which an access rule has been added or changed."""
    old, new = (
        {
            (host, path, route.allow_from, route.forward_auth, route.basic_auth, served.logins)
            for served in _list_routes(plan)
            if (route := served.route).is_private
            for host in route.hosts
            for path in route.paths or ("",)
        }
        for plan in (before, now)
    )
    return {rule[0] for rule in new - old}


def _list_urls(plan: Plan) -> set[tuple[str, str]]:
    routes = [served.route for served in _list_routes(plan)]
    return {(host, path) for route in routes for host in route.hosts for path in route.paths or ("",)}


def _list_routes(plan: Plan) -> list[ServedRoute]:
    return [item for item in plan if isinstance(item, ServedRoute)]
