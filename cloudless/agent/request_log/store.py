"""Decide when buffered requests are written, and enforce the limits of the archive.

All writes use one thread of their own, and nothing else waits for it. Requests that cannot be written become a gap.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, NamedTuple, TypeVar

from loguru import logger

from cloudless.agent.logs.archive_format import COPY_FAILED, LOW_DISK, ROTATED, Gap
from cloudless.agent.request_log.archive import Catalog, Checkpoint, RequestArchive
from cloudless.agent.request_log.blocks import RATE_LIMIT, SEQUENCES_PER_MS, Block
from cloudless.agent.request_log.buffer import RequestBuffer
from cloudless.agent.request_log.host_crash import BootMarker, narrow_crash_gap
from cloudless.agent.state.bounded_writes import CACHE_WAIT_S, CacheWriter
from cloudless.core.network.proxy.served_routes import ServedRoute
from cloudless.core.network.requests.request_batch import LogPosition, RequestBatch
from cloudless.core.network.requests.request_filter import get_namespace
from cloudless.ports import Clock

T = TypeVar("T")
FLUSH_BYTES = 2 << 20
FLUSH_LOG_BYTES = 7 << 20
"""Caddy's rotated file is larger, so a crash loses no lines."""
FLUSH_PERIOD_S = 3600.0
PRUNE_PERIOD_S = 600.0
CHECK_PERIOD_S = 5.0
REMOVAL_DELAY_S = 3600.0
"""How long a route's log must be off before its requests are removed, so that a rolled-back release keeps them."""


class Snapshot(NamedTuple):
    """The blocks and gaps of a node at one time. No request is in two blocks."""

    blocks: list[Block]
    gaps: list[tuple[str, Gap]]
    last_sequence: int


class RequestStore:
    """If `is_enabled` is false, the store deletes its archive. It also removes the requests of routes without a log."""

    def __init__(
        self,
        archive: RequestArchive,
        list_routes: Callable[[], Sequence[ServedRoute]],
        get_unlogged_routes: Callable[[], frozenset[tuple[str, str]]],
        clock: Clock,
        *,
        is_enabled: bool,
        is_logging: Callable[[], bool],
        boot_id: str,
    ) -> None:
        self.archive = archive
        self.is_enabled = is_enabled
        self._list_routes = list_routes
        self._get_unlogged_routes = get_unlogged_routes
        self._clock = clock
        self._is_logging = is_logging
        self._marker = BootMarker(archive.files.directory, boot_id)
        self._needs_marker = is_enabled
        self._crash_gap: Gap | None = None
        self._unlogged_since_s: dict[tuple[str, str], float] = {}
        self._buffer = RequestBuffer()
        self._catalog = Catalog({}, {})
        self._position: LogPosition | None = None
        self._unsaved_log_bytes = 0
        self._removed_routes: frozenset[tuple[str, str]] = frozenset()
        self._flush_at_s = clock.monotonic_s() + FLUSH_PERIOD_S
        self._prune_at_s = 0.0
        self._thread = ThreadPoolExecutor(1, "request-log")
        self._writer = CacheWriter(self._update_archive)

    async def load(self) -> None:
        try:
            if not self.is_enabled:
                await self._call(self.archive.delete)
            self._catalog = await self._call(self.archive.read_catalog)
        except OSError as error:
            self._warn(error)
        self._position, self._buffer.sequence = await self._call(self.archive.read_checkpoint)
        if self._position is None and self._catalog.last_sequence > self._clock.wall_ms() * SEQUENCES_PER_MS:
            # The clock has stepped back, so new requests would be mistaken for stored ones.
            self._buffer.sequence = self._catalog.last_sequence
        self._crash_gap = await self._call(self._marker.find_crash_gap, self._position, self._clock.wall_ms())

    async def find_position(self) -> LogPosition | None:
        return self._position

    async def add(self, batch: RequestBatch) -> None:
        """Buffer a batch. If a write is due, wait briefly for it, so that a backlog does not overflow the buffer."""
        if not self.is_enabled:
            return
        self._buffer.add(batch.requests, self._catalog)
        self._add_gaps(batch)
        if batch.position.time_ms:
            self._position = batch.position
        self._unsaved_log_bytes += batch.log_bytes
        if batch.should_save:
            self._flush_at_s = 0.0
        if self._is_flush_due():
            await self._writer.flush()

    def _add_gaps(self, batch: RequestBatch) -> None:
        for owner in batch.dropped:
            times_ms = [request.time_ms for request in batch.requests if request.owner == owner]
            first_ms = min(times_ms, default=(self._position or batch.position).time_ms)
            self._buffer.add_gap(get_namespace(owner), first_ms, batch.position.time_ms, RATE_LIMIT)
        for lost in batch.lost:
            for namespace in self._list_namespaces():
                self._buffer.add_gap(namespace, lost.since_ms, lost.until_ms, ROTATED)
        if self._crash_gap is not None:
            self._crash_gap = narrow_crash_gap(self._crash_gap, batch.requests)

    def _list_namespaces(self) -> set[str]:
        return {get_namespace(served.owner) for served in self._list_routes()} | self._catalog.segments.keys()

    def _list_crash_gaps(self) -> list[tuple[str, Gap]]:
        if self._crash_gap is None:
            return []
        return [(namespace, self._crash_gap) for namespace in sorted(self._list_namespaces())]

    def take_snapshot(self) -> Snapshot:
        catalog = self._catalog
        blocks = [block for segments in catalog.segments.values() for block in segments]
        for namespace, buffered in self._buffer.blocks.items():
            last_stored = catalog.get_last_sequence(namespace)
            blocks += (block for block in buffered if block.first_sequence > last_stored)
        gaps = [(namespace, gap) for namespace, stored in catalog.gaps.items() for gap in stored]
        gaps += ((namespace, gap) for (namespace, _), gap in self._buffer.gaps.items())
        gaps += self._list_crash_gaps()
        return Snapshot(blocks, gaps, max(self._buffer.sequence, catalog.last_sequence))

    async def run(self) -> None:
        while True:
            await self._clock.sleep(CHECK_PERIOD_S)
            await self.update()

    async def update(self) -> None:
        """Make the writes that are due, including removals on a full disk. On a slow disk, return earlier."""
        await self._writer.flush()

    async def flush(self) -> None:
        self._flush_at_s = 0.0
        await self.update()

    async def close(self) -> None:
        """Write the buffer, and record that the agent has stopped in order."""
        self._needs_marker = False
        await self.flush()
        if self._crash_gap is None:
            with suppress(OSError):  # on a hung disk, the timeout is an OSError too
                await asyncio.wait_for(self._call(self._marker.remove), CACHE_WAIT_S)

    def _is_flush_due(self) -> bool:
        is_large = self._buffer.size >= FLUSH_BYTES or self._unsaved_log_bytes >= FLUSH_LOG_BYTES
        is_old = self._clock.monotonic_s() >= self._flush_at_s
        has_gaps = bool(self._buffer.gaps or self._list_crash_gaps())
        return is_large or (is_old and bool(self._unsaved_log_bytes or self._buffer.blocks or has_gaps))

    def _find_routes_to_remove(self) -> frozenset[tuple[str, str]]:
        now_s, known = self._clock.monotonic_s(), self._unlogged_since_s
        self._unlogged_since_s = {route: known.get(route, now_s) for route in self._get_unlogged_routes()}
        due_s = now_s - REMOVAL_DELAY_S
        return frozenset(route for route, since_s in self._unlogged_since_s.items() if since_s <= due_s)

    async def _update_archive(self) -> None:
        unlogged = self._find_routes_to_remove()
        newly_unlogged = unlogged - self._removed_routes
        try:
            if await self._is_prune_due():
                await self._prune()
        except OSError as error:
            self._warn(error)
        try:
            if self._is_flush_due() or (newly_unlogged and self._buffer.blocks):
                await self._flush()
            if newly_unlogged:
                await self._call(self.archive.remove_routes, newly_unlogged)
            self._removed_routes = unlogged
            # The marker of a crashed boot stays until its gap is stored.
            if self._needs_marker and self._crash_gap is None and self._is_logging():
                self._needs_marker = False
                booted_ms = self._clock.wall_ms() - round(self._clock.monotonic_s() * 1000)
                await self._call(self._marker.write, booted_ms)
        except OSError as error:
            self._warn(error)

    async def _is_prune_due(self) -> bool:
        if self._clock.monotonic_s() >= self._prune_at_s:
            return bool(self._catalog.segments)
        return bool(self.archive.files.used_bytes) and any(await self._call(self.archive.files.measure_shortage))

    async def _prune(self) -> None:
        self._prune_at_s = self._clock.monotonic_s() + PRUNE_PERIOD_S
        await self._call(self.archive.files.prune, self._clock.wall_ms() / 1000)
        self._catalog = await self._call(self.archive.read_catalog)

    async def _flush(self) -> None:
        self._flush_at_s = self._clock.monotonic_s() + FLUSH_PERIOD_S
        self._unsaved_log_bytes = 0
        checkpoint = Checkpoint(self._position, self._buffer.sequence)
        written = {namespace: list(blocks) for namespace, blocks in self._buffer.blocks.items()}
        try:
            for blocks in written.values():
                await self._write_blocks(blocks)
            await self._write_gaps()
            await self._call(self.archive.write_checkpoint, checkpoint)
        finally:
            with suppress(OSError):
                self._catalog = await self._call(self.archive.read_catalog)
            for namespace, blocks in written.items():
                self._buffer.remove(namespace, blocks[-1].last_sequence)

    async def _write_blocks(self, blocks: Sequence[Block]) -> None:
        reason = LOW_DISK
        try:
            await self._call(self.archive.files.create)
            if not any(await self._call(self.archive.files.measure_shortage)):
                await self._call(self.archive.append, blocks, self._clock.wall_ms() / 1000)
                return
        except OSError as error:
            self._warn(error)
            reason = COPY_FAILED
        for block in blocks:
            self._buffer.add_gap(block.namespace, block.first_ms, block.last_ms, reason)

    async def _write_gaps(self) -> None:
        if crash_gaps := self._list_crash_gaps():
            for namespace, gap in crash_gaps:
                await self._call(self.archive.add_gap, namespace, gap, self._clock.wall_ms() / 1000)
            self._catalog = await self._call(self.archive.read_catalog)
            self._crash_gap = None
        gaps = dict(self._buffer.gaps)
        for (namespace, _), gap in gaps.items():
            await self._call(self.archive.add_gap, namespace, gap, self._clock.wall_ms() / 1000)
        if gaps:
            self._catalog = await self._call(self.archive.read_catalog)
            self._buffer.gaps = {key: gap for key, gap in self._buffer.gaps.items() if gap != gaps.get(key)}

    async def _call(self, function: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, function, *arguments)

    def _warn(self, error: OSError) -> None:
        directory = self.archive.files.directory
        logger.warning("cannot update the request log in {}: {}", directory, error.strerror or error)
