"""The public addresses of hosts behind NAT. No test connects to them."""

from unittest.mock import MagicMock

import pytest

from cloudless.cli.machines import public_addresses
from cloudless.cli.machines.provisioner import Provisioner
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import ProvisionRequest
from cloudless.cli.machines.ssh import Ssh
from cloudless.client.operations.network import route_probe
from cloudless.core.model.node import PUBLIC_ADDRESS_LABEL
from cloudless.core.network.public_dns.node_addresses import ADDRESS_LABELS
from cloudless.rpc.v1.network_pb2 import ExplainRouteResponse
from cloudless.rpc.v1.node_pb2 import Node
from tests.unit.cli.machines import provisioner_fixtures

rig = provisioner_fixtures.rig
PUBLIC, OTHER, IPV6 = "11.0.0.1", "11.0.0.2", "2a00::1"


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ([PUBLIC, IPV6], ["10.0.0.2"], {"a": PUBLIC}),
        ([IPV6], ["100.64.0.2"], {"a": IPV6}),
        ([PUBLIC], [PUBLIC], {}),
        ([PUBLIC, OTHER], [], {}),
    ],
)
def test_only_a_global_address_of_a_single_host_is_public(ssh_addresses, first, second, expected):
    ssh_addresses.update(a=first, b=second)
    machines = [Machine(Ssh(name, (), None), id=name) for name in "ab"]
    assert public_addresses.find_public_addresses(machines) == expected


@pytest.mark.extended
@pytest.mark.parametrize(
    ("installed", "advertised", "labels", "expected"),
    [
        pytest.param({}, "10.0.0.1", {}, PUBLIC, id="new host"),
        pytest.param({}, "10.0.0.1", dict.fromkeys(ADDRESS_LABELS, OTHER), PUBLIC, id="outdated detection"),
        pytest.param({}, "10.0.0.1", {PUBLIC_ADDRESS_LABEL: OTHER}, OTHER, id="user's label"),
        pytest.param({}, OTHER, {}, None, id="no NAT"),
        pytest.param({"agent": "h1"}, "10.0.0.1", {}, None, id="upgrade"),
    ],
)
def test_only_a_new_host_is_labeled(rig, tmp_path, monkeypatch, ssh_addresses, installed, advertised, labels, expected):
    rig("a", "h1", **installed)
    ssh_addresses["a"] = [PUBLIC]
    node = Node(id="h1", info={"address": f"{advertised}:8090"}, spec={"labels": labels})
    monkeypatch.setattr(public_addresses, "list_nodes", lambda client: [node])
    monkeypatch.setattr(public_addresses, "label_node", lambda client, name, labels: node.spec.labels.update(labels))
    machine = Machine(Ssh("a", (), tmp_path, interactive=False))
    Provisioner(MagicMock(), ProvisionRequest(), [machine], provisioner_fixtures.Cluster()).run()
    assert (machine.error, node.spec.labels.get(PUBLIC_ADDRESS_LABEL)) == (None, expected)


def test_for_an_existing_host_the_command_is_only_printed(monkeypatch, capsys):
    monkeypatch.setattr(public_addresses, "list_nodes", lambda client: [Node(id="h1")])
    monkeypatch.setattr(public_addresses, "label_node", label_node := MagicMock())
    public_addresses.store_public_address(MagicMock(), Machine(Ssh("a", (), None), id="h1"), PUBLIC, is_new=False)
    label_node.assert_not_called()
    assert f"`cloudless node label h1 {PUBLIC_ADDRESS_LABEL}={PUBLIC}`" in capsys.readouterr().err


def test_the_route_check_suggests_the_public_address(monkeypatch):
    monkeypatch.setattr(route_probe, "resolve_host", lambda host: [] if host == "app.test" else [host])
    response = ExplainRouteResponse(host="app.test", routes=[{}], proxies=[{"hosts": ["10.0.0.1", PUBLIC]}])
    (check,) = route_probe.probe_route(response)
    assert check.hint == f"point the DNS record to a proxy node: {PUBLIC}"
