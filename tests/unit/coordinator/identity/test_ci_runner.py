"""A CI runner against a coordinator over real TLS: the CLI and the library need only CLOUDLESS_CREDENTIAL."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import time
from dataclasses import replace
from unittest import mock

import click
import pytest
from click.testing import CliRunner

import cloudless
from cloudless.adapters.pki.cluster_key_store import generate_key_material
from cloudless.cli.main import cli
from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.contexts import Context, ContextFile
from cloudless.client.identity.login import sign_in
from cloudless.core.identity.ci_credential_format import format_credential, parse_credential
from cloudless.errors import BadCredentials, HostNotReady, InvalidSpec, Unauthenticated, WrongAuthority
from cloudless.rpc.v1 import identity_pb2 as pb
from tests.harness.memory_store import MemoryStore
from tests.unit.coordinator.identity.over_tls_fixtures import CLUSTER_ID, Coordinator
from tests.waiting import DEADLINE_S, until

VARIABLE = "CLOUDLESS_CREDENTIAL"


@pytest.fixture
async def coordinator(tmp_path, monkeypatch):
    """A coordinator at which this machine is signed in as the admin `ann`."""
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path / "config"))
    coordinator = Coordinator(tmp_path, MemoryStore(time.monotonic), 3600)
    async with coordinator.serving():
        context = Context(name="prod", coordinators=(coordinator.address,), join_addresses=(coordinator.join_address,))
        token = await coordinator.token(role="ROLE_ADMIN")
        await asyncio.to_thread(sign_in, ContextFile(), context, token, "ann")
        yield coordinator


@pytest.fixture
async def value(coordinator):
    addresses = ("--address", coordinator.address, "--join-address", coordinator.join_address)
    result = await run("credential", "create", "shop-ci", "--bind", "shop", *addresses)
    assert result.exit_code == 0, result.output
    assert "clci1." not in result.stderr
    return result.stdout.strip()


@pytest.fixture
def closed_address():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


@pytest.fixture
def closed_join_address(coordinator):
    """The coordinator's enrollment port on another loopback address, where nothing listens."""
    port = int(coordinator.join_address.rpartition(":")[2])
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.2", port))
        yield f"127.0.0.2:{port}"


async def run(*arguments, **env):
    return await asyncio.to_thread(CliRunner().invoke, cli, ["--timeout", str(DEADLINE_S), *arguments], env=env)


async def get_name(*arguments, **env):
    result = await run(*arguments, "whoami", "-o", "json", **env)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)["name"]


def modify(value, **changes):
    return format_credential(replace(parse_credential(value), **changes))


async def authenticate(value):
    return await asyncio.to_thread(ConnectionSettings(ci_credential=value, timeout_s=DEADLINE_S).credentials)


async def test_a_runner_needs_no_configuration_directory_and_writes_no_files(coordinator, value, tmp_path):
    home = tmp_path / "runner"
    home.mkdir()
    assert (
        await get_name(CLOUDLESS_CREDENTIAL=value, CLOUDLESS_CONFIG=None, XDG_CONFIG_HOME=None, HOME=str(home))
        == "shop-ci"
    )
    assert list(home.iterdir()) == []
    assert sorted(coordinator.replica.machine.identities) == [("ci", "shop-ci"), ("person", "ann")]


async def test_the_cluster_does_not_store_the_key(coordinator, value):
    record = coordinator.replica.machine.identities["ci", "shop-ci"].record
    assert parse_credential(value).key.hex() not in repr(record)
    assert (record.enrolled_by, record.expires_at_ms - record.enrolled_at_ms) == ("person/ann", 90 * 86_400_000)


async def test_only_the_context_option_overrides_the_credential(value):
    assert await get_name() == "ann"
    assert await get_name(CLOUDLESS_CREDENTIAL=value) == "shop-ci"
    assert await get_name("--context", "prod", CLOUDLESS_CREDENTIAL=value) == "ann"
    result = await run("whoami", CLOUDLESS_CREDENTIAL=value, CLOUDLESS_CONTEXT="prod")
    assert (result.exit_code, "cannot use both" in result.stderr) == (2, True)


async def test_an_empty_or_truncated_value_never_falls_back_to_the_context(value):
    for text, message in (("", "is empty"), (value[:-20], "contains an incomplete")):
        result = await run("whoami", CLOUDLESS_CREDENTIAL=text)
        assert result.exit_code == 8
        assert f"CLOUDLESS_CREDENTIAL {message}" in result.stderr
        assert value[6:30] not in result.output


async def test_commands_that_need_no_cluster_ignore_an_empty_value():
    assert (await run("workload", "example", CLOUDLESS_CREDENTIAL="")).exit_code == 0


async def test_the_library_reads_the_variable_or_the_argument(value, monkeypatch):
    def get_namespace(**arguments):
        with cloudless.connect(**arguments) as cluster:
            return cluster._session.select_namespace(None)

    assert await asyncio.to_thread(get_namespace, credential=value) == "shop"
    monkeypatch.setenv(VARIABLE, value)
    assert await asyncio.to_thread(get_namespace) == "shop"
    assert await asyncio.to_thread(get_namespace, context="prod") == ""
    with pytest.raises(InvalidSpec):
        cloudless.connect(context="prod", credential=value)
    with pytest.raises(BadCredentials):
        cloudless.connect(credential="")
    assert value not in repr(ConnectionSettings())


async def test_a_command_and_its_child_processes_do_not_have_the_variable(monkeypatch):
    monkeypatch.setitem(cli.commands, "probe", click.Command("probe", callback=lambda: print(VARIABLE in os.environ)))
    assert (await run("probe", CLOUDLESS_CREDENTIAL="clci1.x")).stdout == "False\n"


async def test_one_remaining_coordinator_is_enough(coordinator, value, closed_address):
    addresses = {
        "coordinators": (closed_address, coordinator.address),
        "join_addresses": (closed_address, coordinator.join_address),
    }
    assert await get_name(CLOUDLESS_CREDENTIAL=modify(value, **addresses)) == "shop-ci"


async def test_the_coordinators_variable_replaces_outdated_addresses(
    coordinator, value, closed_address, closed_join_address
):
    moved = modify(value, coordinators=(closed_address,), join_addresses=(closed_join_address,))
    result = await run("--timeout", "0.2", "whoami", CLOUDLESS_CREDENTIAL=moved)
    assert (result.exit_code, "set CLOUDLESS_COORDINATORS" in result.stderr) == (3, True)
    assert await get_name(CLOUDLESS_CREDENTIAL=moved, CLOUDLESS_COORDINATORS=coordinator.address) == "shop-ci"


async def test_the_credential_survives_two_ca_rotations(coordinator, value):
    for _ in range(6):
        await coordinator.admin.RotateCa(pb.RotateCaRequest(hurry=True), None)
    coordinator.holdings = coordinator.issuer.get_holdings()
    assert set(parse_credential(value).pins).isdisjoint(record.pin for record in coordinator.holdings.records)
    assert await get_name(CLOUDLESS_CREDENTIAL=value) == "shop-ci"


async def test_a_server_with_an_unrelated_ca_is_rejected(coordinator, value):
    coordinator.holdings = generate_key_material(CLUSTER_ID, int(time.time() * 1000))
    with pytest.raises(WrongAuthority, match="does not belong to the cluster that created"):
        await authenticate(value)


async def test_a_wrong_clock_is_named_as_the_cause(value):
    with mock.patch("cloudless.client.identity.ci_session.time") as clock:
        clock.time.return_value, clock.monotonic = time.time() - 3600, time.monotonic
        with pytest.raises(HostNotReady, match="this machine's clock shows"):
            await authenticate(value)


async def test_a_long_lived_connection_replaces_its_certificate_after_half_of_the_lifetime(value):
    settings = ConnectionSettings(ci_credential=value, timeout_s=DEADLINE_S)
    first = await asyncio.to_thread(settings.credentials)
    assert settings.credentials() is first
    with mock.patch("cloudless.client.identity.ci_session.time") as clock:
        clock.time.return_value, clock.monotonic = time.time() + 2400, time.monotonic
        assert (await asyncio.to_thread(settings.credentials)).chain_pem != first.chain_pem


async def test_a_revoked_credential_is_listed_rejected_and_audited(coordinator, value):
    assert (await run("credential", "revoke", value, "--reason", "leaked")).stdout == "credential/shop-ci revoked\n"
    row = (await run("credential", "list")).stdout.splitlines()[1]
    assert row.split() == ["shop-ci", "operator", "revoked", "shop", "-", "never", "person/ann"]
    with pytest.raises(Unauthenticated, match="CI credential shop-ci was revoked: leaked"):
        await authenticate(value)
    events = coordinator.replica.machine.events
    await until(lambda: ("AccessRefused", "ci/shop-ci") in {(event.kind, event.actor) for event in events.values()})
    assert (await run("credential", "revoke", "unknown")).exit_code == 4


async def test_a_runner_warns_about_a_credential_that_expires_soon(coordinator):
    addresses = ("--address", coordinator.address, "--join-address", coordinator.join_address)
    value = (await run("credential", "create", "short", "--bind", "shop", "--ttl", "3d", *addresses)).stdout
    assert "CI credential short expires in 2d23h" in (await run("whoami", CLOUDLESS_CREDENTIAL=value)).stderr


async def test_revoking_an_admin_names_the_credentials_that_the_admin_created(coordinator, value):
    context = replace(ContextFile().load().get("prod"), name="other")
    await asyncio.to_thread(sign_in, ContextFile(), context, await coordinator.token(role="ROLE_ADMIN"), "bob")
    result = await run("identity", "revoke", "person", "ann")
    assert "person/ann created CI credential shop-ci, which is still valid" in result.stderr
    assert await get_name(CLOUDLESS_CREDENTIAL=value) == "shop-ci"
