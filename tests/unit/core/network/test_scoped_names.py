"""The names that a container resolves, from the service map to the name server's response."""

from __future__ import annotations

import json
from dataclasses import replace

import dns.message
import dns.rcode
import pytest

from cloudless.adapters.name_server.process import _build_command
from cloudless.adapters.name_server.query_resolver import DnsClient, RecordTable
from cloudless.adapters.name_server.wire_format import Query
from cloudless.core.model import ContainerSettings, Dns, NetworkAlias, NetworkNames, Route, TaskDesired, TaskSpec
from cloudless.core.network.internal_dns.docker_aliases import plan_aliases
from cloudless.core.network.internal_dns.record_table import build_table
from cloudless.core.network.internal_dns.resolver import build_resolver, merge_resolvers
from cloudless.core.network.network_membership import Member, list_networks
from tests.mock_resolver import NAME_SERVER, map_of, service

FORWARDED = None
CONTAINER = "10.219.0.9"


def workload(name, number, *networks, namespace="shop", aliases=(), containers=(), links=None, **more):
    """Return a Compose service with the address 10.218.0.`number`. An alias is written as NAME or NAME@NETWORK."""
    parts = (alias.partition("@") for alias in aliases)
    scoped = tuple(NetworkAlias(name=alias, network=network) for alias, _, network in parts)
    names = NetworkNames(aliases=scoped, containers=containers, links=links or {})
    address = f"10.218.0.{number}"
    return service(name, namespace, address, networks=networks, names=names, compose_project=namespace, **more)


def routes(*hosts):
    return (Route(hosts=hosts, port="sql"),)


class Container:
    """A container of the workload `own` on the node n1. The nodes n1 and n2 run a proxy."""

    def __init__(self, own, *others, resolver=None):
        services = map_of(own, *others)
        services = replace(services, nodes=tuple(replace(node, proxy=node.id != "n3") for node in services.nodes))
        spec = TaskSpec(container=ContainerSettings(dns=resolver or Dns()))
        identity = {"namespace": own.namespace, "workload": own.name, "workload_uid": "u", "task_generation": 1}
        task = TaskDesired(id="task", node_id="n1", spec=spec, slot=0, **identity)
        members = [Member(CONTAINER, (own.namespace, own.name), list_networks(own))]
        table = build_table(services, "n1", {}, None, members, {CONTAINER: task})
        self.table = RecordTable()
        self.table.update(**json.loads(json.dumps(_build_command(None, table)))["table"])
        self.client = DnsClient(f"{own.namespace}.cloudless", CONTAINER)

    def resolve(self, name, kind="A", find_reply=RecordTable.find_reply):
        """Return the last number of each address, "NXDOMAIN", or FORWARDED."""
        reply = find_reply(self.table, build_query(name, kind), self.client)
        if reply is None:
            return FORWARDED
        message = dns.message.from_wire(reply)
        if message.rcode() == dns.rcode.NXDOMAIN:
            return "NXDOMAIN"
        return sorted(int(str(record).rpartition(".")[2]) for records in message.answer for record in records)


def build_query(name, kind="A"):
    return Query(dns.message.make_query(name, kind).to_wire(), datagram=True)


CHAT = workload("chat", 2, "back", aliases=("chat.internal.test",), containers=("mail.example.test", "shop-chat-1"))


@pytest.mark.parametrize("name", ["Chat.Internal.test", "mail.example.test", "shop-chat-1"])
def test_a_name_resolves_only_in_the_networks_of_its_workload(name):
    member = Container(workload("api", 3, "back"), CHAT)
    assert member.resolve(name) == member.resolve(f"{name}.shop.cloudless") == [2]
    assert Container(workload("web", 3, "front"), CHAT).resolve(name) is FORWARDED
    assert Container(workload("api", 3, "back", namespace="blog"), CHAT).resolve(name) is FORWARDED


def test_only_address_and_mail_queries_for_a_dotted_name_are_answered():
    container = Container(workload("api", 3, "back"), CHAT)
    assert [container.resolve("mail.example.test", kind) for kind in ("AAAA", "MX", "TXT")] == [[], [], FORWARDED]


def test_the_names_of_a_workload_without_networks_resolve_in_its_namespace():
    public = workload("chat", 2, aliases=("chat.internal.test",))
    assert Container(workload("api", 3), public).resolve("chat.internal.test") == [2]
    assert Container(workload("api", 3, namespace="blog"), public).resolve("chat.internal.test") is FORWARDED


def test_an_alias_belongs_to_one_network():
    db = workload("db", 2, "back", "front", aliases=("sql@back",))
    cache = workload("cache", 4, "front", aliases=("db@front",))
    assert Container(workload("api", 3, "back"), db, cache).resolve("sql") == [2]
    assert Container(workload("api", 3, "back"), db, cache).resolve("db") == [2]
    assert Container(workload("web", 3, "front"), db, cache).resolve("sql") is FORWARDED
    assert Container(workload("web", 3, "front"), db, cache).resolve("db") == [2, 4]


def test_a_shared_alias_resolves_to_the_workloads_that_have_running_tasks():
    sharing = [workload(f"w{number}", number, "back", aliases=("pool",), tasks=number % 2) for number in (4, 5, 7)]
    assert Container(workload("api", 3, "back"), *sharing).resolve("pool") == [5, 7]
    assert Container(workload("api", 3, "back"), sharing[0]).resolve("pool") == [4]


def test_a_link_alias_resolves_only_for_the_linking_workload():
    databases = workload("db", 4, "back"), workload("replica", 5, "back"), workload("hidden", 6, "other")
    linking = Container(workload("api", 3, "back", links={"db": "replica", "sql": "db", "x": "hidden"}), *databases)
    assert [linking.resolve(name) for name in ("db", "sql", "x")] == [[5], [4], FORWARDED]
    other = Container(workload("web", 2, "back"), workload("api", 3, "back", links={"sql": "db"}), *databases)
    assert [other.resolve(name) for name in ("db", "sql")] == [[4], FORWARDED]


def test_a_name_can_be_qualified_with_the_docker_name_of_a_network():
    db = workload("db", 2, "back-end", "front", aliases=("sql.test@back-end",))
    container = Container(replace(workload("api", 3, "back-end"), compose_project="my_shop"), db)
    assert container.resolve("db.my_shop_back_end") == container.resolve("sql.test.my_shop_back_end") == [2]
    assert container.resolve("db.my_shop_front") is container.resolve("db.back_end") is FORWARDED


def test_only_names_without_dots_cross_a_shared_network_and_the_own_project_wins():
    shared = {"shared_networks": ("edge",)}
    foreign = [
        workload("auth", 4, "x", namespace="blog", aliases=("example.com", "login"), **shared),
        workload("db", 5, "x", namespace="blog", **shared),
    ]
    container = Container(workload("api", 3, "back", **shared), workload("db", 2, "back"), *foreign)
    names = ("auth", "login", "db", "db.edge", "example.com")
    assert [container.resolve(name) for name in names] == [[4], [4], [2], [5], FORWARDED]


@pytest.mark.parametrize("host", ["app.example.com", "*.example.com"])
def test_only_an_alias_takes_precedence_over_a_route(host):
    api, routed = workload("api", 3, "back"), workload("web", 4, "back", routes=routes(host))
    for named in (workload("app.example.com", 2, "back"), workload("app", 2, "back", containers=("app.example.com",))):
        assert Container(api, named).resolve("app.example.com") == [2]
        assert Container(api, named, routed).resolve("app.example.com") is FORWARDED
    aliased = workload("app", 2, "back", aliases=("app.example.com",))
    assert Container(api, aliased, routed).resolve("app.example.com") == [2]


def test_a_route_of_another_namespace_hides_neither_a_service_name_nor_a_whole_domain():
    foreign = workload("web", 4, namespace="blog", routes=routes("chat", "*.example.test", "*"))
    container = Container(workload("api", 3, "back"), CHAT, foreign)
    assert container.resolve("chat") == container.resolve("mail.example.test") == [2]


def test_the_local_proxy_is_the_fallback_only_for_routes_of_the_own_namespace():
    own = workload("api", 3, "back", routes=routes("app.test", "*.apps.test"))
    container = Container(own, workload("web", 4, namespace="blog", routes=routes("blog.test")))
    names = ("app.test", "a.apps.test", "blog.test", "other.test")
    assert [container.resolve(name, "A", RecordTable.find_route_reply) for name in names] == [[1], [1], None, None]


def test_a_scoped_name_is_pending_only_until_it_has_an_address():
    names = ("shop-chat-1", "chat.internal.test", "missing", "example.com")
    for chat, expected in ((CHAT, False), (replace(CHAT, address="", discovers_ports=True), True)):
        container = Container(workload("api", 3, "back"), chat)
        container.table.record_task_start("shop.cloudless")
        pending = [container.table.is_pending(build_query(name), container.client) for name in names]
        assert pending == [expected, expected, True, False]


def test_a_container_with_its_own_servers_resolves_cluster_names_first():
    resolver = Dns(servers=("192.0.2.53",), search=("corp.test",), options=("ndots:0", "rotate"), cluster_first=True)
    container = Container(workload("api", 3, "back"), CHAT, resolver=resolver)
    rules = container.table.get_rules(container.client)
    assert (container.resolve("chat"), rules.forwards, rules.uses_host_search) == ([2], False, False)
    ours = build_resolver(NAME_SERVER, "shop.cloudless", "search lan", "pi")
    assert merge_resolvers(ours, ContainerSettings(dns=resolver)) == Dns(
        servers=(NAME_SERVER, "192.0.2.53"), search=("corp.test", "shop.cloudless"), options=("rotate",)
    )
    assert merge_resolvers(ours, ContainerSettings(dns=resolver, host_network=True)) == resolver


def test_plain_mode_gives_each_docker_network_the_names_of_that_network():
    db = workload("db", 2, "back", "front", aliases=("sql.test@back",), containers=("shop-db-1",))
    linking = workload("api", 3, "back", links={"database": "db"})
    aliases = plan_aliases(map_of(db, linking), db, ContainerSettings())
    assert {"db", "sql.test", "shop-db-1", "database", "db.shop_back"} <= set(aliases["shop_back"])
    assert {"sql.test", "database", "db.shop_back"}.isdisjoint(aliases["shop_front"])
    assert aliases["shop"] == aliases[""] == ()


@pytest.mark.parametrize("networks", [(), ("cluster",)])
def test_a_shared_network_does_not_replace_the_names_of_an_own_workload_that_is_not_private(networks):
    shared = {"shared_networks": ("edge",)}
    own = replace(workload("db", 2, *networks), aliases=("sql",))
    foreign = workload("db", 5, "x", namespace="blog", aliases=("sql",), **shared)
    container = Container(workload("api", 3, "back", **shared), own, foreign)
    assert [container.resolve(name) for name in ("db", "sql", "db.shop.cloudless")] == [[2], [2], [2]]


def test_a_public_domain_is_not_the_name_of_a_network():
    shared = {"shared_networks": ("example_com",)}
    foreign = workload("login", 5, "x", namespace="blog", **shared)
    container = Container(workload("api", 3, "net", "a-b", **shared), workload("www", 2, "net", "a-b"), foreign)
    assert [container.resolve(name) for name in ("www.shop_net", "www.shop_a.b")] == [[2], [2]]
    assert container.resolve("login.example_com") == [5]
    assert [container.resolve(name) for name in ("www.shop.net", "login.example.com")] == [FORWARDED, FORWARDED]


def test_in_plain_mode_a_shared_network_has_no_declared_names_with_dots():
    db = workload("db", 2, "back", aliases=("example.com", "sql"), shared_networks=("edge", "blog/default"))
    aliases = plan_aliases(map_of(db), db, ContainerSettings())
    assert "example.com" in aliases["shop_back"]
    assert aliases["zz__edge"] == ("db", "sql", "db.edge", "sql.edge", "db.shop.cloudless")
    assert aliases["blog_default"] == ("db", "sql", "db.blog_default", "sql.blog_default", "db.shop.cloudless")
