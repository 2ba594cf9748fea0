"""The proxy serves the private routes of a service map that has the placeholders for old agents."""

from dataclasses import replace

import pytest

from cloudless.core.model import Route
from cloudless.core.network.proxy.served_routes import ServedRoute, plan_proxy
from cloudless.core.network.service_map import MappedNode, MappedPort, MappedService, ProxySecrets, ServiceMap

PLACEHOLDER = "(private route)"


def plan(route):
    ports = (MappedPort(name="http", numbers=(80,)),)
    service = MappedService(namespace="shop", name="web", ports=ports, routes=(route,))
    nodes = (MappedNode(id="n1", host="10.0.0.1", proxy=True),)
    return plan_proxy(ServiceMap(nodes=nodes, services=(service,)), ProxySecrets(), "n1")


@pytest.mark.parametrize("secret", ["", "users"])
def test_the_placeholders_do_not_change_the_plan(secret):
    route = Route(hosts=("a.test",), port="http", allow_from=("10.0.0.0/8",), basic_auth=secret)
    saved = replace(route, request_headers={PLACEHOLDER: ""}, basic_auth=secret or PLACEHOLDER)
    assert plan(saved) == plan(route)
    assert [item.route for item in plan(saved) if isinstance(item, ServedRoute)] == [route]
