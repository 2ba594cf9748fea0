"""The DNS records that a node serves, and the resolver configuration of its tasks."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Network

import pytest

from cloudless.core.model import ContainerSettings, Dns
from cloudless.core.network.internal_dns.docker_aliases import plan_aliases
from cloudless.core.network.internal_dns.docker_networks import choose_subnet
from cloudless.core.network.internal_dns.domains import upstream_name
from cloudless.core.network.internal_dns.record_table import build_table
from cloudless.core.network.internal_dns.resolver import build_resolver, merge_resolvers, put_dns_first
from cloudless.core.text.setting_parsers import read_container_range
from tests.mock_resolver import NAME_SERVER, map_of, service

UPSTREAM = upstream_name("cloudless", "shop", "db", "sql")


def names_of(*services, **resolved):
    return build_table(map_of(*services), "n2", resolved).names


@pytest.mark.parametrize(("name", "namespace"), [("example", "com.shop"), ("db.shop", "svc"), ("example", "com")])
def test_no_namespace_answers_for_another_or_for_the_internet(name, namespace):
    before, after = names_of(service()), names_of(service(), service(name, namespace, "10.218.0.9"))
    assert before.items() <= after.items()
    assert not [one for one in after.keys() - before.keys() if one.endswith((".shop.cloudless", ".com"))]


def test_a_table_is_the_same_whatever_came_before_it():
    first = map_of(service(tasks=3), service("web", address=""))
    last = build_table(first, "n1", {})
    for later in (map_of(service(tasks=2)), replace(first, domain="other"), replace(first, nodes=first.nodes[1:])):
        assert build_table(later, "n1", {}, last) == build_table(later, "n1", {})


def test_an_alias_yields_to_a_workload():
    assert names_of(service(), service("new", address="10.218.0.9", aliases=("db",)))["db.shop.cloudless"] == (
        "5 A 10.218.0.2",
    )


def test_the_nearest_task_comes_first_and_a_doubtful_one_only_alone():
    db = service(tasks=3)
    assert names_of(db)["_sql._tcp.db.shop.svc.cloudless"][0] == "5 SRV 0 1 20001 db-1.db.shop.svc.cloudless"
    doubtful = replace(db.tasks[1], doubtful=True)
    assert names_of(replace(db, tasks=(doubtful, db.tasks[0])))["db.shop.svc.cloudless"] == ("5 A 10.0.0.1",)
    assert names_of(replace(db, tasks=(doubtful,)))["db.shop.svc.cloudless"] == ("5 A 10.0.0.2",)


def test_the_names_of_a_workload_without_tasks_exist_and_so_do_the_proxys_last_targets():
    names = names_of(service(tasks=0))
    assert names[UPSTREAM] == names["_tcp.db.shop.svc.cloudless"] == names["shop.svc.cloudless"] == ()
    assert names["10-0-0-1._host.cloudless"] == ("5 A 10.0.0.1",)


def test_a_host_name_is_answered_by_its_address_once_that_is_known():
    db = replace(service(), tasks=(replace(service().tasks[0], host="pi"),))
    assert names_of(db)["db.shop.svc.cloudless"] == ("5 CNAME pi",)
    names = names_of(db, pi="fd00::1")
    assert names[names[UPSTREAM][0].split()[-1]] == ("5 AAAA fd00::1",)


@pytest.mark.parametrize(
    ("text", "search", "options"),
    [
        ("", ("lan",), ()),
        ("search .\noptions edns0 ndots:0", (), ("edns0",)),
        ("domain a\nsearch b c # d\n;search e\noptions ndots:2\noptions rotate", ("b", "c"), ("ndots:2", "rotate")),
    ],
)
def test_a_task_keeps_the_hosts_search_domains_and_options(text, search, options):
    found = build_resolver(NAME_SERVER, "shop.cloudless", text, "pi.lan")
    assert found == Dns(servers=(NAME_SERVER,), search=("shop.cloudless", *search), options=options)


def test_a_manifests_dns_wins():
    ours, own = build_resolver(NAME_SERVER, "shop.cloudless", "options ndots:2 timeout:1", "pi"), Dns(servers=("::1",))
    assert merge_resolvers(ours, ContainerSettings(dns=own)) == own
    assert merge_resolvers(ours, ContainerSettings(dns=Dns(options=("timeout:9",)))).options == ("timeout:9",)
    assert merge_resolvers(ours, ContainerSettings(host_network=True)) == ours


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("  files mdns4_minimal [NOTFOUND=return] dns # resolve",) * 2,
        ("files resolve[!UNAVAIL=return] dns", "files dns resolve [!UNAVAIL=return] dns"),
        ("files", "files dns"),
    ],
)
def test_dns_is_asked_before_systemd_resolved(before, after):
    assert put_dns_first(f"passwd: files\nhosts: {before}\n") == f"passwd: files\nhosts: {after}\n"


def test_a_container_with_a_host_name_stays_off_the_network_of_all_namespaces():
    assert list(plan_aliases(map_of(), service(), ContainerSettings(hostname="example.com"))) == ["shop"]


def test_a_subnet_overlaps_nothing_that_is_taken():
    assert choose_subnet("a", "10.219.0.0/22", [IPv4Network("10.219.1.7/32")]) == "10.219.2.0/23"
    assert choose_subnet("a", "10.219.0.0/22", [IPv4Network("10.0.0.0/8")]) == ""


@pytest.mark.parametrize("raw", ["", "10.219.0.1/16", "10.0.0.0/24", "fd00::/16", "127.0.0.0/16", "11.0.0.0/16"])
def test_a_range_that_containers_cannot_have_is_refused(raw):
    with pytest.raises(ValueError, match="private IPv4 range"):
        read_container_range(raw)
