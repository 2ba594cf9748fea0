"""Which ports and domains newly open a database or the content of a private route."""

from dataclasses import replace

import pytest
import yaml

from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.plan.conversion import convert
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.detached_volumes import VolumeInputs
from cloudless.core.compose.safeguards.facts import FrontEnd, SafeguardFacts
from cloudless.core.compose.safeguards.table import list_risks
from tests.unit.core.compose.plan.states import desire, observe

DATABASE, BYPASS = "public-database", "route-bypass"
ADMIN = {"host": "a.test", "path": "/admin", "allowFrom": ["10.0.0.0/8"]}
LOGIN = {"host": "a.test", "basicAuth": "logins"}


@pytest.fixture
def find_risks(tmp_path):
    def build(service, can_publish_ports):
        desired = desire(tmp_path, {"app": service})
        conversion = convert(desired.project, DeploymentFacts(can_publish_ports=can_publish_ports))
        return replace(desired, conversion=conversion, full_conversion=conversion)

    def find(after, before=None, *, front_end=FrontEnd.CHECKOUT, can_publish_ports=True):
        observed = observe(build(before or {}, can_publish_ports))
        desired = build(after, can_publish_ports)
        inputs = VolumeInputs(observed=observed, desired=desired, record=ProjectRecord(), volumes=[], claims={})
        previous = {"app": observed.services["app"].record} if before else {}
        facts = SafeguardFacts(front_end=front_end, volumes=inputs, services=["app"], previous=previous)
        return [risk for risk in list_risks(facts) if risk.kind in (DATABASE, BYPASS)]

    return find


def site(*routes, ports=()):
    mappings = ({"host": route} if isinstance(route, str) else route for route in routes)
    ingress = [route if "redirect" in route else {"port": 80, **route} for route in mappings]
    return {"expose": ["80", "81"], "ports": list(ports), "x-cloudless": {"ingress": ingress}}


@pytest.mark.parametrize(
    ("service", "database"),
    [
        ({"image": "postgres:15", "ports": ["5432:5432"]}, "PostgreSQL"),
        ({"image": "valkey/valkey:8", "ports": ["16379:6379"]}, "Redis"),
        ({"image": "redis:7", "command": "--port 7000", "ports": ["7000:7000"]}, "Redis"),
        ({"command": "sh -c 'exec mongod --port 7000'", "ports": ["7000:7000"]}, "MongoDB"),
        ({"image": "mariadb", "ports": [{"target": 3306, "published": 3306, "mode": "host"}]}, "MariaDB"),
        ({"image": "memcached", "ports": ["11211:11211/udp"]}, "Memcached"),
        ({"image": "redis:7", "network_mode": "host"}, "Redis"),
        ({"image": "shop-db", "ports": ["15432:5432"]}, "PostgreSQL"),
        ({"image": "shop-elasticsearch", "ports": ["9200:9200"]}, "Elasticsearch"),
        ({"environment": {"discovery.type": "single-node"}, "ports": ["9200:9200"]}, "Elasticsearch"),
    ],
)
@pytest.mark.parametrize("front_end", [FrontEnd.CHECKOUT, FrontEnd.CONSOLE])
def test_a_new_database_port_is_a_risk_once(find_risks, service, database, front_end):
    (risk,) = find_risks(service, front_end=front_end)
    assert risk.kind == DATABASE
    assert f"service app would open {database} to everyone" in risk.problem
    assert find_risks({**service, "labels": {"changed": "yes"}}, service, front_end=front_end) == []


def test_a_database_in_the_host_network_may_bind_to_the_loopback_address(find_risks):
    assert find_risks({"image": "redis:7", "network_mode": "host", "command": "--bind 127.0.0.1"}) == []


def test_the_remedy_names_the_alternatives(find_risks):
    (risk,) = find_risks({"image": "redis:7", "ports": ["6379:6379"]})
    assert str(risk) == (
        "service app would open Redis to everyone on port 6379; remove the entry from `ports`, or write "
        "`127.0.0.1:6379:6379` for clients on the nodes, or `0.0.0.0:6379:6379` to admit everyone"
    )


@pytest.mark.parametrize(
    "port",
    [
        "0.0.0.0:5432:5432",
        "[::]:5432:5432",
        "127.0.0.1:5432:5432",
        "10.0.0.5:5432:5432",
        {"target": 5432, "published": 5432, "mode": "host", "host_ip": "0.0.0.0"},
    ],
)
def test_an_address_states_the_intent(find_risks, port):
    assert find_risks({"image": "postgres", "ports": [port]}) == []


@pytest.mark.parametrize(
    ("image", "port"),
    [
        ("mongo-express", 8081),
        ("dpage/pgadmin4", 80),
        ("oliver006/redis_exporter", 9121),
        ("prometheuscommunity/postgres-exporter", 9187),
        ("opensearchproject/opensearch-dashboards", 5601),
        ("postgrest/postgrest", 3000),
        ("owncloud/ocis", 9200),
        ("homeassistant/home-assistant", 8123),
        ("prom/prometheus", 9090),
    ],
)
def test_other_programs_are_no_databases(find_risks, image, port):
    service = {"image": image, "environment": {"POSTGRES_PASSWORD": "x"}, "ports": [f"{port}:{port}"]}
    assert find_risks(service) == []


@pytest.mark.parametrize(
    ("before", "count"), [("127.0.0.1:5432:5432", 1), ("15432:5432", 1), ("5432", 1), ("0.0.0.0:5432:5432", 0)]
)
def test_only_a_port_that_was_open_counts_as_deployed(find_risks, before, count):
    assert len(find_risks({"ports": ["5432:5432"]}, {"ports": [before]})) == count


def test_a_service_in_the_host_network_can_follow_the_remedy(find_risks):
    routes = {"ingress": [{**LOGIN, "port": 8000}]}
    (risk,) = find_risks({"network_mode": "host", "x-cloudless": routes})
    remedy = yaml.safe_load(risk.remedy.split("`")[1])["x-cloudless"]
    assert remedy == {"ports": [{"name": "tcp-8000", "hostPort": 8000, "publishAddress": "0.0.0.0"}]}
    assert find_risks({"network_mode": "host", "x-cloudless": routes | remedy}) == []


def test_a_random_host_port_is_open_only_without_firewall_rules(find_risks):
    service = {"image": "postgres", "ports": ["5432"]}
    assert find_risks(service) == []
    (risk,) = find_risks(service, can_publish_ports=False)
    assert risk.problem == "service app would open PostgreSQL to everyone on a random host port"
    assert find_risks(service, service, can_publish_ports=False) == []
    assert find_risks({**service, "ports": ["0.0.0.0::5432"]}, can_publish_ports=False) == []


@pytest.mark.parametrize(
    "restriction", [{"basicAuth": "x"}, {"allowFrom": ["10.0.0.0/8"]}, {"forwardAuth": {"url": "http://auth:1/"}}]
)
def test_a_port_bypasses_a_restriction_whichever_is_new(find_risks, restriction):
    route, (field,) = {"host": "a.test", **restriction}, restriction
    after = site(route, ports=["8000:80"])
    for before in (None, site(route), site("a.test", ports=["8000:80"])):
        (risk,) = find_risks(after, before)
        assert risk.kind == BYPASS
        assert risk.problem == f"port 8000 of service app would let everyone bypass the `{field}` of a.test"
    assert find_risks(after, after) == []


@pytest.mark.parametrize("port", ["0.0.0.0:8000:80", "127.0.0.1:8000:80", "8000:81", "8000:80/udp", "80"])
def test_other_ports_bypass_nothing_by_accident(find_risks, port):
    assert find_risks(site(LOGIN, ports=[port])) == []


def test_a_wider_restriction_is_new(find_risks):
    narrow, wide = site("a.test", ADMIN, ports=["8000:80"]), site(LOGIN, ports=["8000:80"])
    assert (len(find_risks(wide, narrow)), len(find_risks(narrow, wide))) == (1, 0)


@pytest.mark.parametrize(
    ("routes", "address"),
    [
        (["a.test", ADMIN, "b.test"], "b.test/admin"),
        ([{"hosts": ["a.test", "b.test"]}, ADMIN], "b.test/admin"),
        ([LOGIN, "*.b.test"], "*.b.test"),
        (["a.test", ADMIN, {"host": "a.test", "path": "/v2", "stripPath": True}], "a.test/v2/admin"),
    ],
)
def test_a_second_address_bypasses_a_restriction_once(find_risks, routes, address):
    (risk,) = find_risks(site(*routes), site("a.test"))
    assert risk.kind == BYPASS
    assert risk.problem.startswith(f"{address} of service app would let everyone bypass")
    assert find_risks(site(*routes), site(*routes)) == []
    assert len(find_risks(site(*routes, "c.test"), site(*routes))) == 1


@pytest.mark.parametrize(
    "routes",
    [
        ["a.test", ADMIN],
        ["a.test", ADMIN, "b.test", {**ADMIN, "host": "b.test"}],
        [ADMIN, {"host": "b.test", "basicAuth": "logins"}],
        [ADMIN, {"host": "b.test", "path": "/administrators"}],
        [LOGIN, {"host": "b.test", "port": 81}],
        [LOGIN, {"host": "b.test", "redirect": "a.test"}],
        [LOGIN, {"hosts": ["a.test", "b.test"], "path": "/webhook"}],
    ],
)
def test_other_routes_bypass_nothing(find_risks, routes):
    assert find_risks(site(*routes)) == []
