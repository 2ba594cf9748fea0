"""The status comes from a coordinator with current state, if there is one."""

from contextlib import ExitStack

import pytest

from cloudless.client.operations.cluster.status import get_current_status
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from tests.unit.cli.command_tree import start_coordinator
from tests.unit.cli.volume_backups_fixtures import answer


@pytest.mark.parametrize(("ages_s", "expected"), [((0, 0), "c0"), ((30, 30, 0), "c2"), ((30, 30), "c0"), ((30,), "c0")])
def test_a_stale_coordinator_is_the_last_choice(ages_s, expected):
    with ExitStack() as stack:
        addresses = []
        for number, age_s in enumerate(ages_s):
            coordinator = start_coordinator()
            stack.callback(coordinator.stop)
            answer(coordinator, rpc.GET_STATUS, header={"coordinator_id": f"c{number}", "staleness_s": age_s})
            addresses.append(coordinator.address)
        client = stack.enter_context(Client(addresses))
        assert get_current_status(client).header.coordinator_id == expected
