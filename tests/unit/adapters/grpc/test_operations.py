"""Fencing and exclusion of detached operations."""

import asyncio
from contextlib import aclosing

import pytest

from cloudless.adapters.grpc.operations import Operations
from cloudless.errors import NotLeader, Unavailable
from tests.harness.virtual_time import virtually


async def work(events):
    events.append("start")
    try:
        await asyncio.sleep(60)
        return "result"
    finally:
        await asyncio.sleep(5)
        events.append("end")


@virtually
async def test_former_leader_can_neither_follow_nor_replace_an_adopted_operation():
    operations, events = Operations(), []
    async with aclosing(operations.follow(operations.attach("key", events, work, "job", 1))) as former:
        await anext(former)
        adopted = operations.attach("key", events, work, "job", 2)
        with pytest.raises(NotLeader):
            await anext(former)
    for operation_id in ("job", "other"):
        with pytest.raises(NotLeader):
            operations.attach("key", events, work, operation_id, 1)
    assert (await adopted.task, events) == ("result", ["start", "end"])


@virtually
async def test_operation_waits_for_the_cleanup_of_all_that_it_replaces():
    operations, events = Operations(), []
    for operation_id in ("first", "second", "third"):
        newest = operations.attach("key", events, work, operation_id, 1)
        await asyncio.sleep(1)
    with pytest.raises(Unavailable, match="superseded"):
        operations.attach("key", events, work, "second", 1).get_result()
    assert (await newest.task, events) == ("result", ["start", "end", "start", "end"])
