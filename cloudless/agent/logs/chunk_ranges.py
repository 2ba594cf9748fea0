"""Limit a task's output to its last lines, or to the time before an end.

Executors count lines from the end of the whole log, so the last lines before a past time are found by reading twice.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import replace

from cloudless.ports import LogChunk

DELIVERY_S = 2.0
"""How long a followed log waits after its end for output that was written in time."""

Chunks = AsyncGenerator[LogChunk, None]


def has_passed(until_ms: int) -> bool:
    """Return whether a range has ended. 0 means that the range has no end."""
    return 0 < until_ms <= time.time() * 1000


async def drop_after(chunks: Chunks, until_ms: int) -> Chunks:
    async with aclosing(chunks):
        async for chunk in chunks:
            if not 0 < until_ms <= chunk.at_ms:
                yield chunk


async def follow_until(chunks: Chunks, until_ms: int) -> Chunks:
    """End an endless log at `until_ms`. A slow consumer still receives all earlier output."""
    async with aclosing(chunks):
        while True:
            try:
                async with asyncio.timeout(max(0, until_ms / 1000 - time.time()) + DELIVERY_S):
                    chunk = await anext(chunks)
            except (StopAsyncIteration, TimeoutError):
                return
            if chunk.at_ms >= until_ms:
                return
            yield chunk


async def read_tail(open_chunks: Callable[[], Chunks], tail_lines: int) -> Chunks:
    """Yield the last lines of output that no longer grows, or all lines if `tail_lines` is -1."""
    skipped_lines = max(0, await count_lines(open_chunks()) - tail_lines) if tail_lines >= 0 else 0
    async with aclosing(open_chunks()) as chunks:
        async for chunk in chunks:
            *skipped, rest = chunk.data.split(b"\n", skipped_lines)
            skipped_lines -= len(skipped)
            if rest and not skipped_lines:
                yield replace(chunk, data=rest) if skipped else chunk


async def count_lines(chunks: Chunks) -> int:
    """Count the lines of the output, including the incomplete last line of each stream."""
    count, is_line_open = 0, {}
    async with aclosing(chunks):
        async for chunk in chunks:
            count += chunk.data.count(b"\n")
            is_line_open[chunk.stream] = not chunk.data.endswith(b"\n")
    return count + sum(is_line_open.values())
