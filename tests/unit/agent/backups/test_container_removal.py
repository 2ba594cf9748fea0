"""The temporary container of a command is removed when the command is canceled."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.agent.backups.container_command import run_container
from tests.harness.virtual_time import eventually, virtually


@pytest.mark.parametrize("canceled_stops", [0, 1])
@virtually
async def test_the_container_is_removed_although_the_shutdown_has_closed_the_executor(canceled_stops):
    async def wait(task_id, attempt):
        """The container exits a second after its stop, and no event announces that."""
        if len(stopped_at_s) <= canceled_stops or loop.time() < stopped_at_s[canceled_stops] + 1:
            await asyncio.Event().wait()

    loop, stopped_at_s = asyncio.get_running_loop(), []
    executor = AsyncMock(wait=wait)
    executor.stop.side_effect = lambda *_, **__: stopped_at_s.append(loop.time())
    command = asyncio.create_task(run_container(executor, Mock(), AsyncMock(return_value=Mock(task_id="t")), None))
    await eventually(lambda: executor.start.called)
    command.cancel()
    with pytest.raises(asyncio.CancelledError):
        await command
    executor.remove.assert_awaited_once_with("t")
    assert loop.time() - stopped_at_s[canceled_stops] < 2
