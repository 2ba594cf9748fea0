"""The setup that `test_route_problems` shares with other test modules."""

from dataclasses import replace

from cloudless.core.model import (
    NodeNetwork,
    Port,
    Route,
    RouteTls,
    ServicePort,
    ServiceSpec,
    TaskState,
)
from cloudless.core.model.network.service_fault import ServiceFault
from cloudless.core.monitoring.problems.routes.route_problems import find_route_problems
from tests.unit.core.monitoring.problems.shop import HOSTS, NOW_MS, Shop

HOST = "shop.test"
LISTENING = NodeNetwork(http_port=80, https_port=443)


def build_site(tls=RouteTls.NONE, **spec):
    shop = Shop()
    for host in HOSTS:
        shop.update_node(host, network=LISTENING)
    service = ServiceSpec(
        routes=(Route(hosts=(HOST,), port="http", tls=tls),), ports=(ServicePort(name="debug", published=9229),)
    )
    shop.add("web", on="h3", service=service, ports=(Port(name="http"), Port(name="debug")), **spec)
    shop.report("web", TaskState.RUNNING, host="192.0.2.3", ports={"http": 20000, "debug": 20001})
    return shop


def report(shop, node_id, reason, name="web", **fields):
    fault = ServiceFault(workload=f"shop/{name}", reason=reason, since_ms=NOW_MS, tasks=(shop.task(name).id,), **fields)
    shop.update_node(node_id, network=replace(LISTENING, service_faults=(fault,)))


def find(shop, namespace="shop"):
    others = [problem for problem in shop.problems().values() if not problem.routes]
    problems = find_route_problems(shop.view, others, shop.now_ms, namespace.__eq__)
    assert len(problems) <= 1
    return next(iter(problems), None)
