"""Search a snapshot of the stored requests.

A search reads one block at a time in a thread that all searches share. Its memory is therefore bounded, a long search
does not delay a short one, and a hung disk occupies only that thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor

from cloudless.agent.logs.archive_format import SIZE_LIMIT, Gap, UnreadableSegmentError
from cloudless.agent.request_log.archive import RequestArchive
from cloudless.agent.request_log.blocks import DAMAGED, Block, Entry, decode_lines, may_contain
from cloudless.agent.request_log.store import Snapshot
from cloudless.core.network.requests.path_times import PathTimes
from cloudless.core.network.requests.request_filter import RequestFilter


class RequestSearch:
    """`gaps` has the gaps that the filter covers, by namespace. It grows when the search finds an unreadable block."""

    def __init__(self, archive: RequestArchive, thread: Executor, snapshot: Snapshot, wanted: RequestFilter) -> None:
        self.gaps = [(name, gap) for name, gap in snapshot.gaps if wanted.covers(name, gap.first_ms, gap.last_ms)]
        self._archive = archive
        self._thread = thread
        self._wanted = wanted
        self._blocks = [b for b in snapshot.blocks if wanted.covers(b.namespace, b.first_ms, b.last_ms)]

    async def read_page(self, sequence: int, limit: int, *, backward: bool) -> list[Entry]:
        """Return the first matches after a sequence number, or before it, in the order of reading."""
        sign = -1 if backward else 1  # multiplied by the sign, sequence numbers increase in the order of reading
        start = sign * sequence if sequence else float("-inf")
        ranges = sorted((sorted((sign * b.first_sequence, sign * b.last_sequence)), b) for b in self._blocks)
        page: list[Entry] = []

        def add(entries: list[Entry]) -> None:
            page.extend(entry for entry in entries if sign * entry[0] > start)
            page.sort(key=lambda entry: entry[0], reverse=backward)
            del page[limit:]

        for (first, last), block in ranges:
            if len(page) == limit and first > sign * page[-1][0]:
                break
            if last > start:
                await self._scan(block, add)
        return page

    async def sum_path_times(self) -> PathTimes:
        times = PathTimes()

        def add(entries: list[Entry]) -> None:
            for _, request in entries:
                if request.response_ms is not None:
                    times.add(request.path, 1, request.response_ms)

        for block in self._blocks:
            await self._scan(block, add)
        return times

    async def _scan(self, block: Block, consume: Callable[[list[Entry]], None]) -> None:
        try:
            await asyncio.get_running_loop().run_in_executor(self._thread, lambda: consume(self._find_matches(block)))
        except (OSError, UnreadableSegmentError) as error:
            reason = SIZE_LIMIT if isinstance(error, FileNotFoundError) else DAMAGED
            self.gaps.append((block.namespace, Gap("", 0, 0, block.first_ms, block.last_ms, reason)))

    def _find_matches(self, block: Block) -> list[Entry]:
        lines = self._archive.read_lines(block)
        if not may_contain(lines, self._wanted.id or self._wanted.route):
            return []
        return [
            entry for entry in decode_lines(lines) if entry[0] <= block.last_sequence and self._wanted.matches(entry[1])
        ]
