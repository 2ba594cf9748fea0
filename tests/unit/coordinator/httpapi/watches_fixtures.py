"""The setup that `test_watches` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import aiohttp

from tests.waiting import DEADLINE_S

Event = dict[str, str]


async def events_of(answer: aiohttp.ClientResponse) -> AsyncIterator[Event]:
    """Yield what a browser would: one dict of fields for each block; comments under the empty name."""
    block: Event = {}
    async for raw in answer.content:
        line = raw.decode().rstrip("\n")
        if line:
            name, _, value = line.partition(":")
            block[name] = value.removeprefix(" ")
        elif block:
            yield block
            block = {}


async def next_with(events: AsyncIterator[Event], name: str) -> Event:
    async with asyncio.timeout(DEADLINE_S):
        async for event in events:
            if name in event:
                return event
    raise AssertionError(f"the stream ended without {name}")
