"""The encryption setting, from an admin's request to the leader's decision."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cloudless.coordinator.controllers.event_messages import describe_transition
from cloudless.coordinator.controllers.network_encryption import TEST_TIMEOUT_S, EncryptionController
from cloudless.core import keys
from cloudless.core.model import NodeNetwork, NodeStatus, Reachability
from cloudless.core.model.network.encryption import PROBING, NodeTunnel
from cloudless.core.network.settings import encryption_of
from cloudless.errors import Conflict, InvalidSpec
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.api.network_fixtures import add_node, setter
from tests.unit.coordinator.api.privileges_fixtures import serving
from tests.unit.coordinator.leading import CLOCK

WORKING = NodeTunnel(stage=PROBING, connected=("n1", "n2"))


@asynccontextmanager
async def leading(second):
    async with serving("0.14") as made:
        for number, tunnel in enumerate((WORKING, second), 1):
            await add_node(made, number, NodeNetwork(tunnel=tunnel))
        controller = EncryptionController(made.cluster.replica, CLOCK, frozenset, 8070)
        async with running(controller.run(1, made.cluster.committer)):
            yield made, lambda: encryption_of(made.cluster.replica.machine)


@virtually
@pytest.mark.parametrize(
    ("second", "error"),
    [
        (None, "node n2 has not started its tunnel"),
        (NodeTunnel(error="wg is missing"), "node n2: wg is missing"),
        (replace(WORKING, connected=()), "nodes n1 and n2 have not connected on UDP port 31900"),
        (replace(WORKING, faults={"n1": "too-large"}), "the tunnel between nodes n1 and n2 does not work: small"),
    ],
)
async def test_encryption_stays_off_until_every_pair_works(second, error):
    async with leading(second) as (made, setting):
        change, transitions = setter(made), []
        made.cluster.replica.listen(lambda applied: transitions.extend(applied.transitions))
        await change(encryption="on")
        await CLOCK.sleep(TEST_TIMEOUT_S + 2)
        assert (setting().state, setting().error[: len(error)]) == ("off", error)
        assert any(f"off: {error}" in event[2] for step in transitions for event in describe_transition(step))
        await add_node(made, 2, NodeNetwork(tunnel=WORKING))
        await change(encryption="on")
        await eventually(lambda: (setting().state, setting().error) == ("on", ""))


@virtually
async def test_only_turning_off_works_with_an_offline_node():
    async with leading(WORKING) as (made, setting):
        change = setter(made)
        await change(encryption="on")
        await eventually(lambda: setting().state == "on")
        for _ in range(2):
            await change(encryption="on", rotate_keys=True, options={"request_id": "same"})
        assert (setting().state, setting().key_generation) == ("on", 1)
        await made.cluster.put(keys.node_status("n2"), NodeStatus(reachability=Reachability.UNREACHABLE))
        await made.cluster.replica.linearize(timeout_s=1)
        with pytest.raises(Conflict, match="offline: n2"):
            await change(rotate_keys=True)
        await change(encryption="off")
        with pytest.raises(Conflict, match="offline: n2"):
            await change(encryption="on")


@virtually
@pytest.mark.parametrize(("level", "stored"), [("0.14", ""), ("0.15", "off")])
async def test_a_choice_of_the_default_is_stored(level, stored):
    async with serving(level) as made:
        assert (await setter(made)(encryption="off")).settings.encryption.state == stored


@virtually
async def test_invalid_requests_store_nothing():
    async with serving("0.14") as made:
        change = setter(made)
        with pytest.raises(Conflict, match="no keys"):
            await change(rotate_keys=True)
        with pytest.raises(InvalidSpec):
            await change(encryption="testing")
        assert (await change(encryption="off")).revision == 0
