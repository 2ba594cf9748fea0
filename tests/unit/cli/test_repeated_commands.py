"""A repeated command keeps the settings that it omits, and each setting can be cleared."""

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.rpc.v1.objects_pb2 import DnsZoneSettings
from tests.unit.cli.command_tree import start_coordinator
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.option_effects_fixtures import sent
from tests.unit.cli.volume_backups_fixtures import answer

ZONE = {
    "provider": "rfc2136",
    "server": "ns.test",
    "key_name": "key",
    "namespaces": ["shop"],
    "ttl_s": 120,
    "propagation_s": 30,
    "private": True,
}


@pytest.fixture
def coordinator():
    coordinator = start_coordinator()
    answer(coordinator, rpc.LIST_DNS_ZONES, zones=[{"name": "example.com", "settings": ZONE}])
    yield coordinator
    coordinator.stop()


def add_zone(coordinator, line):
    return run(coordinator, "dns", "add", "-f", "-", *line.split(), stdin="token")


@pytest.mark.parametrize(
    ("options", "changes"),
    [
        ("", {}),
        ("--provider rfc2136 --projects shop,blog", {"namespaces": ["shop", "blog"]}),
        ("--projects blog --yes", {"namespaces": ["blog"]}),
        ("--no-private --ttl 0 --propagation 0", {"private": False, "ttl_s": 0, "propagation_s": 0}),
        ("--provider cloudflare", {"provider": "cloudflare", "server": "", "key_name": "", "propagation_s": 0}),
    ],
)
def test_a_zone_keeps_its_other_settings(coordinator, options, changes):
    assert add_zone(coordinator, f"Example.com. {options}").exit_code == 0
    assert [request.settings for request in sent(coordinator, rpc.SET_DNS_ZONE)] == [DnsZoneSettings(**ZONE | changes)]


@pytest.mark.parametrize(
    ("line", "code", "text"),
    [("example.com --projects blog", 5, "omits shop"), ("new.test --projects blog", 2, "--provider and --projects")],
)
def test_a_zone_is_not_saved_without_a_confirmation_or_a_required_setting(coordinator, line, code, text):
    result = add_zone(coordinator, line)
    assert (result.exit_code, text in result.stderr, sent(coordinator, rpc.SET_DNS_ZONE)) == (code, True, [])


@pytest.mark.parametrize(
    ("options", "message", "allowed"),
    [
        ([], "Soon", ["10.0.0.0/8"]),
        (["--message", ""], "", ["10.0.0.0/8"]),
        (["--allow-from", ""], "Soon", []),
        (["--allow-from", "192.0.2.1"], "Soon", ["192.0.2.1"]),
    ],
)
def test_a_maintenance_page_keeps_its_other_settings(coordinator, options, message, allowed):
    sites = [{"settings": {"message": "Soon", "allow_from": ["10.0.0.0/8"]}}]
    answer(coordinator, rpc.GET_MAINTENANCE, sites=sites)
    assert run(coordinator, "ingress", "maintenance", "on", "shop", *options).exit_code == 0
    (request,) = sent(coordinator, rpc.SET_MAINTENANCE)
    assert (request.message, list(request.allow_from)) == (message, allowed)
