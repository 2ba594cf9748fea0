"""A receiver counts as streaming once its connection has lasted, even if the database is idle."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.agent.backups.postgresql.receiver import HANDSHAKE_BYTES_MAX, STREAMING_AFTER_S, WalReceiver
from cloudless.rpc.v1.exec_pb2 import ForwardPortResponse
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.leading import CLOCK


@pytest.mark.parametrize(
    ("size_bytes", "duration_s", "expected"),
    [(HANDSHAKE_BYTES_MAX + 1, 10, True), (300, 10, False), (HANDSHAKE_BYTES_MAX + 1, 1, False)],
)
@virtually
async def test_only_a_lasting_connection_that_carries_the_log_is_streaming(size_bytes, duration_s, expected):
    async def respond():
        yield ForwardPortResponse(data=bytes(size_bytes))
        await CLOCK.sleep(duration_s)

    receiver = WalReceiver(None, None, None, 0)
    writer = SimpleNamespace(is_closing=lambda: False, write=Mock(), drain=AsyncMock())

    async def forward():
        await receiver._forward(respond(), writer)
        await CLOCK.sleep(60)

    async with running(forward()):
        await CLOCK.sleep(STREAMING_AFTER_S + 0.1)
        assert receiver.is_streaming is expected
