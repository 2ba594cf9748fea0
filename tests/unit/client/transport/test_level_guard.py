"""A client changes no cluster below the oldest supported feature level, and asks for the level only if it must."""

from types import SimpleNamespace

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport import sync_client
from cloudless.client.transport.sync_client import Client
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL, UPGRADE_ROUTE
from cloudless.errors import VersionRefused
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse


@pytest.fixture
def coordinator(monkeypatch):
    """Replace the network. `header_level` is empty if the coordinator does not report its level in every response."""
    coordinator = SimpleNamespace(level=OLDEST_SUPPORTED_LEVEL, header_level="", calls=[])

    def invoke(method, request, **options):
        coordinator.calls.append(method)
        if method is rpc.GET_STATUS:
            return GetStatusResponse(feature_level=coordinator.level), None
        return method.response(header={"feature_level": coordinator.header_level}), None

    methods = {method.path: method for method in vars(rpc).values() if isinstance(method, rpc.Method)}
    channel = SimpleNamespace(unary_unary=lambda path, *serializers: methods[path])
    monkeypatch.setattr(sync_client, "_open", lambda address, credentials: channel)
    monkeypatch.setattr(sync_client, "invoke_unary", invoke)
    return coordinator


def call(client, *methods):
    for method in methods:
        client.call(method, method.request())


@pytest.mark.parametrize("method", [rpc.SCALE_WORKLOAD, rpc.SIGNAL_TASK, rpc.PRUNE_BACKUPS])
def test_a_change_is_refused_with_the_route_until_the_cluster_is_upgraded(coordinator, method):
    coordinator.level, client = "0.13", Client(["c1:1"])
    with pytest.raises(VersionRefused, match=r"feature level 0\.13") as refused:
        call(client, method)
    assert (refused.value.hint, coordinator.calls) == (UPGRADE_ROUTE, [rpc.GET_STATUS])
    coordinator.level = OLDEST_SUPPORTED_LEVEL
    call(client, rpc.SCALE_WORKLOAD)
    assert coordinator.calls[-1] is rpc.SCALE_WORKLOAD


def test_reads_and_certificate_renewals_work_in_an_old_cluster(coordinator):
    coordinator.level, methods = "0.13", [rpc.LIST_NODES, rpc.GET_STATUS, rpc.RENEW]
    call(Client(["c1:1"]), *methods)
    assert coordinator.calls == methods


def test_a_response_with_the_level_saves_the_request(coordinator):
    coordinator.header_level, methods = OLDEST_SUPPORTED_LEVEL, [rpc.LIST_NODES, rpc.SCALE_WORKLOAD]
    call(Client(["c1:1"]), *methods)
    assert coordinator.calls == methods


def test_the_level_is_requested_at_most_once(coordinator):
    call(Client(["c1:1"]), rpc.SCALE_WORKLOAD, rpc.SCALE_WORKLOAD)
    assert coordinator.calls == [rpc.GET_STATUS, rpc.SCALE_WORKLOAD, rpc.SCALE_WORKLOAD]
