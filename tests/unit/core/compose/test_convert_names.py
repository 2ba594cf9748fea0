"""The conversion of service names, aliases, links and DNS settings."""

from __future__ import annotations

from functools import partial

import pytest

from tests.unit.core.compose.converting import Converted

NETWORKS = """
    services:
      db:
        image: x
        networks: {back: {aliases: [sql, store]}, front: {aliases: [store]}}
      api: {image: x, networks: [back], links: ["db:database", db]}
    networks: {back: {}, front: {}}
"""
DOTTED = """
    services:
      chat: {image: x, hostname: mail.example.test, networks: {default: {aliases: [Chat.Internal.test]}}}
      app.test: {image: x, container_name: my.app, environment: {SMTP: "smtp://mail.example.test:25"}}
"""


@pytest.fixture
def convert(tmp_path):
    return partial(Converted, tmp_path)


def test_dotted_names_are_converted_without_a_note(convert):
    converted = convert(DOTTED)
    assert converted["chat"]["networkNames"] == {
        "aliases": [{"name": "chat.internal.test"}],
        "containers": ["mail.example.test"],
    }
    assert converted["app.test"]["networkNames"] == {"containers": ["app.test", "my.app"]}
    assert not converted.said("differs")


def test_a_dotted_alias_in_a_url_is_accepted(convert):
    text = "services: {a: {image: x, container_name: a.test}, b: {image: x, environment: {URL: 'http://a.test/'}}}"
    assert not convert(text).said("refused")


def test_an_alias_keeps_its_network_and_a_link_alias_belongs_to_the_linking_service(convert):
    converted = convert(NETWORKS)
    assert converted["db"]["aliases"] == ["store"]
    assert converted["db"]["networkNames"] == {"aliases": [{"name": "sql", "network": "back"}]}
    assert converted["api"]["networkNames"] == {"links": {"database": "db"}}
    assert not converted.said("differs")


def test_services_can_share_an_alias_and_a_host_name(convert):
    service = "{image: x, hostname: nas, networks: {default: {aliases: [pool]}}}"
    converted = convert(f"services: {{a: {service}, b: {service}}}")
    for name in "ab":
        assert "aliases" not in converted[name]
        assert converted[name]["networkNames"] == {"aliases": [{"name": "pool"}], "containers": ["nas"]}


def test_an_invalid_alias_is_reported_and_not_rejected(convert):
    converted = convert("services: {a: {image: x, networks: {default: {aliases: ['*.example.test']}}}}")
    assert "networkNames" not in converted["a"]
    assert "not a valid host name" in converted.said("differs")["services.a.networks.default.aliases[0]"]


def test_a_container_that_refers_to_its_own_alias_gets_it_as_its_host_name(convert):
    converted = convert(NETWORKS.replace("image: x\n", "image: x\n        command: sql:5432\n"))
    assert converted["db"]["hostname"] == "sql"


def test_a_host_name_that_is_also_a_route_is_reported(convert):
    text = "services: {a: {image: x, hostname: a.test, expose: [80], x-cloudless: {ingress: [a.test]}}}"
    assert "also the host name of a route" in convert(text).said("differs")["services.a.hostname"]


def test_a_default_container_name_is_reported_only_if_it_works_differently(convert):
    text = "services: {cache: {image: x, scale: %d}, app: {image: x, environment: {CACHE: 'shop-cache-1:11211'}}}"
    path = "services.app.environment.CACHE"
    assert path not in convert(text % 1).said("differs")
    assert "balances across all replicas" in convert(text % 2).said("differs")[path]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ("dns: 192.0.2.53", {"servers": ["192.0.2.53"], "clusterFirst": True}),
        ("dns_search: corp.test", {"search": ["corp.test"], "clusterFirst": True}),
        ("dns_opt: [rotate]", {"options": ["rotate"]}),
        ("dns: 192.0.2.53, network_mode: host", {"servers": ["192.0.2.53"]}),
    ],
)
def test_service_names_take_precedence_over_dns_settings(convert, settings, expected):
    converted = convert(f"services: {{app: {{image: x, {settings}}}}}")
    assert converted["app"]["dns"] == expected
    assert not any("dns" in path for path in converted.said("differs"))


def test_a_third_dns_server_is_reported(convert):
    converted = convert("services: {app: {image: x, dns: [192.0.2.1, 192.0.2.2, 192.0.2.3]}}")
    assert "192.0.2.3 is never queried" in converted.said("differs")["services.app.dns"]
