"""A stalled consumer blocks a running command, but not the last output of a command that has exited."""

import asyncio

from cloudless.adapters.docker.running_container.read_ahead import RUNNING_BYTES_MAX, ReadAhead
from cloudless.ports import LogChunk


async def test_the_remaining_output_is_read_when_the_command_exits():
    produced, blocked, exited, drained = [], asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def produce():
        for number in range(10):
            produced.append(LogChunk("stdout", bytes([number]) * RUNNING_BYTES_MAX))
            yield produced[-1]
        drained.set()

    def is_running():
        blocked.set()
        return not exited.is_set()

    chunks = ReadAhead(produce(), is_running).read()
    first = await anext(chunks)
    await blocked.wait()
    assert len(produced) <= 2
    exited.set()
    await drained.wait()
    assert [first, *[chunk async for chunk in chunks]] == produced
