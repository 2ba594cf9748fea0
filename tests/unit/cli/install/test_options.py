"""Install options override the settings file, and the remaining settings are detected automatically."""

from __future__ import annotations

import pytest

from cloudless.cli.install import options
from cloudless.cli.install.options import (
    InstallOptions,
    parse_join_addresses,
    read_settings,
    resolve_settings,
    split_settings,
)
from cloudless.errors import BadSettings, InvalidSpec
from cloudless.settings import read_coordinator_settings


@pytest.fixture(autouse=True)
def host(monkeypatch):
    monkeypatch.setattr(options, "find_default_address", lambda: "10.0.0.1")
    monkeypatch.setattr(options, "find_local_address", lambda seeds: "10.0.0.2")
    monkeypatch.setattr(options.socket, "gethostname", lambda: "Web_1.example.org")


def test_a_founder_is_where_others_reach_it():
    assert resolve_settings(InstallOptions(role="coordinator"), {}) == {
        "CLOUDLESS_NODE_ID": "web-1.example.org",
        "CLOUDLESS_ADVERTISE_ADDR": "10.0.0.1:8080",
        "CLOUDLESS_RAFT_ADDR": "10.0.0.1:3000",
        "CLOUDLESS_RAFT_BIND_ADDR": "0.0.0.0:3000",
    }


def test_who_joins_advertises_the_address_on_the_way_to_the_others():
    wanted = resolve_settings(
        InstallOptions(role="coordinator", join=parse_join_addresses(["10.0.0.1", "10.0.0.3:9000"])), {}
    )
    assert wanted["CLOUDLESS_RAFT_JOIN_ADDR"] == "10.0.0.1:8080,10.0.0.3:9000"
    assert wanted["CLOUDLESS_ADVERTISE_ADDR"] == "10.0.0.2:8080"


def test_settings_in_the_file_are_kept_unless_overridden():
    held = {"CLOUDLESS_RAFT_ID": "c1", "CLOUDLESS_BIND_ADDR": "10.9.9.9:8080", "CLOUDLESS_PROFILE": "wan", "TZ": "UTC"}
    assert resolve_settings(InstallOptions(role="coordinator"), held) == held
    given = InstallOptions(role="coordinator", settings={"CLOUDLESS_PROFILE": "lan"})
    assert resolve_settings(given, held) == {**held, "CLOUDLESS_PROFILE": "lan"}


@pytest.mark.parametrize(
    ("address", "advertised", "listens", "raft"),
    [
        ("192.0.2.7", "192.0.2.7:8080", "0.0.0.0:8080", "192.0.2.7:3000"),
        ("192.0.2.7:9080", "192.0.2.7:9080", "0.0.0.0:9080", "192.0.2.7:3000"),
        ("2001:db8::7", "[2001:db8::7]:8080", "[::]:8080", "[2001:db8::7]:3000"),
        ("[2001:db8::7]:9080", "[2001:db8::7]:9080", "[::]:9080", "[2001:db8::7]:3000"),
    ],
)
def test_an_address_that_is_given_is_advertised_and_listened_on(address, advertised, listens, raft):
    settings = read_coordinator_settings(resolve_settings(InstallOptions(role="coordinator", address=address), {}))
    assert (settings.advertise_address, settings.bind_address, settings.raft_address) == (advertised, listens, raft)


def test_an_address_that_is_given_need_not_be_there_when_the_service_starts():
    """It may come late at boot, or belong to a router."""
    settings = read_coordinator_settings(resolve_settings(InstallOptions(role="coordinator", address="192.0.2.7"), {}))
    assert settings.raft_bind_address == "0.0.0.0:3000"


def test_another_address_leaves_ports_and_what_else_is_listened_on():
    held = {
        "CLOUDLESS_NODE_ID": "c1",
        "CLOUDLESS_ADVERTISE_ADDR": "10.0.0.1:9080",
        "CLOUDLESS_BIND_ADDR": "0.0.0.0:9080",
        "CLOUDLESS_RAFT_ADDR": "10.0.0.1:3500",
        "CLOUDLESS_RAFT_BIND_ADDR": "0.0.0.0:3500",
        "CLOUDLESS_HTTP_ADDR": "127.0.0.1:8081",
    }
    moved = {"CLOUDLESS_ADVERTISE_ADDR": "10.0.0.9:9080", "CLOUDLESS_RAFT_ADDR": "10.0.0.9:3500"}
    assert resolve_settings(InstallOptions(role="coordinator", address="10.0.0.9"), held) == held | moved
    wanted = resolve_settings(InstallOptions(role="coordinator", address="10.0.0.9:9443"), held)
    assert wanted["CLOUDLESS_BIND_ADDR"] == "0.0.0.0:9443"
    assert wanted["CLOUDLESS_HTTP_ADDR"] == "127.0.0.1:8081"


def test_an_agent_needs_somebody_to_join():
    with pytest.raises(InvalidSpec, match="--join: a coordinator address is required"):
        resolve_settings(InstallOptions(role="agent"), {})
    assert (
        resolve_settings(InstallOptions(role="agent", join=("a:8080",)), {})["CLOUDLESS_COORDINATOR_ADDR"] == "a:8080"
    )


def test_a_host_without_a_name_needs_one(monkeypatch):
    monkeypatch.setattr(options.socket, "gethostname", lambda: "localhost")
    with pytest.raises(InvalidSpec, match="--name: cannot derive a unique node name"):
        resolve_settings(InstallOptions(role="agent", join=("a:8080",)), {})


def test_settings_are_taken_with_and_without_their_prefix():
    assert read_settings(["zone=a", "CLOUDLESS_LABELS=disk=ssd"], ["agent"]) == {
        "CLOUDLESS_ZONE": "a",
        "CLOUDLESS_LABELS": "disk=ssd",
    }


@pytest.mark.parametrize("text", ["ZONE", "a b=c", "ZONE=a\nB=c", "=x"])
def test_what_is_no_setting_is_refused(text):
    with pytest.raises(InvalidSpec, match="must be NAME=VALUE"):
        read_settings([text], ["agent"])


def test_a_setting_of_the_other_kind_of_process_is_refused():
    with pytest.raises(
        BadSettings,
        match="CLOUDLESS_ZONE: this setting applies only to the agent service, not to the coordinator service",
    ):
        read_settings(["ZONE=a"], ["coordinator"])
    assert read_settings(["ZONE=a"], ["coordinator", "agent"])


def test_two_services_of_one_host_do_not_share_ports_and_directories():
    given = {"CLOUDLESS_ZONE": "a", "CLOUDLESS_DATA_DIR": "/x", "CLOUDLESS_LOG_LEVEL": "DEBUG", "CLOUDLESS_OOPS": "1"}
    coordinator, agent = split_settings(given)
    assert set(coordinator) == {"CLOUDLESS_DATA_DIR", "CLOUDLESS_LOG_LEVEL", "CLOUDLESS_OOPS"}
    assert set(agent) == {"CLOUDLESS_ZONE", "CLOUDLESS_LOG_LEVEL"}


@pytest.mark.parametrize("address", ["", "10.0.0.1"])
@pytest.mark.parametrize(("advertised", "expected"), [(7380, 9000), (443, 443)])
def test_the_advertised_port_follows_the_listen_port_unless_it_is_forwarded(address, advertised, expected):
    existing = {"CLOUDLESS_BIND_ADDR": "0.0.0.0:7380", "CLOUDLESS_ADVERTISE_ADDR": f"10.0.0.1:{advertised}"}
    changed = InstallOptions(role="coordinator", address=address, settings={"CLOUDLESS_BIND_ADDR": "0.0.0.0:9000"})
    assert resolve_settings(changed, existing)["CLOUDLESS_ADVERTISE_ADDR"] == f"10.0.0.1:{expected}"


def test_a_new_coordinator_advertises_its_listen_port():
    new = InstallOptions(role="coordinator", address="10.0.0.1", settings={"CLOUDLESS_BIND_ADDR": "0.0.0.0:9000"})
    assert resolve_settings(new, {})["CLOUDLESS_ADVERTISE_ADDR"] == "10.0.0.1:9000"
