"""`credential create` chooses the addresses for runners."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.client.transport import rpc_catalog
from cloudless.core.identity.ci_credential_format import parse_credential
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse
from cloudless.rpc.v1.identity_pb2 import CreateCiCredentialResponse
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator():
    coordinator = FakeCoordinator()
    yield coordinator
    coordinator.stop()


def create(coordinator, *arguments):
    return CliRunner().invoke(cli, ["-c", coordinator.address, "credential", "create", "ci", *arguments])


def accept_requests(coordinator, *advertised):
    coordinator.answer(rpc_catalog.CREATE_CI_CREDENTIAL, CreateCiCredentialResponse(pins=["ab" * 32]))
    coordinator.answer(rpc_catalog.LIST_VOLUMES, rpc_catalog.LIST_VOLUMES.response())
    statuses = [{"record": {"api_address": address}} for address in advertised]
    coordinator.answer(rpc_catalog.GET_STATUS, GetStatusResponse(coordinators=statuses))


def test_the_default_addresses_are_those_that_another_machine_can_use(coordinator):
    accept_requests(coordinator, "10.0.0.2:8080", "10.0.0.1:8080")
    credential = parse_credential(create(coordinator, "--bind", "shop").stdout)
    assert (credential.coordinators, credential.namespace) == (("10.0.0.1:8080", "10.0.0.2:8080"), "shop")


def test_loopback_addresses_are_used_with_a_warning_if_there_are_no_others(coordinator):
    accept_requests(coordinator)
    result = create(coordinator, "--bind", "shop")
    assert parse_credential(result.stdout).coordinators == (coordinator.address,)
    assert "works only on this machine" in result.stderr


def test_explicit_addresses_get_the_default_ports(coordinator):
    accept_requests(coordinator, "10.0.0.1:8080")
    options = ("--bind", "shop", "--bind", "blog", "--address", "a.example", "--join-address", "b.example")
    credential = parse_credential(create(coordinator, *options).stdout)
    assert (credential.coordinators, credential.join_addresses) == (("a.example:8080",), ("b.example:8070",))
    assert credential.namespace == ""


def test_a_namespace_is_required(coordinator):
    result = create(coordinator)
    assert (result.exit_code, "--bind NAMESPACE" in result.stderr, coordinator.requests) == (2, True, [])
