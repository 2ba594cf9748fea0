"""A web shop on h1, whose web server depends on a database with limits."""

from cloudless.core.model import Limits, Port, Route, RouteTls, ServiceSpec, StartAfter
from tests.unit.core.monitoring.problems.route_problems_fixtures import HOST, LISTENING
from tests.unit.core.monitoring.problems.shop import HOSTS, Shop

WEB, DB, WORKER, HOG = "shop/web", "shop/db", "shop/worker", "batch/hog"


class Store(Shop):
    def __post_init__(self):
        for host in sorted(HOSTS):
            self.cluster.add_node(host, network=LISTENING)


def build_store(*, declared=True):
    shop = Store()
    shop.add("db", on="h1", limits=Limits(cpu_millicores=500, memory_mb=256))
    shop.add("worker", on="h1", limits=Limits(cpu_millicores=2000))
    shop.add("hog", "batch", on="h1")
    service = ServiceSpec(routes=(Route(hosts=(HOST,), port="http", tls=RouteTls.NONE),))
    after = (StartAfter(workload="db"),) if declared else ()
    shop.add("web", on="h1", service=service, ports=(Port(name="http"),), after=after)
    return shop
