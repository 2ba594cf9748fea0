"""The temporary listeners that test a coordinator's new ports."""

import asyncio
import random
import socket

import pytest

from cloudless.adapters.seeds.port_trial import TrialListeners, probe_trial_listeners
from cloudless.errors import Conflict, InvalidSpec
from tests.waiting import DEADLINE_S


@pytest.fixture
def host():
    """A loopback address that no concurrent test uses, because the port numbers are fixed."""
    return "127." + ".".join(str(random.SystemRandom().randrange(1, 255)) for _ in range(3))


async def test_only_a_trial_listener_passes_the_probe(host):
    listeners = TrialListeners()
    await listeners.open([f"{host}:7380"])
    await listeners.open([f"{host}:7380"])
    async with await asyncio.start_server(lambda _, writer: writer.close(), host, 7381):
        errors = await probe_trial_listeners([f"{host}:{port}" for port in (7380, 7381, 7382)])
    listeners.close()
    assert errors == {f"{host}:7381": "another program responded", f"{host}:7382": "connection refused"}


async def test_the_listeners_close_automatically(host):
    await TrialListeners(open_s=0.01).open([f"{host}:7380"])
    async with asyncio.timeout(DEADLINE_S):
        while await probe_trial_listeners([f"{host}:7380"]) != {f"{host}:7380": "connection refused"}:
            await asyncio.sleep(0.01)


async def test_a_taken_port_is_reported_and_leaves_no_listener_open(host):
    with socket.create_server((host, 7381)), pytest.raises(Conflict, match="port 7381: address already in use"):
        await TrialListeners().open([f"{host}:7380", f"{host}:7381"])
    assert await probe_trial_listeners([f"{host}:7380"]) == {f"{host}:7380": "connection refused"}


async def test_other_ports_cannot_be_probed(host):
    with pytest.raises(InvalidSpec):
        await probe_trial_listeners([f"{host}:7384"])
