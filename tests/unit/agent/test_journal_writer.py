"""A journal fault lasts until every failed write has been repeated or has become unnecessary."""

from unittest.mock import AsyncMock

from cloudless.agent.tasks.journal_writer import JournalWriter
from cloudless.core.tasks.state_machine import accept
from tests.unit.agent.host_shutdown_fixtures import build_task


async def test_the_fault_ends_when_the_last_unsaved_task_is_deleted():
    full = OSError("no space left")
    writer = JournalWriter(AsyncMock(save=AsyncMock(side_effect=[full, full, None])))
    assert [await writer.save(accept(build_task(name))) for name in ("web", "db", "web")] == [False, False, True]
    assert writer.fault == "cannot write to the agent's journal: no space left"
    await writer.delete("db")
    assert (writer.fault, writer.unsaved) == ("", set())
