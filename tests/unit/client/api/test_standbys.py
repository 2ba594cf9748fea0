"""The public API describes standbys, and never confirms by itself that a host is off."""

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.errors import InvalidSpec, NotFound
from tests.unit.cli.volume_backups_fixtures import answer
from tests.unit.cli.volume_protection_fixtures import build_volume


def test_protect_returns_the_ready_standby(cluster, coordinator):
    answer(coordinator, rpc.PROTECT_VOLUME)
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[build_volume()])
    answer(coordinator, rpc.GET_VOLUME, volume=build_volume())
    with pytest.raises(InvalidSpec, match="manual or auto"):
        cluster.volumes.protect("data", failover="yes")
    standby = cluster.volumes.protect("data", failover="auto").standby
    assert (standby.state, standby.failover, standby.node_id, standby.lag) == ("READY", "auto", "h2", 4.2)


def test_a_failover_is_unconfirmed_by_default(cluster, coordinator):
    answer(coordinator, rpc.FAIL_OVER_VOLUME)
    answer(coordinator, rpc.GET_VOLUME, volume=build_volume("FAILING_OVER"))
    assert cluster.volumes.failover("data", timeout=0).standby.state == "FAILING_OVER"
    assert not coordinator.requests[0].host_is_off


@pytest.mark.parametrize(("name", "namespace"), [("./db", "wiki"), ("wiki/./db", None)])
def test_a_volume_can_be_selected_by_its_path(cluster, coordinator, name, namespace):
    volume = {"namespace": "wiki", "name": "dir-db-ac4780"}
    answer(coordinator, rpc.LIST_VOLUMES, volumes=[volume])
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS)
    answer(coordinator, rpc.GET_VOLUME, volume=volume)
    assert cluster.volumes.get(name, namespace=namespace).path == "./db"
    assert (coordinator.requests[-1].namespace, coordinator.requests[-1].name) == ("wiki", "dir-db-ac4780")
    with pytest.raises(NotFound, match=r"no volume for the path \./dbb"):
        cluster.backups.restore(f"{name}b", namespace=namespace)
